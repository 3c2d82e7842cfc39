/* Records how long entries take, for the metrics and for the warning about slow ones. */
#include "stored/apply/apply_internal.h"

#include <inttypes.h>
#include <stdio.h>

#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "stored/stored_conf.h"

/* etcd's names for the kinds of entries that it has too. */
static const char *const op_names[PROTO_KIND_MAX + 1] = {
    [PROTO_KIND_PUT] = "Put",
    [PROTO_KIND_DELETE_RANGE] = "DeleteRange",
    [PROTO_KIND_TXN] = "Txn",
    [PROTO_KIND_COMPACT] = "Compaction",
    [PROTO_KIND_ALARM] = "Alarm",
    [PROTO_KIND_LEASE_GRANT] = "LeaseGrant",
    [PROTO_KIND_LEASE_REVOKE] = "LeaseRevoke",
    [PROTO_KIND_MEMBER_ATTR] = "ClusterMemberAttrSet",
    [PROTO_KIND_ETCD_VERSION] = "ClusterVersionSet",
    [PROTO_KIND_DOWNGRADE] = "DowngradeInfoSet",
    [PROTO_KIND_AUTH_ENABLE] = "AuthEnable",
    [PROTO_KIND_AUTH_DISABLE] = "AuthDisable",
    [PROTO_KIND_AUTH_TOKEN] = "Authenticate",
    [PROTO_KIND_USER_ADD] = "AuthUserAdd",
    [PROTO_KIND_USER_DELETE] = "AuthUserDelete",
    [PROTO_KIND_USER_CHANGE_PASSWORD] = "AuthUserChangePassword",
    [PROTO_KIND_USER_GRANT_ROLE] = "AuthUserGrantRole",
    [PROTO_KIND_USER_REVOKE_ROLE] = "AuthUserRevokeRole",
    [PROTO_KIND_ROLE_ADD] = "AuthRoleAdd",
    [PROTO_KIND_ROLE_DELETE] = "AuthRoleDelete",
    [PROTO_KIND_ROLE_GRANT_PERMISSION] = "AuthRoleGrantPermission",
    [PROTO_KIND_ROLE_REVOKE_PERMISSION] = "AuthRoleRevokePermission",
};

static void warn_if_slow(struct stored_apply *apply, enum proto_kind kind, uint64_t took_ns)
{
    uint64_t untold;

    if (apply->args.conf->slow_apply_ns == 0 || took_ns <= apply->args.conf->slow_apply_ns ||
        !log_pace_allows(&apply->slow_entries, loop_now_ms(apply->args.loop), &untold))
        return;
    log_warn("apply request took too long: %s took %" PRIu64 " ms, expected at most %" PRIu64
             " ms (%" PRIu64 " others since the last such line)",
             op_names[kind] != NULL ? op_names[kind] : "an entry", took_ns / 1000000,
             apply->args.conf->slow_apply_ns / 1000000, untold);
}

/* etcd does not count a request for a compacted revision as a failure. */
void apply_note_duration(struct stored_apply *apply, enum proto_kind kind, int outcome,
                         uint64_t took_ns)
{
    if (kind == PROTO_KIND_LEASE_GRANT_RESERVED)
        kind = PROTO_KIND_LEASE_GRANT;
    warn_if_slow(apply, kind, took_ns);
    metrics_histogram_add(&apply->applied[kind][outcome == OUT_OK || outcome == OUT_COMPACTED],
                          took_ns);
}

void stored_apply_metrics(const struct stored_apply *apply, struct buf *b)
{
    static const char name[] = "etcd_server_apply_duration_seconds";
    char labels[96];

    metrics_family(b, name, "histogram", "Time to apply a Raft entry, by operation.");
    for (size_t kind = 0; kind < ARRAY_LEN(op_names); kind++) {
        for (int success = 0; success < 2; success++) {
            const struct metrics_histogram *h = &apply->applied[kind][success];

            if (op_names[kind] == NULL || h->count == 0)
                continue;
            snprintf(labels, sizeof(labels), "op=\"%s\",success=\"%s\",version=\"v3\"",
                     op_names[kind], success ? "true" : "false");
            metrics_histogram_samples(b, name, labels, h);
        }
    }
}

uint64_t stored_apply_slow_turns(const struct stored_apply *apply)
{
    return apply->slow_applies;
}
