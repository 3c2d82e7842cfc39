/*
 * Lease service (etcd rpc.proto Lease). Grants and revocations are proposals; what only the leader
 * knows (renewals, remaining times) is asked of the own stored, which asks the leader's.
 *
 * A keep-alive stream has one question under way, together with others (renewals.h); what the
 * client sends meanwhile goes with the next one, so a client that renews thousands of leases on a
 * stream costs few messages and is answered in its order. While that question is slow, the leases
 * behind it are renewed by reminders, whose responses are dropped, so that none expires in the queue.
 *
 * As in etcd, the keep-alives before one that ends the stream get their responses. stored denies a
 * question as a whole, so a denied one is halved until the first forbidden lease is alone.
 *
 * The leader checks the user of each renewal, but does not learn the token. So stored holds the
 * response to a keep-alive with a simple token until it has announced that user's last logout.
 */
#include <stdlib.h>
#include <time.h>

#include "gatewayd/availability.h"
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/backend/token_gate.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/steering.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "gatewayd/v3/quota.h"
#include "gatewayd/v3/lease.h"
#include "gatewayd/v3/renewals.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

enum {
    GRANT_COST_BYTES = 64,          /* what the quota counts: etcd server/storage/quota.go */
    RENEWALS_WAITING_MAX = 1 << 20, /* sent by one client and not asked yet */
    REMINDER_MS = 250,              /* a quarter of the shortest TTL */
    LEADER_WAIT_MS = 5000,          /* see delays_refusal */
    QUEUED_BYTES_MAX = 256 << 10,   /* answers the client has not taken: then nothing is asked */
};

/* A request's integers by field number, 1 and 2; -1: malformed. */
static int decode_numbers(struct bytes message, int64_t ret[3])
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    ret[1] = ret[2] = 0;
    while (pb_next(&r, &f))
        if ((f.number == 1 || f.number == 2) && f.type == PB_VARINT)
            ret[f.number] = (int64_t)f.value;
    return r.bad ? -1 : 0;
}

/* ---- grant ---- */

int64_t lease_id_choose(struct gatewayd *gw)
{
    enum { PREFIX_SHIFT = 48, COUNTER_BITS = 8 };

    if (gw->lease_id_last == 0) {
        const struct proto_raft_status *raft = backend_status(gw->backend);
        struct timespec now;
        uint64_t prefix = (raft->member_id ^ gw->conf->gateway_index << 8) & 0xffff, ms;

        clock_gettime(CLOCK_REALTIME, &now);
        ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
        gw->lease_id_last =
            prefix << PREFIX_SHIFT | (ms << COUNTER_BITS & (((uint64_t)1 << PREFIX_SHIFT) - 1));
    }
    gw->lease_id_last++;
    return (int64_t)(gw->lease_id_last & INT64_MAX);
}

void lease_grant_encode(struct gatewayd *gw, struct buf *b, int64_t id, int64_t ttl)
{
    uint64_t election_ms = backend_election_ms(gw->backend);

    while (id == 0)
        id = lease_id_choose(gw);
    /* etcd lessor: one and a half election timeouts, whole seconds */
    proto_lease_grant_encode(
        b, &(struct proto_lease_grant){
               .id = id, .ttl = ttl, .ttl_min = (int64_t)((election_ms * 3 / 2 + 999) / 1000)});
}

static void free_buf_state(struct grpc_call *call)
{
    buf_fini(call->state);
    free(call->state);
}

static void on_grant_admitted(struct backend_call *backend, int outcome, struct bytes part,
                              uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct proto_lease_grant m;

    if (outcome == OUT_OK && proto_lease_grant_decode(call->base.message, &m) == 0)
        quota_forward_proposal(call, proto_lease_grant_kind(m.id), GRANT_COST_BYTES);
    else
        grpc_fail_outcome(call, outcome != OUT_OK ? outcome : OUT_INTERNAL);
}

static void on_grant_fits(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    call->backend.done = on_grant_admitted;
    call->backend.body = call->base.message;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_ADMIT_GRANT, false);
}

