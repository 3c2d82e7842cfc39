/*
 * Handles what happens on the links to raftd and stored: the handshakes, responses to calls, status
 * reports, and the loss of a link. backend.c starts the calls and sends them.
 */
#include "gatewayd/backend/backend_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include "gatewayd/backend/liveness.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/xmalloc.h"

enum {
    /* An answer that has begun has no time limit but the client's. One that nobody takes holds a
     * window here and old revisions in stored: this long between two parts. */
    ANSWER_STALL_MS = 300000,
};

static void on_room(struct budget_claim *claim)
{
    struct backend_call *call = CONTAINER_OF(claim, struct backend_call, claim);
    struct backend *b = call->owner;

    backend_expires_in(b, call, backend_request_timeout_ns(b, call->type));
    if (!backend_try_send(b, call))
        b->unsent = true;
}

static void on_room_for_write(struct budget_claim *claim)
{
    struct backend_call *call = CONTAINER_OF(claim, struct backend_call, claim);

    backend_acknowledge(call->owner, call);
}

/* A timeout would leave the client in doubt about a write whose response is only slow. */
static void note_applied(struct backend *b, struct backend_call *call)
{
    call->is_applied = true;
    backend_expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
}

/* stored has announced a write's response, and sends it after an acknowledgment. */
static void claim_for_write(struct backend *b, struct backend_call *call, uint64_t total_bytes)
{
    note_applied(b, call);
    if (budget_claim(&call->claim, MIN(total_bytes, (uint64_t)PROTO_RESULT_WINDOW_BYTES),
                     backend_connection_of(call), call->peer, on_room_for_write))
        backend_acknowledge(b, call);
    else if (call->request != NULL)
        b->args.on_waits_for_room(call->request);
}

/* These can be large, and are cheap to begin again. */
static bool can_wait_for_room(const struct backend_call *call)
{
    return call->type == BACKEND_READ &&
           (call->kind == PROTO_READ_RANGE || call->kind == PROTO_READ_TXN ||
            call->kind == PROTO_READ_V2_GET || call->kind == PROTO_READ_LEASES ||
            call->kind == PROTO_READ_LEASE_TTL);
}

/* Decides about a large response when its first part arrives. */
static bool admit_response(struct backend *b, struct backend_call *call, uint64_t total_bytes)
{
    if (!can_wait_for_room(call) ||
        budget_claim(&call->claim, MIN(total_bytes, (uint64_t)PROTO_RESULT_WINDOW_BYTES),
                     backend_connection_of(call), call->peer, on_room))
        return true;
    if (call->request != NULL)
        b->args.on_waits_for_room(call->request);
    ipc_link_send(b->stored, PROTO_CANCEL, call->id, BYTES_EMPTY);
    hmap_remove(&b->calls_by_id, call->id); /* the parts that are on their way find no call */
    call->id = ++b->next_id;
    hmap_put(&b->calls_by_id, call->id, call);
    call->sent = call->is_answered = false;
    call->answered_ns = 0;
    backend_expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
    return false;
}

