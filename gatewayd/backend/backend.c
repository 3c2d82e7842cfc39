/*
 * See backend.h. Calls are found by id in a hash map and kept in one list in starting order. Ids
 * grow and are never used again by this process, so an answer that comes late finds nothing and is
 * dropped; with the process generation in the payload that holds across restarts too.
 *
 * A call that cannot be sent (link down, or out of credit) stays unsent; on_up and on_writable walk
 * the list and send what can be sent. The walk is linear, and happens only after such an event.
 */
#include "gatewayd/backend/backend.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/liveness.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/client.h"
#include "lib/server/limits.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum {
    EXPIRE_TICK_MS = 50,
    REQUEST_TIMEOUT_BASE_MS = 5000, /* etcd: 5 s + 2 x election timeout */
    PROPOSE_GRACE_MS = 1000, /* raftd keeps the time of proposals: it knows what became of them */
    ELECTION_TIMEOUT_MS_DEFAULT = 1000, /* until raftd has told */
    ACK_STEP_BYTES = PROTO_RESULT_WINDOW_BYTES / 4,
    /* An answer that has begun has no time limit but the client's. One that nobody takes holds a
     * window here and old revisions in stored: this long between two parts. */
    ANSWER_STALL_MS = 300000,
};

struct backend {
    struct backend_args args;
    struct ipc_link *raftd, *stored;
    struct loop_timer *expire_timer;
    struct hmap calls_by_id;
    struct list calls; /* starting order */
    uint64_t next_id;
    uint64_t stored_generation;
    enum member_service service; /* as stored has told it over the link that is up */
    size_t inflight_bytes;
    bool unsent; /* some call may be waiting for a link */
    bool is_stopping;
    struct proto_raft_status status;
    enum member_state reported_state; /* status has it unless a daemon has failed */
    struct liveness raftd_life, stored_life;
    bool has_failed;
    struct proto_auth_state auth;
    void (*on_logout)(void *user);
    void *logout_user;
    bool auth_known; /* since the link to stored is up */
    struct proto_space space;
};

/* ---- the life of a call ---- */

static void forget(struct backend *b, struct backend_call *call)
{
    hmap_remove(&b->calls_by_id, call->id);
    list_remove(&call->node);
    b->inflight_bytes -= call->body.len;
    budget_release(&call->claim);
}

static void finish(struct backend *b, struct backend_call *call, int outcome)
{
    assert(outcome != OUT_OK);
    forget(b, call);
    call->done(call, outcome, BYTES_EMPTY, 0);
}

static struct ipc_link *link_of(const struct backend *b, const struct backend_call *call)
{
    return call->type == BACKEND_READ ? b->stored : b->raftd;
}

static void send_propose(struct backend *b, struct backend_call *call)
{
    struct buf *body = ipc_link_begin(
        b->raftd, call->key_tag != 0 ? PROTO_PROPOSE_FOR_KEY : PROTO_PROPOSE, call->id);

    if (call->key_tag != 0)
        wire_put_u64(body, call->key_tag);
    proto_payload_encode(body, &(struct proto_payload){
                                   .kind = (enum proto_kind)call->kind,
                                   .origin_member = b->status.member_id,
                                   .origin_generation = b->args.generation,
                                   .request_id = call->id,
                                   .identity = call->identity,
                                   .body = call->body,
                               });
    ipc_link_end(b->raftd);
}

static bool is_secret(const struct backend_call *call)
{
    return call->kind == PROTO_READ_AUTH_LOGIN || call->kind == PROTO_READ_AUTH_HASH ||
           call->kind == PROTO_READ_V2_HASH || call->kind == PROTO_READ_AUTH_IDENTITY;
}

static uint32_t connection_of(const struct backend_call *call)
{
    return call->request != NULL ? server_request_connection_hash(call->request) : 0;
}

static void send_read(struct backend *b, struct backend_call *call)
{
    struct buf *body = ipc_link_begin(b->stored, PROTO_READ, call->id);

    if (is_secret(call))
        ipc_link_set_secret(b->stored);
    proto_read_encode(body, &(struct proto_read){
                                .kind = (enum proto_read_kind)call->kind,
                                .linearizable = call->linearizable,
                                .client = connection_of(call),
                                .identity = call->identity,
                                .body = call->body,
                            });
    ipc_link_end(b->stored);
}

