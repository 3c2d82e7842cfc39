/* See dispatch.h. */
#include "gatewayd/dispatch.h"

#include <inttypes.h>

#include "gatewayd/activity/traffic.h"
#include "gatewayd/availability.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/status/call_metrics.h"
#include "gatewayd/status/routes.h"
#include "gatewayd/status/slow_requests.h"
#include "gatewayd/steering.h"
#include "gatewayd/v2/v2.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "gatewayd/v3/json_gate.h"
#include "gatewayd/v3/status.h"
#include "lib/server/audit_needs.h"
#include "lib/server/client.h"
#include "lib/loop/loop.h"
#include "lib/util/text/utf8.h"

enum { LEADERLESS_TIMEOUTS = 3 }; /* etcd: maxNoLeaderCnt */
#define FENCE_WAIT_NS UINT64_C(30000000000)

static const char in_doubt_text[] =
    "etcdserver: this member is in-doubt after a crash, so its snapshot could lack acknowledged "
    "writes; start the other members, or if they are lost, first run `conclave rescue` or start "
    "this member with --force-new-cluster, which keep those writes";

static const struct v3_handler *const handlers[ETCD_METHOD_COUNT] = {
#define METHOD(id, ...) &v3_##id,
#include "lib/api/methods.def"
#undef METHOD
};

/* ---- without a leader ---- */

static bool is_stream_that_requires_leader(const struct server_call *call)
{
    return call->requires_leader && call->method->type != GRPC_UNARY;
}

static void on_leaderless(void *user)
{
    struct gatewayd *gw = user;
    /* The others may have a leader, and Go's client resumes a watch after any error but that one. */
    bool is_unfit = availability_is_unfit(gw->availability);

    gw->leaderless = true;
    server_fail_waiting_calls(gw->server, is_unfit ? OUT_STOPPED : OUT_NO_LEADER,
                              is_stream_that_requires_leader);
}

void dispatch_start_leader_watch(struct gatewayd *gw)
{
    gw->leaderless_timer = loop_timer_new(gw->loop, "no leader", on_leaderless, gw);
    dispatch_on_leader_change(gw);
}

/* A missing daemon says nothing about the cluster's leader. If it stays away, the member's state ends
 * the streams in a way that moves them to the others. */
static bool awaits_daemon(const struct backend *backend)
{
    const struct proto_raft_status *raft = backend_status(backend);

    return !backend_ready(backend) && raft->has_others && member_serves_all(raft->member_state);
}

void dispatch_on_leader_change(struct gatewayd *gw)
{
    if (backend_status(gw->backend)->leader_id != 0 || awaits_daemon(gw->backend)) {
        loop_timer_stop(gw->leaderless_timer);
        gw->leaderless = false;
    } else if (!gw->leaderless && !loop_timer_active(gw->leaderless_timer)) {
        loop_timer_start(gw->leaderless_timer,
                         LEADERLESS_TIMEOUTS * backend_election_ms(gw->backend), 0);
    }
}

/* A stream may begin during an election or the restart of a daemon, because clients such as etcdctl
 * give up for good when it is refused. */
static bool misses_leader(const struct grpc_call *call)
{
    const struct backend *backend = call->gw->backend;

    if (call->base.method->type == GRPC_BIDI_STREAM)
        return call->gw->leaderless;
    return backend_ready(backend) && backend_status(backend)->leader_id == 0;
}

/* ---- admission ---- */

static bool admit_request(void *backend, struct server_request *r)
{
    struct gatewayd *gw = backend;

    if (!steering_admits_request(gw->steering, r) || !json_gate_admits_request(gw, r))
        return false;
    /* The console has rules of its own for origins, and its page asks for a password. */
    if (r->protocol == SERVER_GRPC || r->is_console)
        return true;
    /* Only a managed certificate names a user over JSON. etcd refuses the request rather than ignore
     * the name. */
    if (backend_auth_state(gw->backend)->enabled &&
        (r->protocol == SERVER_JSON || r->protocol == SERVER_WEBSOCKET) &&
        !server_conf_has_trust_dir(&gw->conf->server) &&
        server_request_certificate_name(r) != NULL) {
        http_respond_text(
            r->http, 400, NULL,
            BYTES_LIT("CommonName of client sending a request against gateway will be "
                      "ignored and not used as expected\n"));
        return false;
    }
    return true;
}

static int refusal_of(struct grpc_call *call)
{
    const struct etcd_method *method = call->base.method;
    struct bytes version = server_call_metadata(&call->base, "client-api-version");

    if (availability_refuses_proxy(call->gw->availability, call->base.request))
        return OUT_NO_LEADER;
    if (backend_status(call->gw->backend)->is_learner && (method->flags & METHOD_LEARNER) == 0 &&
        !server_request_is_admin(call->base.request))
        return OUT_NOT_SUPPORTED_FOR_LEARNER;
    if (!utf8_valid(version))
        return OUT_INVALID_CLIENT_API_VERSION;
    if (call->base.request->has_started) /* A call that waits gets here twice. */
        client_versions_add(&call->gw->client_versions, version, method->type != GRPC_UNARY);
    return call->base.requires_leader && misses_leader(call) ? OUT_NO_LEADER : OUT_OK;
}

/* ---- v3 calls ---- */