static void on_result(struct backend *b, const struct ipc_frame *frame)
{
    struct backend_call *call = hmap_get(&b->calls_by_id, frame->id);
    struct proto_result result;
    bool over;

    if (call == NULL || (call->type != BACKEND_READ && call->type != BACKEND_PROPOSE)) {
        /* It was canceled or has timed out, which stored does not know of a write. */
        if (proto_result_decode(frame->body, &result) == 0 && result.part.len < result.total_bytes)
            ipc_link_send(b->stored, PROTO_CANCEL, frame->id, BYTES_EMPTY);
        return;
    }
    if (proto_result_decode(frame->body, &result) != 0 ||
        result.part.len > result.total_bytes - MIN(call->received_bytes, result.total_bytes)) {
        backend_finish(b, call, OUT_INTERNAL);
        return;
    }
    if (call->type == BACKEND_PROPOSE && result.total_bytes == UINT64_MAX) {
        note_applied(b, call);
        return;
    }
    if (call->received_bytes == 0)
        call->answered_ns = frame->sent_ns;
    call->is_answered = call->received_bytes + result.part.len == result.total_bytes;
    if (result.outcome != OUT_OK) {
        if (result.outcome == OUT_READ_TOO_SLOW) {
            limit_hit(LIMIT_READ_STALL, 0, call->peer);
            if (call->type == BACKEND_PROPOSE) /* That error would ask the client to repeat it. */
                result.outcome = OUT_TIMEOUT_CONN_LOST;
        }
        backend_finish(b, call, result.outcome);
        return;
    }
    if (call->type == BACKEND_PROPOSE && result.part.len == 0 &&
        result.total_bytes > BUDGET_SMALL_BYTES && !call->claim.is_granted &&
        !call->claim.is_waiting) {
        claim_for_write(b, call, result.total_bytes);
        return;
    }
    if (result.total_bytes > BUDGET_SMALL_BYTES && call->received_bytes == 0 &&
        !admit_response(b, call, result.total_bytes))
        return;
    call->received_bytes += result.part.len;
    backend_update_claim(call);
    over = call->received_bytes == result.total_bytes;
    if (over)
        forget(b, call);
    else
        backend_expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
    call->done(call, OUT_OK, result.part, result.total_bytes);
}

static void on_propose_failed(struct backend *b, const struct ipc_frame *frame)
{
    struct backend_call *call = hmap_get(&b->calls_by_id, frame->id);
    struct proto_outcome failed;

    if (call == NULL || call->type != BACKEND_PROPOSE || is_in_stored(call))
        return;
    if (proto_outcome_decode(frame->body, &failed) != 0 || failed.outcome == OUT_OK)
        failed.outcome = OUT_INTERNAL;
    backend_finish(b, call, failed.outcome);
}

static const char *failure_of(const struct backend *b)
{
    return liveness_crashes(&b->stored_life)     ? "stored does not stay up"
           : liveness_crashes(&b->raftd_life)    ? "raftd does not stay up"
           : liveness_has_failed(&b->raftd_life) ? "raftd does not respond"
                                                 : NULL;
}

/* The clients of an only member have nowhere else to go, so they keep waiting. */
static void decide_state(struct backend *b)
{
    bool applies = member_serves_all(b->reported_state) && !b->status.is_removed && !b->is_stopping;
    const char *failure = applies ? failure_of(b) : NULL;
    const char *name;

    b->status.member_state = b->reported_state;
    if (failure != NULL)
        b->status.member_state = b->status.has_others ? MEMBER_FAILED : MEMBER_STALLED;
    name = member_rules(b->status.member_state)->name;
    if (failure != NULL && !b->has_failed)
        log_warn("member state: %s; %s", name, failure);
    else if (failure == NULL && b->has_failed && applies)
        log_info("member state: %s; the daemons work again", name);
    b->has_failed = failure != NULL;
}

/* It is raftd that watches the progress of stored. */
static bool may_stored_hang(enum member_state reported)
{
    return reported == MEMBER_STALLED || reported == MEMBER_LAGGING || reported == MEMBER_HUNG;
}