static void send_raft_call(struct backend *b, struct backend_call *call)
{
    struct buf *body = ipc_link_begin(b->raftd, PROTO_RAFT_CALL, call->id);

    proto_raft_call_encode(body, &(struct proto_raft_call){.op = (enum proto_raft_op)call->kind,
                                                           .member = call->member});
    ipc_link_end(b->raftd);
}

static bool serves_all(const struct backend *b)
{
    return b->service == MEMBER_SERVES_ALL;
}

static bool is_served(const struct backend *b, const struct backend_call *call)
{
    return serves_all(b) ||
           (b->service != MEMBER_SERVES_NOTHING && b->service == call->partial_service);
}

/* Sends the call if its link takes it now. A proposal also needs stored: the answer comes from
 * there, and a proposal whose answer cannot arrive is better made later. */
static bool try_send(struct backend *b, struct backend_call *call)
{
    if (!ipc_link_writable(link_of(b, call)) || call->claim.is_waiting)
        return false;
    switch (call->type) {
    case BACKEND_PROPOSE:
        if (!serves_all(b) || b->status.member_id == 0)
            return false;
        send_propose(b, call);
        break;
    case BACKEND_READ:
        if (!is_served(b, call))
            return false;
        send_read(b, call);
        break;
    case BACKEND_RAFT_STATUS:
        ipc_link_send(b->raftd, PROTO_STATUS_GET, call->id, BYTES_EMPTY);
        break;
    case BACKEND_RAFT_METRICS:
        ipc_link_send(b->raftd, PROTO_METRICS_GET, call->id, BYTES_EMPTY);
        break;
    case BACKEND_APPEND_STATS:
        ipc_link_send(b->raftd, PROTO_APPEND_STATS_GET, call->id, BYTES_EMPTY);
        break;
    case BACKEND_RAFT_VIEW:
        ipc_link_send(b->raftd, PROTO_VIEW_GET, call->id, BYTES_EMPTY);
        break;
    case BACKEND_RAFT_FIGURES:
        ipc_link_send(b->raftd, PROTO_FIGURES_GET, call->id, BYTES_EMPTY);
        break;
    case BACKEND_RAFT_CALL:
        send_raft_call(b, call);
        break;
    }
    call->sent = true;
    call->sent_ns = loop_now_ns(b->args.loop);
    return true;
}

/* Nobody waits for it any more, so it is not sent; on_expire_tick ends it. */
static bool is_late(const struct backend *b, const struct backend_call *call)
{
    return call->expires_ns <= loop_now_ns(b->args.loop);
}

static void send_waiting(struct backend *b)
{
    if (!b->unsent)
        return;
    b->unsent = false;
    LIST_FOREACH(it, &b->calls) {
        struct backend_call *call = LIST_ENTRY(it, struct backend_call, node);

        if (!call->sent && (is_late(b, call) || !try_send(b, call)))
            b->unsent = true;
    }
}

uint64_t backend_election_ms(const struct backend *b)
{
    return b->status.election_timeout_ms != 0 ? b->status.election_timeout_ms
                                              : ELECTION_TIMEOUT_MS_DEFAULT;
}

static uint64_t request_timeout_ns(const struct backend *b, enum backend_call_type type)
{
    if (b->args.request_timeout_ms != 0)
        return b->args.request_timeout_ms * 1000000;
    return 1000000 * (REQUEST_TIMEOUT_BASE_MS + 2 * backend_election_ms(b) +
                      (type == BACKEND_PROPOSE ? PROPOSE_GRACE_MS : 0));
}

static void expires_in(struct backend *b, struct backend_call *call, uint64_t ns)
{
    call->expires_ns = call->patient ? UINT64_MAX : loop_now_ns(b->args.loop) + ns;
    if (call->deadline_ns != 0 && call->deadline_ns < call->expires_ns)
        call->expires_ns = call->deadline_ns;
}

static bool has_expired(const struct backend *b, const struct backend_call *call, uint64_t now_ns)
{
    return call->expires_ns <= now_ns ||
           (call->is_prompt_until_sent && !call->sent &&
            now_ns - call->began_ns >= request_timeout_ns(b, call->type));
}

/* A member that cannot serve a call responds as one without a leader, so that clients go elsewhere
 * at once. A proposal that was sent to an exiting raftd would end with an unknown result instead. */
static bool is_refused(const struct backend *b, const struct backend_call *call)
{
    bool is_under_repair = member_is_under_repair(b->status.member_state);
    bool raftd_is_lost =
        (b->is_stopping && !ipc_link_is_up(b->raftd)) || b->status.member_state == MEMBER_FAILED;

    /* It would wait for a read index, and hold up the stop. */
    if (call->type == BACKEND_READ && call->linearizable && call->received_bytes == 0 &&
        raftd_is_lost)
        return true;
    if (call->sent)
        return false;
    if (call->type != BACKEND_PROPOSE)
        return call->type == BACKEND_READ && is_under_repair;
    return is_under_repair || b->status.is_removed || raftd_is_lost;
}