static struct grpc_call *call_of(struct server_call *base)
{
    return CONTAINER_OF(base, struct grpc_call, base);
}

static bool admit_call(void *backend, struct server_call *base)
{
    struct grpc_call *call = call_of(base);
    int outcome;

    call->gw = backend;
    call->backend.peer = http_req_peer(base->request->http);
    call->backend.request = base->request;
    call->backend.key_tag = server_key_tag(base->request->http);
    call->handler = handlers[base->method->index];
    call->backend.partial_service = call->auth_waiter.partial_service =
        call->handler->partial_service;
    availability_follow_audit_log(call->gw->availability);
    if (!steering_admits_call(call->gw->steering, call))
        return false;
    if (base->method == &etcd_method_snapshot &&
        backend_status(call->gw->backend)->member_state == MEMBER_IN_DOUBT) {
        server_call_end(base, GRPC_FAILED_PRECONDITION, in_doubt_text);
        return false;
    }
    outcome = refusal_of(call);
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    return outcome == OUT_OK;
}

static void run_call(void *backend, struct server_call *base)
{
    bool is_unrecordable = server_audit_blocks(base);

    if (!admit_call(backend, base))
        return;
    if (UNLIKELY(is_unrecordable))
        server_audit_refuse(base->request);
    else if (!json_gate_admits_call(call_of(base)))
        return;
    else if (base->method == &etcd_method_status)
        grpc_status_begin(call_of(base));
    else
        grpc_auth_run(call_of(base));
}

static void on_message(struct server_call *base, struct bytes message)
{
    grpc_auth_message(call_of(base), message);
}

static void on_half_closed(struct server_call *base)
{
    grpc_auth_half_close(call_of(base));
}

static void on_drained(struct server_call *base)
{
    struct grpc_call *call = call_of(base);

    if (call->handler->on_drained != NULL)
        call->handler->on_drained(call);
    else if (base->method->type != GRPC_BIDI_STREAM)
        backend_consumed(call->gw->backend, &call->backend);
}

static void on_closed(struct server_call *base)
{
    struct grpc_call *call = call_of(base);

    steering_forget(call);
    if (call->free_state != NULL) /* A lock's waiter needs its step and identity to withdraw. */
        call->free_state(call);
    backend_cancel(call->gw->backend, &call->backend);
    loop_timer_free(call->status_timer);
    buf_fini(&call->rewritten);
    grpc_auth_end(call);
}

/* ---- completion ---- */

static void on_failure(void *backend, const struct server_request *r)
{
    const struct gatewayd *gw = backend;

    steering_on_failure(gw->steering, r);
}

static void on_finished(void *backend, const struct server_request *r)
{
    struct gatewayd *gw = backend;

    if (UNLIKELY(r->is_queued) && r->method != NULL) {
        call_of(r->state)->gw = gw;
        grpc_auth_recall_user(call_of(r->state));
    } else if (UNLIKELY(r->is_queued)) {
        v2_recall_user(gw, server_request_of(r->http));
    }
    steering_on_finished(gw->steering, r);
    activity_on_finished(backend, r);
    call_metrics_count(gw->call_metrics, r);
    slow_requests_on_finished(gw, r);
}

static void put_incarnation(void *backend, struct buf *out)
{
    const struct gatewayd *gw = backend;
    const struct proto_raft_status *raft = backend_status(gw->backend);

    if (!raft->has_incarnation) { /* also if raftd has sent no status yet */
        buf_append_bytes(out, BYTES_LIT(SERVER_INCARNATION_PENDING));
        return;
    }
    buf_appendf(out, "%" PRIx64 ";%" PRIx64, raft->incarnation, raft->marks[0]);
    for (size_t i = 1; i < ARRAY_LEN(raft->marks) && raft->marks[i] != 0; i++)
        buf_appendf(out, ",%" PRIx64, raft->marks[i]);
}

static void on_fence(struct backend_call *call, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    server_end_fence(CONTAINER_OF(call, struct gatewayd, fence)->server);
}

/* An empty txn changes nothing, and has its result after the earlier proposals, which may take longer
 * than the request timeout. A linearizable read need not wait for them. */
static void begin_fence(void *backend)
{
    struct gatewayd *gw = backend;

    gw->fence.done = on_fence;
    gw->fence.patient = true;
    gw->fence.deadline_ns = loop_now_ns(gw->loop) + FENCE_WAIT_NS;
    backend_propose(gw->backend, &gw->fence, PROTO_KIND_TXN);
}

static struct server_description describe(void *backend)
{
    const struct gatewayd *gw = backend;

    return (struct server_description){.name = gw->member_name};
}

static const struct server_front *const fronts[] = {&preflight_front, &v2_front, &routes_front,
                                                    NULL};

const struct server_backend gatewayd_backend = {
    .admit = admit_request,
    .calls =
        {
            .size = sizeof(struct grpc_call),
            .admit = admit_call,
            .run = run_call,
            .on_message = on_message,
            .on_half_closed = on_half_closed,
            .on_drained = on_drained,
            .on_closed = on_closed,
        },
    .fronts = fronts,
    .on_sent = activity_on_sent,
    .on_failure = on_failure,
    .on_finished = on_finished,
    .describe = describe,
    .put_incarnation = put_incarnation,
    .begin_fence = begin_fence,
};