static void grant(struct grpc_call *call)
{
    static const uint64_t cost = GRANT_COST_BYTES; /* a proto_u64 */
    struct buf *body;
    int64_t number[3]; /* TTL, ID */
    int64_t id;

    if (decode_numbers(call->base.message, number) != 0) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    body = xcalloc(1, sizeof(*body));
    call->state = body;
    call->free_state = free_buf_state;
    lease_grant_encode(call->gw, body, number[PB_LEASE_GRANT_REQUEST__ID],
                       number[PB_LEASE_GRANT_REQUEST__TTL]);
    call->base.message = buf_bytes(body);
    id = number[PB_LEASE_GRANT_REQUEST__ID];
    if (id == 0 || backend_space(call->gw->backend)->admits_all_grants) {
        quota_forward_proposal(call, proto_lease_grant_kind(id), GRANT_COST_BYTES);
        return;
    }
    /* Imported keys may name the ID (stored/upkeep/orphans.h). Later writes overtake this one.
     * The quota comes first, so that a grant which it refuses changes no key. */
    call->backend.done = on_grant_fits;
    call->backend.body = bytes_of(&cost, sizeof(cost));
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_ADMIT, false);
}

static void revoke(struct grpc_call *call)
{
    grpc_forward_proposal(call, PROTO_KIND_LEASE_REVOKE);
}

/* ---- questions ---- */

/* raftd told how far it is: whether the leader, if that is us, executes what it committed. */
static void on_raft_status(struct backend_call *backend, int outcome, struct bytes part,
                           uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    const struct proto_raft_status *raft = backend_status(call->gw->backend);

    if (call->base.ended)
        return;
    if (outcome == OUT_OK && raft->leader_id == raft->member_id &&
        raft->applied_index < raft->commit_index)
        grpc_fail_outcome(call, OUT_TIMEOUT_WAIT_APPLIED);
    else
        grpc_fail_outcome(call, OUT_TIMEOUT);
}

static void answer_late(struct grpc_call *call)
{
    if (call->base.deadline_ns != 0 && loop_now_ns(call->gw->loop) >= call->base.deadline_ns) {
        grpc_fail_outcome(call, OUT_TIMEOUT);
        return;
    }
    call->backend.done = on_raft_status;
    backend_raft_status(call->gw->backend, &call->backend);
}

static void time_to_live(struct grpc_call *call)
{
    grpc_forward_read(call, PROTO_READ_LEASE_TTL, false); /* the leader makes sure of itself */
}

static void leases(struct grpc_call *call)
{
    grpc_forward_read(call, PROTO_READ_LEASES, false);
}

/* ---- keep-alive ---- */

/* The leases that wait behind a slow question, each once. */
struct backlog {
    struct buf ids;  /* i64 each */
    struct hmap set; /* of the same ids */
    size_t noted;    /* bytes of the stream's queue that are in here */
    size_t reminded; /* bytes of `ids` up to the end of the last reminder */
};

struct keep_alive {
    struct grpc_call *call;
    struct buf waiting; /* i64 ids */
    struct renewal_share asked, reminder;
    struct buf asked_ids, asked_identity;
    struct loop_timer *reminding; /* NULL until leases first wait behind a question */
    struct loop_timer *watchdog;  /* runs while keep-alives are pending */
    uint64_t asked_ms;
    uint64_t asked_login_changes; /* gatewayd's count when the question was asked */
    struct backlog backlog;
    struct auth_stamp *stamp; /* who the client was at the last lookup; may be NULL */
    struct token_holder holder;
    struct loop_timer *revoked; /* NULL until the token is revoked */
    size_t suspect_count;       /* leases at the front of the queue, of which one was denied */
    int end_outcome;            /* of a message that ends the stream once the queue is empty */
    bool half_closed;
    bool is_refused; /* and the watchdog will say so */
};

static void backlog_reset(struct backlog *b)
{
    buf_fini(&b->ids);
    hmap_fini(&b->set);
    *b = (struct backlog){0};
}

static void backlog_note(struct backlog *b, struct bytes queue)
{
    struct wire_reader r = wire_reader(queue);

    for (r.pos += b->noted; r.pos < r.end;) {
        int64_t id = wire_get_i64(&r);

        if (hmap_put(&b->set, (uint64_t)id, b) == NULL)
            wire_put_i64(&b->ids, id);
    }
    b->noted = queue.len;
}

static void free_keep_alive(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    renewals_cancel(&state->asked);
    renewals_cancel(&state->reminder);
    loop_timer_free(state->reminding);
    loop_timer_free(state->watchdog);
    auth_stamp_unref(state->stamp);
    token_gate_release(&state->holder);
    loop_timer_free(state->revoked);
    backlog_reset(&state->backlog);
    buf_fini(&state->waiting);
    buf_fini(&state->asked_ids);
    buf_fini(&state->asked_identity);
    free(state);
}

