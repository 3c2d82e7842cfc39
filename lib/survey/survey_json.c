/* See survey_json.h. What is unknown is left out. */
#include "lib/survey/survey_json.h"

#include <inttypes.h>
#include "lib/survey/condition.h"
#include "lib/survey/verdict.h"

void json_put_text(json_t *object, const char *key, const char *text)
{
    if (text != NULL && *text != '\0')
        json_object_set_new(object, key, json_string(text));
}

static void put_id(json_t *object, const char *key, uint64_t id, bool is_known)
{
    if (is_known)
        json_object_set_new(object, key, json_sprintf("%" PRIx64, id));
}

static void put_count(json_t *object, const char *key, int64_t count)
{
    if (count >= 0)
        json_object_set_new(object, key, json_integer(count));
}

static void put_flag(json_t *object, const char *key, const struct facts *f, enum metric m)
{
    if (fact_count(f, m) >= 0)
        json_object_set_new(object, key, json_boolean(fact_is(f, m)));
}

static json_t *array_of(const struct texts *t)
{
    json_t *array = json_array();

    FOR_EACH(text, t->items, t->count)
        json_array_append_new(array, json_string(*text));
    return array;
}

static void put_certificate(json_t *object, const struct facts *f, const struct source *failed)
{
    int64_t expires =
        survey_expired_at(failed) != 0 ? survey_expired_at(failed) : facts_certificate_expiry(f);

    put_flag(object, "certificate_managed", f, M_CERTIFICATE_MANAGED);
    put_count(object, "certificate_expires", expires != 0 ? expires : -1);
}

static void put_failure(json_t *object, const struct source *s)
{
    json_put_text(object, "error", s->contact.why);
    json_object_set_new(object, "unreachable", json_boolean(contact_is_unanswered(&s->contact)));
    json_object_set_new(object, "unresolved", json_boolean(s->contact.is_unresolved));
}

static json_t *describe_ports(const struct survey_member *m)
{
    static const char *const ports[] = {
        [PORT_CLIENT] = "client", [PORT_PEER] = "peer", [PORT_TRUST] = "trust"};
    static const char *const reaches[] = {
        [REACH_UNTRIED] = "untried", [REACH_NONE] = "unreachable", [REACH_CLOSED] = "closed",
        [REACH_SILENT] = "silent",   [REACH_REFUSES] = "refuses",  [REACH_RESPONDS] = "responds"};
    static const char *const refusals[] = {[REFUSAL_CLOCK] = "clock",
                                           [REFUSAL_EXPIRED] = "expired",
                                           [REFUSAL_OTHER_CLUSTER] = "other-cluster",
                                           [REFUSAL_REMOVED] = "removed",
                                           [REFUSAL_CERTIFICATE] = "certificate",
                                           [REFUSAL_PROTOCOL] = "protocol"};
    json_t *all = json_object();

    for (size_t i = 0; i < PORT_COUNT; i++)
        if (m->ports[i] != NULL && !m->ports[i]->is_relayed)
            json_object_set_new(all, ports[i],
                                json_pack("{ss ss*}", "state", reaches[m->ports[i]->contact.reach],
                                          "reason", refusals[m->ports[i]->contact.refusal]));
    return all;
}

/* The key is there only while the member has a transfer. */
static void put_transfers(json_t *o, const struct facts *f)
{
    struct transfer_fact t;

    for (size_t position = 0; facts_next_transfer(f, &position, &t);) {
        json_t *one = json_pack("{ss}", "kind", t.kind);

        put_count(one, "done_bytes", (int64_t)t.bytes);
        put_count(one, "size_bytes", t.total > 0 ? (int64_t)t.total : -1);
        put_count(one, "remaining_seconds", t.remaining_s > 0 ? (int64_t)t.remaining_s : -1);
        if (json_object_get(o, "transfers") == NULL)
            json_object_set_new(o, "transfers", json_array());
        json_array_append_new(json_object_get(o, "transfers"), one);
    }
}

static json_t *describe_member(const struct survey_member *m)
{
    json_t *o = json_pack("{ss ss sb so so so}", "role", survey_role_name(m), "state",
                          survey_state_name(m->state), "available", m->is_available, "peer_urls",
                          array_of(&m->listed->peer_urls), "client_urls",
                          array_of(&m->listed->client_urls), "ports", describe_ports(m));
    const struct condition_text condition = condition_of_member(m);

    json_put_text(o, "name", m->name);
    json_put_text(o, "condition", condition.name);
    json_put_text(o, "reason", condition.reason);
    put_id(o, "id", m->id, m->id != 0);
    put_count(o, "lag", m->lag);
    if (m->listed->rtt_s > 0)
        json_object_set_new(o, "rtt_seconds", json_real(m->listed->rtt_s));
    json_put_text(o, "version", fact_label(m->facts, M_VERSION, "version").text);
    put_count(o, "db_bytes", fact_count(m->facts, M_DB_BYTES));
    put_count(o, "db_bytes_in_use", fact_count(m->facts, M_DB_BYTES_IN_USE));
    put_count(o, "quota_bytes", fact_count(m->facts, M_QUOTA));
    put_count(o, "disk_free_bytes", facts_disk_free(m->facts, "data"));
    put_count(o, "last_backup", m->last_backup);
    put_flag(o, "open_to_clients", m->facts, M_OPEN_TO_CLIENTS);
    put_flag(o, "open_to_peers", m->facts, M_OPEN_TO_PEERS);
    put_transfers(o, m->facts);
    put_certificate(o, m->facts, survey_failure_of(m));
    if (survey_failure_of(m) != NULL)
        put_failure(o, survey_failure_of(m));
    return o;
}

