/* See host_metrics.h. */
#include "gatewayd/status/host_metrics.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include "config.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/status/offsite_metrics.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/metrics/setting_info.h"
#include "lib/server/json_switch.h"
#include "lib/util/fs/small_file.h"
#include "lib/wire/wire.h"

static void put_cluster(const struct proto_raft_status *raft, struct buf *b)
{
    static const char name[] = "conclave_cluster_info";

    if (raft->election_timeout_ms == 0) /* raftd has sent no status yet */
        return;
    metrics_family(
        b, name, "gauge",
        "Always 1. The labels are the cluster's ID and its incarnation, which changes with a restore or a forced start.");
    buf_appendf(b, "%s{cluster_id=\"%" PRIx64 "\",incarnation=\"%" PRIx64 "\"} 1\n", name,
                raft->cluster_id, raft->incarnation);
}

static void put_access(const struct gatewayd *gw, struct buf *b)
{
    metrics_u64(b, "conclave_gateway_auth_enabled", "gauge", "1 if v3 authentication is enabled.",
                backend_auth_state(gw->backend)->enabled);
    metrics_u64(b, "conclave_gateway_anonymous_access", "gauge",
                "1 if other hosts can use v3 keys with neither a certificate nor a login.",
                server_has_open_port(gw->server) && backend_auth_is_off(gw->backend));
    metrics_u64(b, "conclave_gateway_v2_anonymous_access", "gauge",
                "1 if anonymous clients can use v2 keys although v3 authentication is enabled.",
                gw->v2_exposed);
    metrics_u64(b, "conclave_gateway_v2_migrated", "gauge",
                "1 if the cluster was migrated from etcd, so that its v2 API is off by default.",
                backend_auth_state(gw->backend)->v2_migrated);
    metrics_u64(
        b, "conclave_gateway_json_off_by_default", "gauge",
        "1 if the JSON gateway and the console are off by default, because the etcd that was migrated served no JSON.",
        gw->is_json_off_by_default);
}

static void put_certificate(const struct gatewayd *gw, struct buf *b)
{
    uint64_t expiry = server_certificate_expiry(gw->server);

    if (expiry == 0)
        return;
    metrics_u64(b, "conclave_gateway_certificate_expiry_seconds", "gauge",
                "Unix time at which the certificate presented to clients, or its CA, expires.",
                expiry);
    metrics_u64(b, "conclave_certificate_managed", "gauge",
                "1 if this host's certificate is renewed automatically.",
                *gw->conf->server.trust_dir != '\0');
}

/* The record is a file of its own, because the backups may be on a network file system that hangs. */
static void put_backup(const struct gatewayd *gw, struct buf *b)
{
    const char *path = gw->conf->backup_record;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct stat st;

    if (stat(path, &st) < 0 || !S_ISREG(st.st_mode) || small_file_read(path, &text) < 0)
        return;
    buf_append_u8(&text, '\0');
    if (strtoull((const char *)text.data, NULL, 16) == backend_status(gw->backend)->cluster_id)
        metrics_u64(b, "conclave_backup_last_timestamp_seconds", "gauge",
                    "Unix time of the last verified backup of this cluster on this host.",
                    (uint64_t)st.st_mtime);
}

static void put_settings(const struct gatewayd *gw, struct buf *b)
{
    static const char family[] = "conclave_gateway_setting_info";
    const struct gatewayd_conf *c = gw->conf;

    setting_info_family(b, family);
    setting_info(b, family, "max-request-bytes", "%" PRIu64, c->server.max_request_bytes);
    setting_info(b, family, "max-txn-ops", "%" PRIu64, c->max_txn_ops);
    setting_info(b, family, "enable-v2", v2_is_served(gw) ? "true" : "false");
    setting_info(b, family, "auth-open-cluster-info", c->auth_open_cluster_info ? "true" : "false");
    /* A host that joins must not open what the migration kept closed. */
    if (gw->is_json_off_by_default ||
        (backend_auth_state(gw->backend)->v2_migrated && !server_serves_json(gw->server))) {
        setting_info(b, family, "enable-grpc-gateway",
                     server_serves_json(gw->server) ? "true" : "false");
        setting_info(b, family, "console", "%s", server_console_mode(gw->server));
    }
}

void host_metrics(const struct gatewayd *gw, struct buf *b)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    metrics_family(b, "conclave_version", "gauge", "The release of Conclave that is running.");
    metrics_sample(b, "conclave_version", "version=\"" PACKAGE_VERSION "\"", 1);
    metrics_seconds(b, "conclave_gateway_time_seconds", "gauge", "Unix time on this member.",
                    (double)now.tv_sec + (double)now.tv_nsec / 1e9);
    put_cluster(backend_status(gw->backend), b);
    put_access(gw, b);
    put_certificate(gw, b);
    server_put_securing_metrics(gw->server, b);
    put_backup(gw, b);
    offsite_metrics(gw->conf->offsite_status, backend_status(gw->backend)->cluster_id,
                    now.tv_sec * 1000 + now.tv_nsec / 1000000, b);
    put_settings(gw, b);
}

void host_metrics_alarms(struct bytes alarms, struct buf *b)
{
    static const char name[] = "conclave_alarms", etcd_name[] = "etcd_debugging_server_alarms";
    struct wire_reader r = wire_reader(alarms);
    uint64_t nospace = 0, corrupt = 0;

    metrics_family(b, etcd_name, "gauge", "1 for each active alarm of each member.");
    while (r.pos < r.end && !r.bad) {
        uint64_t member = wire_get_u64(&r);
        uint32_t type = wire_get_u32(&r);
        const ProtobufCEnumValue *known =
            protobuf_c_enum_descriptor_get_value(&etcdserverpb__alarm_type__descriptor, (int)type);

        if (known != NULL)
            buf_appendf(b, "%s{alarm_type=\"%s\",server_id=\"%" PRIx64 "\"} 1\n", etcd_name,
                        known->name, member);
        nospace += type == ETCDSERVERPB__ALARM_TYPE__NOSPACE;
        corrupt += type == ETCDSERVERPB__ALARM_TYPE__CORRUPT;
    }
    metrics_u64(b, "conclave_alarm_active", "gauge", "1 while the cluster has an alarm.",
                alarms.len > 0);
    metrics_family(b, name, "gauge", "Number of members with an alarm, by type.");
    metrics_sample(b, name, "type=\"CORRUPT\"", corrupt);
    metrics_sample(b, name, "type=\"NOSPACE\"", nospace);
}