/* Clients made for etcd before 3.5.28 do not expect a stream to end when its token expires. It
 * keeps its user, and stored still checks that user's permissions for each renewal. */
static bool outlives_token(const struct keep_alive *state, int outcome)
{
    return outcome == OUT_INVALID_AUTH_TOKEN && state->stamp != NULL &&
           !state->holder.may_be_revoked;
}

static struct bytes identity_of(const struct keep_alive *state)
{
    return state->stamp != NULL ? bytes_of(state->stamp->data, state->stamp->len) : BYTES_EMPTY;
}

static void on_reminded(struct renewal_share *share, int outcome, struct bytes answers)
{
}

static void remind(void *user)
{
    struct keep_alive *state = user;
    struct backlog *b = &state->backlog;
    const size_t len_max = RENEWALS_MAX * sizeof(int64_t);
    size_t at;

    if (state->call->base.ended || state->asked.question == NULL || state->waiting.len == 0) {
        loop_timer_stop(state->reminding);
        return;
    }
    if (state->stamp != NULL && state->holder.may_be_revoked &&
        (state->holder.is_revocable || state->call->auth_outcome == OUT_INVALID_AUTH_TOKEN))
        return;
    backlog_note(b, buf_bytes(&state->waiting));
    /* stored renews the leases of a pending reminder by itself, and keeps even a canceled one. */
    if (state->reminder.question != NULL && b->reminded == b->ids.len && b->ids.len <= len_max)
        return;
    at = b->reminded < b->ids.len && b->reminded % len_max == 0 ? b->reminded : 0;
    b->reminded = MIN(at + len_max, b->ids.len);
    renewals_cancel(&state->reminder);
    renewals_ask(state->call->gw->renewals, &state->reminder, identity_of(state),
                 bytes_of(b->ids.data + at, b->reminded - at));
}

static void start_reminding(struct keep_alive *state)
{
    if (state->asked.question == NULL || state->waiting.len == 0)
        return;
    if (state->reminding == NULL)
        state->reminding = loop_timer_new(state->call->gw->loop, "lease reminder", remind, state);
    if (!loop_timer_active(state->reminding))
        loop_timer_start(state->reminding, REMINDER_MS, REMINDER_MS);
}

/* A member that catches up may lack the user or the permission, so its client is told to try again. */
static void fail_keep_alive(struct grpc_call *call, int outcome)
{
    bool is_unsure = backend_service(call->gw->backend) == MEMBER_SERVES_KEEP_ALIVES;

    grpc_fail_outcome(call, is_unsure ? OUT_TIMEOUT : outcome);
}

/* A member that is about to be replaced by etcd refuses at once. Patroni would repeat its request, and
 * demotes if no member listens by then; it is patient only within one request. So a client of HTTP/1,
 * which has a timeout of its own, waits as it would for a leader. Under repair, the other members
 * serve, so the client must get to them before its lease expires. */
static bool delays_refusal(const struct grpc_call *call)
{
    const struct http_req *http = call->base.request->http;

    return !call->base.requires_leader && http_req_version(http) != HTTP_VERSION_2 &&
           !member_is_under_repair(backend_status(call->gw->backend)->member_state) &&
           loop_now_ms(call->gw->loop) - http_req_start_ms(http) < LEADER_WAIT_MS;
}

/* Takes the result of the last lookup. Returns false if no lease can be renewed with it. */
static bool take_identity(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    if (call->auth_outcome == OUT_OK && state->stamp != call->stamp) {
        auth_stamp_unref(state->stamp);
        state->stamp = call->stamp != NULL ? auth_stamp_ref(call->stamp) : NULL;
    }
    return call->auth_outcome == OUT_OK || outlives_token(state, call->auth_outcome);
}

/* A client keeps its stream for as long as that stays open, while its lease runs out at a leader
 * that this member cannot reach. So the stream ends once an election would have been over, and the
 * client opens another, at its next endpoint. A balancer may bring it back, so it does not wait for
 * a daemon that is known to hang. */