void backend_note_stop(struct backend *b)
{
    b->is_stopping = true;
}

static void begin(struct backend *b, struct backend_call *call, enum backend_call_type type,
                  uint8_t kind)
{
    assert(call->done != NULL);
    call->owner = b;
    call->claim = (struct budget_claim){0};
    call->type = type;
    call->kind = kind;
    call->sent = call->is_applied = false;
    call->received_bytes = 0;
    call->acked_bytes = 0;
    call->began_ns = loop_now_ns(b->args.loop);
    call->answered_ns = 0;
    call->is_answered = false;
    call->id = ++b->next_id;
    list_init(&call->node);
    if (b->inflight_bytes + call->body.len > b->args.inflight_bytes_max) {
        limit_hit(LIMIT_INFLIGHT_BYTES, b->args.inflight_bytes_max, call->peer);
        call->done(call, OUT_TOO_MANY_REQUESTS, BYTES_EMPTY, 0);
        return;
    }
    if (is_refused(b, call)) {
        call->done(call, OUT_NO_LEADER, BYTES_EMPTY, 0);
        return;
    }
    expires_in(b, call, request_timeout_ns(b, call->type));
    if (is_late(b, call)) {
        call->done(call, OUT_TIMEOUT, BYTES_EMPTY, 0);
        return;
    }
    b->inflight_bytes += call->body.len;
    hmap_put(&b->calls_by_id, call->id, call);
    list_push_back(&b->calls, &call->node);
    if (!loop_timer_active(b->expire_timer))
        loop_timer_start(b->expire_timer, EXPIRE_TICK_MS, EXPIRE_TICK_MS);
    if (!try_send(b, call))
        b->unsent = true;
}

void backend_propose(struct backend *b, struct backend_call *call, enum proto_kind kind)
{
    begin(b, call, BACKEND_PROPOSE, (uint8_t)kind);
}

void backend_read(struct backend *b, struct backend_call *call, enum proto_read_kind kind,
                  bool linearizable)
{
    call->linearizable = linearizable;
    begin(b, call, BACKEND_READ, (uint8_t)kind);
}

void backend_raft_status(struct backend *b, struct backend_call *call)
{
    begin(b, call, BACKEND_RAFT_STATUS, 0);
}

void backend_raft_metrics(struct backend *b, struct backend_call *call)
{
    begin(b, call, BACKEND_RAFT_METRICS, 0);
}

void backend_append_stats(struct backend *b, struct backend_call *call)
{
    begin(b, call, BACKEND_APPEND_STATS, 0);
}

void backend_raft_view(struct backend *b, struct backend_call *call)
{
    begin(b, call, BACKEND_RAFT_VIEW, 0);
}

void backend_raft_figures(struct backend *b, struct backend_call *call)
{
    begin(b, call, BACKEND_RAFT_FIGURES, 0);
}

void backend_raft_call(struct backend *b, struct backend_call *call, enum proto_raft_op op,
                       uint64_t member)
{
    call->member = member;
    begin(b, call, BACKEND_RAFT_CALL, (uint8_t)op);
}

bool backend_ask_stages(struct backend *b, const struct backend_call *call)
{
    return ipc_link_send(link_of(b, call), PROTO_STAGES_GET, call->id, BYTES_EMPTY);
}

struct buf *backend_stored_begin(struct backend *b, uint16_t type, uint64_t id)
{
    return serves_all(b) ? ipc_link_begin(b->stored, type, id) : NULL;
}

void backend_stored_end(struct backend *b)
{
    ipc_link_end(b->stored);
}

struct buf *backend_raftd_begin(struct backend *b, uint16_t type, uint64_t id)
{
    return ipc_link_writable(b->raftd) ? ipc_link_begin(b->raftd, type, id) : NULL;
}

void backend_raftd_end(struct backend *b)
{
    ipc_link_end(b->raftd);
}

bool backend_call_active(const struct backend_call *call)
{
    return call->node.next != NULL && !list_empty(&call->node);
}

static bool is_in_stored(const struct backend_call *call)
{
    return call->type == BACKEND_READ ? call->sent : call->is_applied;
}