static json_t *describe_certificate(const struct certificate *c)
{
    static const char *const sources[] = {[FROM_MEMBER] = "member",
                                          [FROM_ENDPOINT] = "endpoint",
                                          [FROM_FILE] = "file",
                                          [FROM_REGISTRY] = "registry"};

    return json_pack("{ss ss sI sb sb}", "name", c->name, "source", sources[c->source], "expires",
                     (json_int_t)c->expires, "managed", c->is_managed, "overdue", c->is_overdue);
}

static void add_other(json_t *result, const struct survey *s, const struct source *source)
{
    int64_t available = fact_count(source->page, M_PROXY_ENDPOINTS);
    json_t *o;

    if (available < 0 && !survey_is_other_failure(s, source))
        return;
    o = json_pack("{ss}", "url", source->url);
    put_count(o, "members_available", available);
    put_certificate(o, source->page, source);
    if (available < 0)
        put_failure(o, source);
    json_array_append_new(json_object_get(result, available >= 0 ? "proxies" : "other_failures"),
                          o);
}

static void put_rehearsal(json_t *o, const struct survey_offsite *offsite)
{
    const struct survey_rehearsal *r = &offsite->rehearsal;

    put_count(o, "timeline", r->timeline);
    put_count(o, "rehearsal_time", r->time_ms / 1000);
    json_object_set_new(o, "broken", json_boolean(r->is_broken));
    put_count(o, "rival_timeline", r->competitor);
    put_count(o, "damage_time", offsite->damage_time);
    put_count(o, "trial_time", offsite->trial_time);
    put_count(o, "trial_revision", offsite->trial_revision);
    if (r->last_revision != 0)
        json_object_set_new(o, "restorable",
                            json_pack("{sI sI sI sI}", "first_revision",
                                      (json_int_t)r->first_revision, "last_revision",
                                      (json_int_t)r->last_revision, "first_ms",
                                      (json_int_t)r->first_ms, "last_ms", (json_int_t)r->last_ms));
}

static json_t *describe_offsite(const struct survey_offsite *offsite)
{
    json_t *o = json_object();

    put_count(o, "backup_time", offsite->backup_time);
    put_count(o, "archive_time", offsite->archive_time);
    put_count(o, "gap_time", offsite->gap_time);
    put_count(o, "failing_seconds", offsite->failing_s);
    json_put_text(o, "failing_host", offsite->failing_host);
    if (offsite->rehearsal.timeline != 0)
        put_rehearsal(o, offsite);
    return o;
}

json_t *survey_json(const struct survey *s)
{
    json_t *members = json_array(), *conflicts = json_array(), *certificates = json_array();
    json_t *o = json_pack(
        "{ss so so sb si si si so sI so so so s[] s[]}", "verdict", verdict_name(s->verdict),
        "problems", array_of(&s->problems), "members", members, "quorum", s->has_quorum, "voters",
        s->voters, "voters_available", s->voters_available, "failures_tolerated",
        s->failures_tolerated, "standbys", array_of(&s->list.standbys), "standby_count",
        (json_int_t)s->standby_count, "conflicts", conflicts, "other_clusters",
        array_of(&s->other_clusters), "certificates", certificates, "proxies", "other_failures");

    put_id(o, "cluster_id", s->history.cluster_id, s->history.cluster_id != 0);
    put_id(o, "incarnation", s->history.incarnation, s->history.has_incarnation);
    json_put_text(o, "leader", s->leader);
    if (s->cluster_version != 0)
        put_count(o, "cluster_version", s->cluster_version);
    json_object_set_new(o, "cluster_version_held_by", array_of(&s->version_holders));
    put_flag(o, "auth_enabled", s->replicated, M_AUTH_ENABLED);
    if (fact_count(s->replicated, M_ALARM_ACTIVE) >= 0)
        json_object_set_new(o, "alarms", array_of(&s->alarms));
    if (s->backup_time > 0)
        json_object_set_new(
            o, "last_backup",
            json_pack("{ss sI}", "host", s->backup_host, "time", (json_int_t)s->backup_time));
    if (s->offsite.is_expected)
        json_object_set_new(o, "offsite_expected", json_true());
    if (s->offsite.is_on)
        json_object_set_new(o, "offsite", describe_offsite(&s->offsite));
    FOR_EACH(m, s->members, s->member_count)
        json_array_append_new(members, describe_member(m));
    FOR_EACH(c, s->conflicts, s->conflict_count)
        json_array_append_new(conflicts, json_pack("{ss sb}", "text", c->text, "split",
                                                   c->is_split && !c->is_uncertain));
    FOR_EACH(c, s->certificates, s->certificate_count)
        json_array_append_new(certificates, describe_certificate(c));
    FOR_EACH(source, s->sources, s->source_count)
        add_other(o, s, *source);
    return o;
}
