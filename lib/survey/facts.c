/* See facts.h. */
#include "lib/survey/facts.h"

#include <math.h>
#include "lib/trust/fields.h"
#include "lib/util/macros.h"

struct fact {
    const char *key, *series;
    bool is_flag;
};

static const struct fact internal[] = {
    {"has_leader", "etcd_server_has_leader", true},
    {"is_leader", "etcd_server_is_leader", true},
    {"is_under_repair", "conclave_repair_in_progress", true},
    {"is_stalled", "conclave_raftd_stored_stalled", true},
    {"is_hung", "conclave_member_state{state=\"hung\"", true},
    {"is_joining", "conclave_member_state{state=\"joining\"", true},
    {"is_replaying", "conclave_member_state{state=\"replaying\"", true},
    {"is_catching_up", "conclave_member_state{state=\"catching-up\"", true},
    {"is_lagging", "conclave_member_state{state=\"lagging\"", true},
    {"has_alarm", "conclave_alarm_active", true},
    {"auth_enabled", "conclave_gateway_auth_enabled", true},
    {"commit_index", "etcd_server_proposals_committed_total", false},
    {"applied_index", "etcd_server_proposals_applied_total", false},
    {"standby_count", "conclave_raftd_spares", false},
};

static const struct fact shown[] = {
    {"db_bytes", "etcd_mvcc_db_total_size_in_bytes", false},
    {"db_bytes_in_use", "etcd_mvcc_db_total_size_in_use_in_bytes", false},
    {"quota_bytes", "etcd_server_quota_backend_bytes", false},
    {"disk_free_bytes", "conclave_raftd_disk_free_bytes{dir=\"data\"", false},
    {"last_backup", "conclave_backup_last_timestamp_seconds", false},
    {"certificate_managed", "conclave_certificate_managed", true},
    {"open_to_clients", "conclave_gateway_anonymous_access", true},
    {"open_to_peers", "conclave_raftd_anonymous_access", true},
};

static bool is_count(double value)
{
    return value >= 0 && value < 0x1p63;
}

static json_t *read_all(const struct scrape *s, const struct fact *facts, size_t count)
{
    json_t *object = json_object();

    for (size_t i = 0; i < count; i++) {
        double value = scrape_value(s, facts[i].series);

        if (is_count(value))
            json_object_set_new(object, facts[i].key,
                                facts[i].is_flag ? json_boolean(value > 0)
                                                 : json_integer((json_int_t)value));
    }
    return object;
}

static void read_label(json_t *to, const char *key, const struct scrape *s, const char *series,
                       const char *label)
{
    json_auto_t *values = scrape_labels(s, series, label);
    void *first = json_object_iter(values);

    if (first != NULL)
        json_object_set_new(to, key, json_string(json_object_iter_key(first)));
}

int64_t facts_certificate_expiry(const struct scrape *metrics)
{
    static const char *const series[] = {
        "conclave_gateway_certificate_expiry_seconds",
        "conclave_raftd_certificate_expiry_seconds",
        "conclave_proxyd_certificate_expiry_seconds",
        "conclave_proxyd_member_certificate_expiry_seconds",
    };
    double first = NAN;

    for (size_t i = 0; i < ARRAY_LEN(series); i++)
        first = fmin(first, scrape_value(metrics, series[i]));
    return is_count(first) ? (int64_t)first : 0;
}

json_t *facts_read(const struct scrape *metrics)
{
    json_auto_t *facts = read_all(metrics, internal, ARRAY_LEN(internal));
    int64_t expiry = facts_certificate_expiry(metrics);
    json_t *passed, *peers;

    read_label(facts, "id", metrics, "etcd_server_id", "server_id");
    if (*field_text(facts, "id") == '\0')
        return NULL;
    read_label(facts, "cluster_id", metrics, "conclave_cluster_info", "cluster_id");
    read_label(facts, "incarnation", metrics, "conclave_cluster_info", "incarnation");
    json_object_set_new(facts, "alarms", scrape_labels(metrics, "conclave_alarms", "type"));
    peers = scrape_labels(metrics, "etcd_network_active_peers", "Remote");
    /* A connection to a host that has vanished stays active for a long time. */
    json_object_update_new(peers,
                           scrape_labels(metrics, "conclave_raftd_peer_responsive", "Remote"));
    json_object_set_new(peers, field_text(facts, "id"), json_real(1));
    json_object_set_new(facts, "peers", peers);
    passed = read_all(metrics, shown, ARRAY_LEN(shown));
    read_label(passed, "version", metrics, "conclave_version", "version");
    if (expiry != 0)
        json_object_set_new(passed, "certificate_expires", json_integer(expiry));
    json_object_set_new(facts, "shown", passed);
    return json_incref(facts);
}

json_t *facts_read_proxy(const struct scrape *metrics)
{
    static const struct fact of_proxy[] = {
        {"members_available", "conclave_proxyd_endpoints_available", false},
        {"certificate_managed", "conclave_certificate_managed", true},
    };
    json_auto_t *facts = read_all(metrics, of_proxy, ARRAY_LEN(of_proxy));
    int64_t expiry = facts_certificate_expiry(metrics);

    if (expiry != 0)
        json_object_set_new(facts, "certificate_expires", json_integer(expiry));
    return json_object_get(facts, "members_available") != NULL ? json_incref(facts) : NULL;
}