static void check_pending(void *user)
{
    struct keep_alive *state = user;
    struct gatewayd *gw = state->call->gw;
    uint64_t waited_ms = loop_now_ms(gw->loop) - state->asked_ms;
    uint64_t election_ms = backend_election_ms(gw->backend);
    struct server_request *r = state->call->base.request;

    if (state->is_refused && !state->call->base.ended) {
        if (!delays_refusal(state->call))
            fail_keep_alive(state->call, OUT_NO_LEADER);
        return;
    }
    /* A client that has half-closed its stream wants this one response, and decides by itself. */
    if (state->call->base.ended || state->half_closed || state->call->auth_half_closed ||
        (state->asked.question == NULL && !state->call->auth_waiting)) {
        loop_timer_stop(state->watchdog);
    } else if ((availability_daemon_hangs(gw->availability) &&
                steering_can_move(gw->steering, r)) ||
               (waited_ms >= election_ms / 2 && !availability_reaches_leader(gw->availability) &&
                waited_ms >= election_ms * 3 / 2)) {
        steering_on_stuck_keep_alive(gw->steering, r);
        grpc_fail_outcome(state->call, OUT_TIMEOUT);
    }
}

/* A keep-alive is pending from the moment at which it waits for stored to check its token. */
static void start_watchdog(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    if (state->asked.question == NULL)
        state->asked_ms = loop_now_ms(call->gw->loop);
    if (!loop_timer_active(state->watchdog))
        loop_timer_start(state->watchdog, REMINDER_MS, REMINDER_MS);
}

static void ask(struct grpc_call *call)
{
    struct keep_alive *state = call->state;
    size_t count_max = state->suspect_count > 0 ? (state->suspect_count + 1) / 2 : RENEWALS_MAX;
    size_t len = MIN(state->waiting.len, count_max * sizeof(int64_t));

    if (call->base.ended || state->is_refused || state->asked.question != NULL ||
        backend_call_active(&call->backend) || server_call_queued(&call->base) > QUEUED_BYTES_MAX)
        return;
    if (state->waiting.len == 0) {
        if (state->end_outcome != OUT_OK)
            grpc_fail_outcome(call, state->end_outcome);
        else if (state->half_closed)
            server_call_end(&call->base, GRPC_OK, "");
        return;
    }
    if (!take_identity(call)) {
        fail_keep_alive(call, call->auth_outcome);
        return;
    }
    start_watchdog(call);
    buf_clear(&state->asked_ids);
    buf_append(&state->asked_ids, state->waiting.data, len);
    buf_clear(&state->asked_identity);
    buf_append_bytes(&state->asked_identity, identity_of(state));
    state->asked_login_changes = call->gw->login_changes;
    buf_consume(&state->waiting, len);
    backlog_reset(&state->backlog);
    renewals_ask(call->gw->renewals, &state->asked, identity_of(state),
                 buf_bytes(&state->asked_ids));
    start_reminding(state);
}

/* Users or roles may have changed while keep-alives were queued, which outdates the stamp. */
static void ask_for_queued(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    if (call->base.ended || state->waiting.len == 0 || state->asked.question != NULL) {
        ask(call);
        return;
    }
    start_watchdog(call);
    grpc_auth_refresh(call);
}

/* Returns the leases of a refused question to the front of the queue. */
static void requeue_asked(struct keep_alive *state)
{
    buf_append_bytes(&state->asked_ids, buf_bytes(&state->waiting));
    buf_fini(&state->waiting);
    state->waiting = state->asked_ids;
    state->asked_ids = BUF_INIT;
    backlog_reset(&state->backlog);
}

/* A JWT stays suspect after a successful lookup, so only news since the question counts against it. */
static bool must_check_token_again(const struct keep_alive *state)
{
    return state->asked_identity.len > 0 && state->holder.may_be_revoked &&
           (state->holder.is_revocable ||
            state->asked_login_changes != state->call->gw->login_changes);
}

