/* See call_metrics.h. */
#include "gatewayd/status/call_metrics.h"

#include <stdio.h>
#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/api/errors.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    READ_ONLY_TXN = ETCD_METHOD_COUNT, /* a type without a method of its own */
    TYPE_COUNT,
    LABELS_BYTES = 256,
};

/* The label `type` of the requests that etcd times. */
static const char *const types[TYPE_COUNT] = {
    [ETCD_METHOD_range] = "Range",
    [ETCD_METHOD_put] = "Put",
    [ETCD_METHOD_delete] = "DeleteRange",
    [ETCD_METHOD_txn] = "Txn",
    [READ_ONLY_TXN] = "ReadonlyTxn",
    [ETCD_METHOD_compact] = "Compaction",
    [ETCD_METHOD_lease_grant] = "LeaseGrant",
    [ETCD_METHOD_lease_revoke] = "LeaseRevoke",
    [ETCD_METHOD_alarm] = "Alarm",
    [ETCD_METHOD_authenticate] = "Authenticate",
    [ETCD_METHOD_auth_enable] = "AuthEnable",
    [ETCD_METHOD_auth_disable] = "AuthDisable",
    [ETCD_METHOD_auth_status] = "AuthStatus",
    [ETCD_METHOD_user_add] = "AuthUserAdd",
    [ETCD_METHOD_user_get] = "AuthUserGet",
    [ETCD_METHOD_user_list] = "AuthUserList",
    [ETCD_METHOD_user_delete] = "AuthUserDelete",
    [ETCD_METHOD_user_passwd] = "AuthUserChangePassword",
    [ETCD_METHOD_user_grant] = "AuthUserGrantRole",
    [ETCD_METHOD_user_revoke] = "AuthUserRevokeRole",
    [ETCD_METHOD_role_add] = "AuthRoleAdd",
    [ETCD_METHOD_role_get] = "AuthRoleGet",
    [ETCD_METHOD_role_list] = "AuthRoleList",
    [ETCD_METHOD_role_delete] = "AuthRoleDelete",
    [ETCD_METHOD_role_grant] = "AuthRoleGrantPermission",
    [ETCD_METHOD_role_revoke] = "AuthRoleRevokePermission",
};

struct stream_failures {
    uint64_t receive, send;
};

struct call_metrics {
    struct metrics_histogram requests[TYPE_COUNT][2], ranges[2]; /* by success */
    uint64_t promote_failures[OUT_COUNT];                        /* OUT_OK: any other reason */
    struct stream_failures watches, keep_alives;
};

struct call_metrics *call_metrics_new(void)
{
    struct call_metrics *m = xcalloc(1, sizeof(*m));

    for (int success = 0; success < 2; success++) {
        m->ranges[success] = (struct metrics_histogram){.first_ns = 100000, .buckets = 20};
        for (size_t type = 0; type < TYPE_COUNT; type++)
            m->requests[type][success] =
                (struct metrics_histogram){.first_ns = 1000000, .buckets = 14};
    }
    return m;
}

void call_metrics_free(struct call_metrics *m)
{
    free(m);
}

/* ---- counting ---- */

static void count_time(struct call_metrics *m, const struct grpc_call *call)
{
    const struct server_request *r = call->base.request;
    uint64_t took_ns = loop_now_ns(call->gw->loop) - r->started_ns;
    size_t type = r->method->index;
    bool success = r->code == GRPC_OK;

    if (type == ETCD_METHOD_txn && call->backend.type == BACKEND_READ &&
        call->backend.kind == PROTO_READ_TXN)
        type = READ_ONLY_TXN;
    if (type == ETCD_METHOD_range)
        metrics_histogram_add(&m->ranges[success], took_ns);
    else if (type != READ_ONLY_TXN) /* For etcd an entry has succeeded even if it is refused. */
        success = r->code != GRPC_UNAVAILABLE && r->code != GRPC_DEADLINE_EXCEEDED &&
                  r->code != GRPC_CANCELED && r->code != GRPC_INTERNAL;
    metrics_histogram_add(&m->requests[type][success], took_ns);
}

