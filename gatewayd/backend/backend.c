/*
 * See backend.h. Calls are found by id in a hash map and kept in one list in starting order. Ids
 * grow and are never used again by this process, so an answer that comes late finds nothing and is
 * dropped; with the process generation in the payload that holds across restarts too.
 *
 * A call that cannot be sent (link down, or out of credit) stays unsent; on_up and on_writable walk
 * the list and send what can be sent. The walk is linear, and happens only after such an event.
 */
#include "gatewayd/backend/backend_internal.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/ipc/ipc.h"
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
};

/* ---- the life of a call ---- */

void backend_finish(struct backend *b, struct backend_call *call, int outcome)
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

uint32_t backend_connection_of(const struct backend_call *call)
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
                                .client = backend_connection_of(call),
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

bool backend_serves_all(const struct backend *b)
{
    return b->service == MEMBER_SERVES_ALL;
}

static bool is_served(const struct backend *b, const struct backend_call *call)
{
    return backend_serves_all(b) ||
           (b->service != MEMBER_SERVES_NOTHING && b->service == call->partial_service);
}

/* Sends the call if its link takes it now. A proposal also needs stored: the answer comes from
 * there, and a proposal whose answer cannot arrive is better made later. */
bool backend_try_send(struct backend *b, struct backend_call *call)
{
    if (!ipc_link_writable(link_of(b, call)) || call->claim.is_waiting)
        return false;
    switch (call->type) {
    case BACKEND_PROPOSE:
        if (!backend_serves_all(b) || b->status.member_id == 0)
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

void backend_send_waiting(struct backend *b)
{
    if (!b->unsent)
        return;
    b->unsent = false;
    LIST_FOREACH(it, &b->calls) {
        struct backend_call *call = LIST_ENTRY(it, struct backend_call, node);

        if (!call->sent && (is_late(b, call) || !backend_try_send(b, call)))
            b->unsent = true;
    }
}

uint64_t backend_election_ms(const struct backend *b)
{
    return b->status.election_timeout_ms != 0 ? b->status.election_timeout_ms
                                              : ELECTION_TIMEOUT_MS_DEFAULT;
}

uint64_t backend_request_timeout_ns(const struct backend *b, enum backend_call_type type)
{
    if (b->args.request_timeout_ms != 0)
        return b->args.request_timeout_ms * 1000000;
    return 1000000 * (REQUEST_TIMEOUT_BASE_MS + 2 * backend_election_ms(b) +
                      (type == BACKEND_PROPOSE ? PROPOSE_GRACE_MS : 0));
}

void backend_expires_in(struct backend *b, struct backend_call *call, uint64_t ns)
{
    call->expires_ns = call->patient ? UINT64_MAX : loop_now_ns(b->args.loop) + ns;
    if (call->deadline_ns != 0 && call->deadline_ns < call->expires_ns)
        call->expires_ns = call->deadline_ns;
}

static bool has_expired(const struct backend *b, const struct backend_call *call, uint64_t now_ns)
{
    return call->expires_ns <= now_ns ||
           (call->is_prompt_until_sent && !call->sent &&
            now_ns - call->began_ns >= backend_request_timeout_ns(b, call->type));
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
    backend_expires_in(b, call, backend_request_timeout_ns(b, call->type));
    if (is_late(b, call)) {
        call->done(call, OUT_TIMEOUT, BYTES_EMPTY, 0);
        return;
    }
    b->inflight_bytes += call->body.len;
    hmap_put(&b->calls_by_id, call->id, call);
    list_push_back(&b->calls, &call->node);
    if (!loop_timer_active(b->expire_timer))
        loop_timer_start(b->expire_timer, EXPIRE_TICK_MS, EXPIRE_TICK_MS);
    if (!backend_try_send(b, call))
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
    return backend_serves_all(b) ? ipc_link_begin(b->stored, type, id) : NULL;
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

void backend_cancel(struct backend *b, struct backend_call *call)
{
    if (!backend_call_active(call))
        return;
    if (is_in_stored(call))
        ipc_link_send(b->stored, PROTO_CANCEL, call->id, BYTES_EMPTY);
    forget(b, call);
}

/* What has arrived is charged by whoever holds it. */
void backend_update_claim(struct backend_call *call)
{
    uint64_t window_end = call->acked_bytes + PROTO_RESULT_WINDOW_BYTES;

    if (call->claim.is_granted)
        budget_resize(&call->claim, window_end - MIN(call->received_bytes, window_end));
}

void backend_acknowledge(struct backend *b, struct backend_call *call)
{
    struct buf *body = ipc_link_begin(b->stored, PROTO_READ_ACK, call->id);

    if (body == NULL)
        return;
    proto_u64_encode(body, &(struct proto_u64){.value = call->received_bytes});
    ipc_link_end(b->stored);
    call->acked_bytes = call->received_bytes;
    backend_update_claim(call);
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
        backend_acknowledge(b, to);
}

void backend_consumed(struct backend *b, struct backend_call *call)
{
    if (backend_call_active(call) && call->received_bytes - call->acked_bytes >= ACK_STEP_BYTES)
        backend_acknowledge(b, call);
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
        backend_finish(b, late, is_refused(b, late) ? OUT_NO_LEADER : OUT_TIMEOUT);
    }
}

int backend_new(const struct backend_args *args, struct backend **ret)
{
    struct backend *b = xcalloc(1, sizeof(*b));
    int r;

    b->args = *args;
    b->calls_by_id = HMAP_INIT;
    list_init(&b->calls);
    b->expire_timer = loop_timer_new(args->loop, "backend-expire", on_expire_tick, b);
    r = backend_start_link(b, "raftd", &backend_raftd_ops, &b->raftd);
    if (r == 0)
        r = backend_start_link(b, "stored", &backend_stored_ops, &b->stored);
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
    return ipc_link_is_up(b->raftd) && backend_serves_all(b) && b->status.member_id != 0;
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