static void on_renewed(struct renewal_share *share, int outcome, struct bytes answers)
{
    struct keep_alive *state = CONTAINER_OF(share, struct keep_alive, asked);
    struct wire_reader r = wire_reader(answers);
    struct grpc_call *call = state->call;
    size_t count = state->asked_ids.len / sizeof(int64_t);

    if (state->reminding != NULL)
        loop_timer_stop(state->reminding);
    if (call->base.ended)
        return;
    if (outcome == OUT_TIMEOUT) {
        steering_on_stuck_keep_alive(call->gw->steering, call->base.request);
        answer_late(call);
        return;
    }
    if (outcome == OUT_NO_LEADER && delays_refusal(call)) {
        state->is_refused = true;
        start_watchdog(call);
        return;
    }
    if (outcome == OUT_OK && must_check_token_again(state)) {
        r = wire_reader(BYTES_EMPTY);
        requeue_asked(state);
    } else if (grpc_auth_is_stale(call, outcome, buf_bytes(&state->asked_identity))) {
        requeue_asked(state);
    } else if (count > 1 && (auth_outcome_is_denial(outcome) || outcome == OUT_AUTH_OLD_REVISION)) {
        state->suspect_count = count;
        requeue_asked(state);
    } else if (outcome != OUT_OK) {
        fail_keep_alive(call, outcome);
        return;
    } else {
        state->suspect_count -= MIN(count, state->suspect_count);
    }
    while (r.pos < r.end)
        server_call_send(&call->base, wire_get_bytes(&r));
    ask_for_queued(call);
}

static void end_revoked(void *user)
{
    struct keep_alive *state = user;

    if (!state->call->base.ended)
        grpc_fail_outcome(state->call, OUT_INVALID_AUTH_TOKEN);
}

/* A proxy must learn of a logout at once. By its next keep-alive, the members may have restarted,
 * and would then accept its ticket. */
static void on_suspect(struct token_holder *holder, bool is_named)
{
    struct keep_alive *state = CONTAINER_OF(holder, struct keep_alive, holder);

    if (!is_named || !holder->is_revocable || state->revoked != NULL)
        return;
    state->revoked = loop_timer_new(state->call->gw->loop, "revoked token", end_revoked, state);
    loop_timer_start(state->revoked, 0, 0);
}

static void keep_alive_begin(struct grpc_call *call)
{
    struct keep_alive *state = xcalloc(1, sizeof(*state));

    call->state = state;
    call->free_state = free_keep_alive;
    state->call = call;
    state->asked.done = on_renewed;
    state->asked.has_simple_token = token_is_revocable(call->base.token);
    state->reminder.done = on_reminded;
    if (server_request_is_from_proxy(call->base.request))
        state->holder.on_suspect = on_suspect;
    state->watchdog = loop_timer_new(call->gw->loop, "pending keep-alive", check_pending, state);
}

/* Call this only right after a lookup. A failure counts when the next question is due. */
static void note_lookup(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    take_identity(call);
    if (call->auth_outcome == OUT_OK && identity_of(state).len > 0)
        token_gate_hold(call->gw->token_gate, &state->holder, call->base.token, identity_of(state));
}

static void on_refreshed(struct grpc_call *call)
{
    note_lookup(call);
    ask(call);
}

static void keep_alive_message(struct grpc_call *call, struct bytes message)
{
    struct keep_alive *state = call->state;
    int64_t number[3];

    if (state->end_outcome != OUT_OK) {
        ask(call); /* The queue may have waited for this message's lookup. */
        return;
    }
    note_lookup(call);
    if (decode_numbers(message, number) != 0) {
        state->end_outcome = OUT_MALFORMED;
        ask(call);
        return;
    }
    if (state->waiting.len >= RENEWALS_WAITING_MAX * sizeof(int64_t)) {
        server_call_report(&call->base, LIMIT_KEEP_ALIVE_QUEUE, RENEWALS_WAITING_MAX);
        grpc_fail_outcome(call, OUT_TOO_MANY_REQUESTS);
        return;
    }
    wire_put_i64(&state->waiting, number[PB_LEASE_KEEP_ALIVE_REQUEST__ID]);
    start_reminding(state);
    ask(call);
}

static void keep_alive_half_closed(struct grpc_call *call)
{
    struct keep_alive *state = call->state;

    state->half_closed = true;
    ask(call);
}

const struct v3_handler v3_lease_grant = {.run = grant};
const struct v3_handler v3_lease_revoke = {.run = revoke};
const struct v3_handler v3_lease_keep_alive = {.run = keep_alive_begin,
                                               .on_message = keep_alive_message,
                                               .on_message_waits = start_watchdog,
                                               .on_half_closed = keep_alive_half_closed,
                                               .on_refreshed = on_refreshed,
                                               .on_drained = ask_for_queued,
                                               .partial_service = MEMBER_SERVES_KEEP_ALIVES};
const struct v3_handler v3_lease_ttl = {.run = time_to_live, .on_late = answer_late};
const struct v3_handler v3_lease_list = {.run = leases};