void backend_cancel(struct backend *b, struct backend_call *call)
{
    if (!backend_call_active(call))
        return;
    if (is_in_stored(call))
        ipc_link_send(b->stored, PROTO_CANCEL, call->id, BYTES_EMPTY);
    forget(b, call);
}

/* What has arrived is charged by whoever holds it. */
static void update_claim(struct backend_call *call)
{
    uint64_t window_end = call->acked_bytes + PROTO_RESULT_WINDOW_BYTES;

    if (call->claim.is_granted)
        budget_resize(&call->claim, window_end - MIN(call->received_bytes, window_end));
}

static void acknowledge(struct backend *b, struct backend_call *call)
{
    struct buf *body = ipc_link_begin(b->stored, PROTO_READ_ACK, call->id);

    if (body == NULL)
        return;
    proto_u64_encode(body, &(struct proto_u64){.value = call->received_bytes});
    ipc_link_end(b->stored);
    call->acked_bytes = call->received_bytes;
    update_claim(call);
}

void backend_hand_over(struct backend *b, struct backend_call *from, struct backend_call *to)
{
    bool was_announced = from->claim.is_waiting || from->claim.is_granted;
    struct backend_call moved;

    assert(backend_call_active(from) && from->type == BACKEND_PROPOSE && from->sent);
    forget(b, from);
    moved = *from;
    moved.done = to->done;
    moved.body = moved.identity = BYTES_EMPTY;
    moved.peer = NULL;
    moved.request = NULL;
    *to = moved;
    hmap_put(&b->calls_by_id, to->id, to);
    list_push_back(&b->calls, &to->node);
    if (was_announced)
        acknowledge(b, to);
}

void backend_consumed(struct backend *b, struct backend_call *call)
{
    if (backend_call_active(call) && call->received_bytes - call->acked_bytes >= ACK_STEP_BYTES)
        acknowledge(b, call);
}

static void on_expire_tick(void *user)
{
    struct backend *b = user;
    uint64_t now = loop_now_ns(b->args.loop);

    if (list_empty(&b->calls))
        loop_timer_stop(b->expire_timer);
    for (;;) {
        struct backend_call *late = NULL;

        LIST_FOREACH(it, &b->calls) {
            struct backend_call *call = LIST_ENTRY(it, struct backend_call, node);

            if (has_expired(b, call, now) || is_refused(b, call)) {
                late = call;
                break;
            }
        }
        if (late == NULL)
            return;
        if (is_in_stored(late))
            ipc_link_send(b->stored, PROTO_CANCEL, late->id, BYTES_EMPTY);
        finish(b, late, is_refused(b, late) ? OUT_NO_LEADER : OUT_TIMEOUT);
    }
}

/* ---- what the links bring ---- */

static void on_room(struct budget_claim *claim)
{
    struct backend_call *call = CONTAINER_OF(claim, struct backend_call, claim);
    struct backend *b = call->owner;

    expires_in(b, call, request_timeout_ns(b, call->type));
    if (!try_send(b, call))
        b->unsent = true;
}

static void on_room_for_write(struct budget_claim *claim)
{
    struct backend_call *call = CONTAINER_OF(claim, struct backend_call, claim);

    acknowledge(call->owner, call);
}

/* A timeout would leave the client in doubt about a write whose response is only slow. */
static void note_applied(struct backend *b, struct backend_call *call)
{
    call->is_applied = true;
    expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
}

/* stored has announced a write's response, and sends it after an acknowledgment. */
static void claim_for_write(struct backend *b, struct backend_call *call, uint64_t total_bytes)
{
    note_applied(b, call);
    if (budget_claim(&call->claim, MIN(total_bytes, (uint64_t)PROTO_RESULT_WINDOW_BYTES),
                     connection_of(call), call->peer, on_room_for_write))
        acknowledge(b, call);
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
                     connection_of(call), call->peer, on_room))
        return true;
    if (call->request != NULL)
        b->args.on_waits_for_room(call->request);
    ipc_link_send(b->stored, PROTO_CANCEL, call->id, BYTES_EMPTY);
    hmap_remove(&b->calls_by_id, call->id); /* the parts that are on their way find no call */
    call->id = ++b->next_id;
    hmap_put(&b->calls_by_id, call->id, call);
    call->sent = call->is_answered = false;
    call->answered_ns = 0;
    expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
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
        finish(b, call, OUT_INTERNAL);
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
        finish(b, call, result.outcome);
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
    update_claim(call);
    over = call->received_bytes == result.total_bytes;
    if (over)
        forget(b, call);
    else
        expires_in(b, call, (uint64_t)ANSWER_STALL_MS * 1000000);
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
    finish(b, call, failed.outcome);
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
    liveness_tick(&b->stored_life, serves_all(b));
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
    if (status.member_state == MEMBER_STARTING && serves_all(b) && status.term == 0)
        b->reported_state = MEMBER_NO_QUORUM;
    decide_state(b);
    send_waiting(b);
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
        finish(b, call, m.outcome);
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