void backend_check_daemons(struct backend *b)
{
    enum member_state before = b->status.member_state;

    if (liveness_tick(&b->raftd_life, ipc_link_is_up(b->raftd)))
        ipc_link_send(b->raftd, PROTO_STATUS_GET, 0, BYTES_EMPTY);
    liveness_tick(&b->stored_life, backend_serves_all(b));
    if (!may_stored_hang(b->reported_state))
        liveness_on_heard(&b->stored_life);
    decide_state(b);
    if (b->status.member_state != before && b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

static void on_raft_status(struct backend *b, const struct ipc_frame *frame)
{
    struct backend_call *call = hmap_get(&b->calls_by_id, frame->id);
    struct proto_raft_status status;

    if (proto_raft_status_decode(frame->body, &status) != 0)
        return;
    /* A new raftd may have yet to apply the members. An only member soon leads. */
    if (status.term == 0 || status.leader_id != status.member_id)
        status.has_others = status.has_others || b->status.has_others;
    b->status = status;
    b->reported_state = status.member_state;
    if (member_is_under_repair(status.member_state))
        b->status.leader_id = 0;
    /* A new raftd has yet to hear that stored serves. */
    if (status.member_state == MEMBER_STARTING && backend_serves_all(b) && status.term == 0)
        b->reported_state = MEMBER_NO_QUORUM;
    decide_state(b);
    backend_send_waiting(b);
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
    if (call == NULL || call->type != BACKEND_RAFT_STATUS)
        return;
    forget(b, call);
    call->done(call, OUT_OK, frame->body, frame->body.len);
}

/* Figures of raftd: the frame is the answer. */
static void on_raft_figures(struct backend *b, const struct ipc_frame *frame,
                            enum backend_call_type type)
{
    struct backend_call *call = hmap_get(&b->calls_by_id, frame->id);

    if (call == NULL || call->type != type)
        return;
    forget(b, call);
    call->done(call, OUT_OK, frame->body, frame->body.len);
}

static void on_raft_called(struct backend *b, const struct ipc_frame *frame)
{
    struct backend_call *call = hmap_get(&b->calls_by_id, frame->id);
    struct proto_outcome m;

    if (call == NULL || call->type != BACKEND_RAFT_CALL)
        return;
    if (proto_outcome_decode(frame->body, &m) != 0)
        m.outcome = OUT_INTERNAL;
    if (m.outcome != OUT_OK) {
        backend_finish(b, call, m.outcome);
        return;
    }
    forget(b, call);
    call->done(call, OUT_OK, BYTES_EMPTY, 0);
}

static void on_space(struct backend *b, const struct ipc_frame *frame)
{
    struct proto_space space;

    if (proto_space_decode(frame->body, &space) != 0)
        return;
    b->space = space;
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

void backend_on_logout(struct backend *b, void (*on_logout)(void *user), void *user)
{
    b->on_logout = on_logout;
    b->logout_user = user;
}

static void report_revoked(struct backend *b, uint32_t user_crc, uint32_t token_crc)
{
    if (b->on_logout != NULL)
        b->on_logout(b->logout_user);
    if (b->args.on_token_revoked != NULL)
        b->args.on_token_revoked(b->args.user, user_crc, token_crc);
}

static void on_auth_changed(struct backend *b, const struct ipc_frame *frame)
{
    if (frame->body.len == 0) {
        b->revocation_count++;
        report_revoked(b, (uint32_t)frame->id, (uint32_t)(frame->id >> 32));
        return;
    }
    if (proto_auth_state_decode(frame->body, &b->auth) != 0)
        return;
    b->auth_known = true;
    if (b->args.on_auth_changed != NULL)
        b->args.on_auth_changed(b->args.user);
    if (b->revocation_count < frame->id) /* Announcements were lost while the link was down. */
        report_revoked(b, 0, 0);
    b->revocation_count = frame->id;
}

bool backend_auth_is_off(const struct backend *b)
{
    return backend_serves_all(b) && b->auth_known && !b->auth.enabled;
}

const struct proto_auth_state *backend_auth_state(const struct backend *b)
{
    return &b->auth;
}

bool backend_v2_auth_is_off(const struct backend *b)
{
    return backend_serves_all(b) && b->auth_known && !b->auth.v2_enabled;
}

static void on_up(void *user)
{
    struct backend *b = user;

    b->unsent = true;
    backend_send_waiting(b);
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

static void on_service(struct backend *b, const struct ipc_frame *frame)
{
    struct proto_u64 service;

    if (proto_u64_decode(frame->body, &service) != 0 || service.value > MEMBER_SERVES_ALL)
        return;
    assert(!backend_serves_all(b));
    b->service = (enum member_service)service.value;
    if (backend_serves_all(b) && b->args.watch_ops != NULL)
        b->args.watch_ops->up(b->args.user);
    if (backend_serves_all(b) && b->args.v2_wait_ops != NULL)
        b->args.v2_wait_ops->up(b->args.user);
    on_up(b);
}

static void on_frame(void *user, const struct ipc_frame *frame)
{
    struct backend *b = user;

    switch (frame->type) {
    case PROTO_RESULT:
        on_result(b, frame);
        break;
    case PROTO_PROPOSE_FAILED:
        on_propose_failed(b, frame);
        break;
    case PROTO_RAFT_STATUS:
        on_raft_status(b, frame);
        break;
    case PROTO_METRICS:
        on_raft_figures(b, frame, BACKEND_RAFT_METRICS);
        break;
    case PROTO_APPEND_STATS:
        on_raft_figures(b, frame, BACKEND_APPEND_STATS);
        break;
    case PROTO_VIEW:
        on_raft_figures(b, frame, BACKEND_RAFT_VIEW);
        break;
    case PROTO_FIGURES:
        on_raft_figures(b, frame, BACKEND_RAFT_FIGURES);
        break;
    case PROTO_REPORT_QUERY:
    case PROTO_REPORT_MEMBERS:
    case PROTO_REPORT:
        if (b->args.report_ops != NULL)
            b->args.report_ops->message(b->args.user, frame->type, frame->id, frame->body);
        break;
    case PROTO_STAGES:
        if (b->args.on_stages != NULL)
            b->args.on_stages(b->args.user, frame->id, frame->body);
        break;
    case PROTO_RAFT_CALLED:
        on_raft_called(b, frame);
        break;
    case PROTO_SERVICE:
        on_service(b, frame);
        break;
    case PROTO_SPACE:
        on_space(b, frame);
        break;
    case PROTO_LEASE_ENDED:
        if (b->args.on_lease_ended != NULL)
            b->args.on_lease_ended(b->args.user, frame->body);
        break;
    case PROTO_OTHERS_WRITE:
        if (b->args.on_others_write != NULL)
            b->args.on_others_write(b->args.user);
        break;
    case PROTO_AUTH_CHANGED:
        on_auth_changed(b, frame);
        break;
    default:
        if (b->args.watch_ops != NULL && frame->type >= PROTO_WATCH_CREATED &&
            frame->type <= PROTO_WATCH_PROGRESSED)
            b->args.watch_ops->message(b->args.user, frame->type, frame->id, frame->body);
        else if (b->args.v2_wait_ops != NULL && frame->type >= PROTO_V2_WAITING &&
                 frame->type <= PROTO_V2_WAIT_AGAIN)
            b->args.v2_wait_ops->message(b->args.user, frame->type, frame->id, frame->body);
        else
            log_warn("unexpected frame of type %u", frame->type);
    }
}

static void on_raftd_frame(void *user, const struct ipc_frame *frame)
{
    struct backend *b = user;

    liveness_on_heard(&b->raftd_life);
    on_frame(b, frame);
}

static void fill_hello(void *user, struct buf *body)
{
    struct backend *b = user;

    proto_hello_encode(body, &(struct proto_hello){
                                 .daemon = PROTO_DAEMON_GATEWAYD,
                                 .generation = b->args.generation,
                                 .gateway_index = b->args.gateway_index,
                                 .cluster_id = b->status.cluster_id,
                                 .member_id = b->status.member_id,
                             });
}

static int check_hello(struct bytes body, enum proto_daemon want)
{
    struct proto_hello hello;
    int r = proto_hello_decode(body, &hello);

    if (r == 0 && hello.daemon != want)
        r = -EPROTO;
    if (r != 0)
        log_error("refused a link: unexpected daemon or version");
    return r;
}

static int on_raftd_hello(void *user, struct bytes body)
{
    struct backend *b = user;
    struct proto_hello hello;
    int r = check_hello(body, PROTO_DAEMON_RAFTD);

    if (r != 0)
        return r;
    proto_hello_decode(body, &hello);
    if (b->status.member_id != 0 && hello.member_id != b->status.member_id) {
        log_error("refused raftd of member %016" PRIx64 ", this gateway serves %016" PRIx64,
                  hello.member_id, b->status.member_id);
        return -EPROTO;
    }
    b->status.member_id = hello.member_id;
    b->status.cluster_id = hello.cluster_id;
    return 0;
}

static int on_stored_hello(void *user, struct bytes body)
{
    struct backend *b = user;
    struct proto_hello hello;
    int r = check_hello(body, PROTO_DAEMON_STORED);

    if (r == 0 && proto_hello_decode(body, &hello) == 0)
        b->stored_generation = hello.generation;
    return r;
}

/* Proposals under way have an unknown outcome, whichever of the two daemons they were with. */
static void fail_sent(struct backend *b, enum backend_call_type type)
{
    LIST_FOREACH_SAFE(it, next, &b->calls) {
        struct backend_call *call = LIST_ENTRY(it, struct backend_call, node);

        if (call->type != type || !call->sent)
            continue;
        if (type == BACKEND_PROPOSE && is_in_stored(call) && ipc_link_is_up(b->stored))
            continue; /* It has been applied, and its response does not need raftd. */
        if (type == BACKEND_READ && call->received_bytes == 0) {
            call->sent = false;
            b->unsent = true;
            continue;
        }
        backend_finish(b, call, OUT_TIMEOUT_CONN_LOST);
    }
}

static void on_raftd_down(void *user)
{
    struct backend *b = user;

    b->status.leader_id = 0;
    if (member_serves_all(b->reported_state) && !b->status.is_removed)
        b->reported_state = MEMBER_NO_QUORUM;
    liveness_on_lost(&b->raftd_life);
    decide_state(b);
    fail_sent(b, BACKEND_PROPOSE);
    fail_sent(b, BACKEND_RAFT_STATUS);
    fail_sent(b, BACKEND_RAFT_METRICS);
    fail_sent(b, BACKEND_APPEND_STATS);
    fail_sent(b, BACKEND_RAFT_VIEW);
    fail_sent(b, BACKEND_RAFT_FIGURES);
    fail_sent(b, BACKEND_RAFT_CALL);
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

static void on_stored_down(void *user)
{
    struct backend *b = user;
    bool served_all = backend_serves_all(b);

    if (served_all)
        liveness_on_lost(&b->stored_life);
    b->auth_known = false;
    b->service = MEMBER_SERVES_NOTHING;
    if (served_all && b->args.watch_ops != NULL)
        b->args.watch_ops->down(b->args.user);
    if (served_all && b->args.v2_wait_ops != NULL)
        b->args.v2_wait_ops->down(b->args.user);
    fail_sent(b, BACKEND_PROPOSE);
    fail_sent(b, BACKEND_READ);
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

static void on_writable(void *user)
{
    backend_send_waiting(user);
}

const struct ipc_link_ops backend_raftd_ops = {
    .fill_hello = fill_hello,
    .on_hello = on_raftd_hello,
    .on_up = on_up,
    .on_down = on_raftd_down,
    .on_frame = on_raftd_frame,
    .on_writable = on_writable,
};

const struct ipc_link_ops backend_stored_ops = {
    .fill_hello = fill_hello,
    .on_hello = on_stored_hello,
    .on_up = on_up,
    .on_down = on_stored_down,
    .on_frame = on_frame,
    .on_writable = on_writable,
};

int backend_start_link(struct backend *b, const char *daemon, const struct ipc_link_ops *ops,
                       struct ipc_link **ret_link)
{
    CLEANUP(freep) char *url =
        xasprintf("ipc://%s/%s.gw%u", b->args.run_dir, daemon, b->args.gateway_index);
    CLEANUP(freep) char *name = xasprintf("link %s-gatewayd %u", daemon, b->args.gateway_index);
    struct ipc_link_args args = {
        .loop = b->args.loop, .name = name, .url = url, .listen = false, .ops = ops, .user = b};
    int r = ipc_link_start(&args, ret_link);

    if (r != 0)
        log_error("cannot open link %s: %s", url, strerror(-r));
    return r;
}