/* A client that hangs up is no failure. */
static void count_stream(struct stream_failures *f, const struct server_request *r)
{
    if (r->code == GRPC_CANCELED)
        f->send += http_req_was_reset(r->http);
    else
        f->receive += r->code == GRPC_INTERNAL || r->code == GRPC_INVALID_ARGUMENT ||
                      r->code == GRPC_RESOURCE_EXHAUSTED;
}

void call_metrics_count(struct call_metrics *m, const struct server_request *r)
{
    const struct grpc_call *call;

    if (r->method == NULL || r->state == NULL)
        return;
    call = CONTAINER_OF(r->state, struct grpc_call, base);
    if (call->gw == NULL) /* refused before its handler was chosen */
        return;
    if (types[r->method->index] != NULL) {
        count_time(m, call);
    } else if (r->method == &etcd_method_watch) {
        count_stream(&m->watches, r);
    } else if (r->method == &etcd_method_lease_keep_alive) {
        count_stream(&m->keep_alives, r);
    } else if (r->method == &etcd_method_member_promote && r->code != GRPC_OK) {
        const char *text = call->base.audit.error;
        int outcome = text != NULL ? grpc_outcome_of_text(bytes_str(text)) : -1;

        m->promote_failures[MAX(outcome, (int)OUT_OK)]++;
    }
}

/* ---- the families ---- */

static void put_times(const struct call_metrics *m, struct buf *b)
{
    static const char requests[] = "etcd_server_request_duration_seconds",
                      ranges[] = "etcd_server_range_duration_seconds";
    static const char *const successes[] = {"success=\"false\"", "success=\"true\""};
    char labels[LABELS_BYTES];

    metrics_family(b, ranges, "histogram", "Time from a Range request to its response.");
    for (int success = 0; success < 2; success++)
        metrics_histogram_samples(b, ranges, successes[success], &m->ranges[success]);
    metrics_family(b, requests, "histogram", "Time from a request to its response, by type.");
    for (size_t i = 0; i < 2 * TYPE_COUNT; i++) {
        if (m->requests[i / 2][i % 2].count == 0)
            continue;
        snprintf(labels, sizeof(labels), "%s,type=\"%s\"", successes[i % 2], types[i / 2]);
        metrics_histogram_samples(b, requests, labels, &m->requests[i / 2][i % 2]);
    }
}

static void put_promote_failures(const struct call_metrics *m, struct buf *b)
{
    static const char name[] = "etcd_server_learner_promote_failures";
    char labels[LABELS_BYTES];

    metrics_family(b, name, "counter",
                   "Requests to this member to promote a learner that have failed, by reason.");
    for (int outcome = 0; outcome < OUT_COUNT; outcome++) {
        if (m->promote_failures[outcome] == 0)
            continue;
        snprintf(labels, sizeof(labels), "Reason=\"%.200s\"",
                 outcome == OUT_OK ? "other" : grpc_status_of_outcome(outcome).text);
        metrics_sample(b, name, labels, m->promote_failures[outcome]);
    }
}

static void put_stream_failures(const struct call_metrics *m, struct buf *b)
{
    static const char name[] = "etcd_network_server_stream_failures_total";

    metrics_family(b, name, "counter",
                   "Streams that ended because a message could not be received or sent.");
    metrics_sample(b, name, "API=\"lease-keepalive\",Type=\"receive\"", m->keep_alives.receive);
    metrics_sample(b, name, "API=\"lease-keepalive\",Type=\"send\"", m->keep_alives.send);
    metrics_sample(b, name, "API=\"watch\",Type=\"receive\"", m->watches.receive);
    metrics_sample(b, name, "API=\"watch\",Type=\"send\"", m->watches.send);
}

void call_metrics_put(const struct call_metrics *m, struct buf *b)
{
    put_times(m, b);
    put_promote_failures(m, b);
    put_stream_failures(m, b);
}