static void on_auth_changed(struct backend *b, const struct ipc_frame *frame)
{
    if (frame->body.len == 0) {
        if (b->on_logout != NULL)
            b->on_logout(b->logout_user);
        if (b->args.on_token_revoked != NULL)
            b->args.on_token_revoked(b->args.user, (uint32_t)frame->id,
                                     (uint32_t)(frame->id >> 32));
        return;
    }
    if (proto_auth_state_decode(frame->body, &b->auth) != 0)
        return;
    b->auth_known = true;
    if (b->args.on_auth_changed != NULL)
        b->args.on_auth_changed(b->args.user);
}

bool backend_auth_is_off(const struct backend *b)
{
    return serves_all(b) && b->auth_known && !b->auth.enabled;
}

const struct proto_auth_state *backend_auth_state(const struct backend *b)
{
    return &b->auth;
}

bool backend_v2_auth_is_off(const struct backend *b)
{
    return serves_all(b) && b->auth_known && !b->auth.v2_enabled;
}

static void on_up(void *user)
{
    struct backend *b = user;

    b->unsent = true;
    send_waiting(b);
    if (b->args.on_change != NULL)
        b->args.on_change(b->args.user);
}

static void on_service(struct backend *b, const struct ipc_frame *frame)
{
    struct proto_u64 service;

    if (proto_u64_decode(frame->body, &service) != 0 || service.value > MEMBER_SERVES_ALL)
        return;
    assert(!serves_all(b));
    b->service = (enum member_service)service.value;
    if (serves_all(b) && b->args.watch_ops != NULL)
        b->args.watch_ops->up(b->args.user);
    if (serves_all(b) && b->args.v2_wait_ops != NULL)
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
        finish(b, call, OUT_TIMEOUT_CONN_LOST);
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
    bool served_all = serves_all(b);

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
    send_waiting(user);
}

static const struct ipc_link_ops raftd_ops = {
    .fill_hello = fill_hello,
    .on_hello = on_raftd_hello,
    .on_up = on_up,
    .on_down = on_raftd_down,
    .on_frame = on_raftd_frame,
    .on_writable = on_writable,
};

static const struct ipc_link_ops stored_ops = {
    .fill_hello = fill_hello,
    .on_hello = on_stored_hello,
    .on_up = on_up,
    .on_down = on_stored_down,
    .on_frame = on_frame,
    .on_writable = on_writable,
};

static int start_link(struct backend *b, const char *daemon, const struct ipc_link_ops *ops,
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

int backend_new(const struct backend_args *args, struct backend **ret)
{
    struct backend *b = xcalloc(1, sizeof(*b));
    int r;

    b->args = *args;
    b->calls_by_id = HMAP_INIT;
    list_init(&b->calls);
    b->expire_timer = loop_timer_new(args->loop, "backend-expire", on_expire_tick, b);
    r = start_link(b, "raftd", &raftd_ops, &b->raftd);
    if (r == 0)
        r = start_link(b, "stored", &stored_ops, &b->stored);
    if (r != 0) {
        backend_free(b);
        return r;
    }
    *ret = b;
    return 0;
}

void backend_free(struct backend *b)
{
    if (b == NULL)
        return;
    assert(list_empty(&b->calls));
    ipc_link_stop(b->raftd, 0);
    ipc_link_stop(b->stored, 0);
    loop_timer_free(b->expire_timer);
    hmap_fini(&b->calls_by_id);
    free(b);
}

bool backend_ready(const struct backend *b)
{
    return ipc_link_is_up(b->raftd) && serves_all(b) && b->status.member_id != 0;
}

enum member_service backend_service(const struct backend *b)
{
    return b->service;
}

size_t backend_call_count(const struct backend *b)
{
    return b->calls_by_id.count;
}

uint64_t backend_stored_generation(const struct backend *b)
{
    return b->stored_generation;
}

const struct proto_raft_status *backend_status(const struct backend *b)
{
    return &b->status;
}

const struct proto_space *backend_space(const struct backend *b)
{
    return &b->space;
}
