/*
 * Keep-alives and remaining TTLs, which only the primary lessor can respond to. A call is about one
 * lease or many, and stays fresh while there is no primary. Then it goes one of two ways:
 *
 *     fresh --another member leads--> forwarded --> answered --> done
 *       '--the primary is here--> waiting, if it needs a read index or an entry --> done
 *
 * A keep-alive renews its lease on arrival and again in every tick while it waits. The response
 * needs proof that the renewal holds under any successor (lease_proof.c), but no disk. A remaining
 * TTL, and the statement that a lease is gone, are linearizable reads. With authentication, a keep-alive
 * also waits for a new read index, and for those entries before it that may have revoked its caller.
 *
 * The response to a revocation is a call too. It asks for the TTL of lease 0, which never exists.
 * Once the primary has said so, it has applied the revocation, and no predecessor renews any more.
 *
 * A call of several clients' keep-alives has parts, which must not wait for each other. It gets its
 * response as soon as one part is complete. The other parts are deferred: the caller asks again.
 */
#include "stored/lease/lease_service_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/lease_origin.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/lease_forward.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_store.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/links/gateways.h"

enum {
    CALLS_MAX = 65536,                /* waiting at once; above it OUT_TOO_MANY_REQUESTS */
    CALL_LEASES_MAX = 8192,           /* of one call */
    FORWARD_LEASES_MAX = 4096,        /* in one message to the leader, unless one call has more */
    FORWARD_CALLER_BYTES = 256 << 10, /* likewise */
    FORWARD_AGAIN_MS = 1000,
    RENEW_AGAIN_MS = 250,           /* a quarter of the shortest TTL */
    REQUEST_TIMEOUT_BASE_MS = 5000, /* etcd: 5 s + 2 x election timeout */
    /* A call times out this much earlier than in gatewayd, whose error is less exact. */
    TIMEOUT_LEAD_MS = 200,
    RESULT_BYTES = 2 * sizeof(int64_t), /* of one item in the leader's response */
};

enum op {
    OP_KEEP_ALIVE = 1,
    OP_TTL = 2,
    /* Only in messages: a keep-alive that begins a further part. */
    OP_NEXT_PART = 3,
};

enum {
    TTL_DEFERRED = -2,
    TTL_REFUSED = -3, /* `granted` is the outcome */
};

struct item {
    int64_t id;
    /* The result. A missing lease has ttl -1 for OP_TTL and 0 for OP_KEEP_ALIVE. */
    int64_t ttl, granted;
    struct bytes stamp; /* of a keep-alive's caller, within the call's `stamps` */
    uint8_t op;
    bool begins_part; /* never set for the first item */
};

/* A struct lease_revocation that waits. */
struct revocation {
    int outcome;
    struct buf response, end;
};

struct lease_call {
    struct list node;
    /* The caller is a gatewayd of this member, */
    struct stored_gateway *gw;
    uint64_t gateway_generation, read_id;
    /* or, if gw is NULL, another member. */
    uint64_t member_id, forward_id;
    uint64_t arrived_ms, round; /* the first round that was requested after the arrival */
    int64_t revision;           /* when the call arrived */
    size_t position;            /* of its first item in the message to the leader */
    uint64_t wait_index;        /* the leader's applied index when it responded */
    uint64_t auth_index;        /* A keep-alive's caller is certain once this is applied. */
    uint64_t answered_ms;
    bool with_keys, with_origin, has_simple_token;
    struct buf stamps;             /* A call of a gatewayd has one. */
    struct revocation *revocation; /* NULL for other calls */
    size_t count;
    struct item items[];
};

/* Calls that travel to the leader together. Every attempt has the same id and body, so the response
 * to any of them counts, also from a former leader. */
struct forward {
    struct list node;
    uint64_t id, due_ms;       /* of the next attempt */
    struct buf items, callers; /* as in lease_forward.h */
    size_t count;              /* items, also those of calls that have timed out */
    struct list calls;
};

/* ---- responses ---- */

static void call_free(struct stored_leases *leases, struct lease_call *call)
{
    list_remove(&call->node);
    leases->call_count--;
    buf_fini(&call->stamps);
    if (call->revocation != NULL) {
        buf_fini(&call->revocation->response);
        buf_fini(&call->revocation->end);
        free(call->revocation);
    }
    free(call);
}

static void send_reply(struct stored_leases *leases, const struct lease_call *call, int outcome)
{
    buf_clear(&leases->message);
    wire_put_u64(&leases->message, kv_applied_index(kv_of(leases)));
    for (size_t i = 0; i < call->count; i++) {
        wire_put_i64(&leases->message, call->items[i].ttl);
        wire_put_i64(&leases->message, call->items[i].granted);
    }
    lease_host_reply(leases, call->member_id, call->forward_id, outcome,
                     outcome == OUT_OK ? buf_bytes(&leases->message) : BYTES_EMPTY);
}

static void put_keep_alive(struct stored_leases *leases, struct buf *out,
                           const struct lease_call *call, const struct item *item)
{
    size_t at = out->len;
    uint32_t len;

    wire_put_u32(out, 0);
    if (item->ttl == TTL_DEFERRED)
        return;
    kv_put_header(out, &leases->role.header, call->revision);
    pb_put_i64(out, PB_LEASE_KEEP_ALIVE_RESPONSE__ID, item->id);
    pb_put_i64(out, PB_LEASE_KEEP_ALIVE_RESPONSE__TTL, item->ttl);
    len = (uint32_t)(out->len - at - sizeof(len));
    memcpy(out->data + at, &len, sizeof(len));
}

static void put_origin(const struct stored_leases *leases, struct buf *out, const struct lease *l)
{
    if (l == NULL)
        return;
    pb_put_i64(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__GRANTED_TTL, l->ttl);
    pb_put_i64(out, LEASE_ORIGIN__SINCE,
               l->granted_at != 0 ? l->granted_at + 1 : leases->loaded_revision);
    pb_put_bool(out, LEASE_ORIGIN__IS_GRANT, l->granted_at != 0);
}

/* Returns the source of the whole response if it is too large for `out`, or NULL. */
static struct kv_range *put_ttl(struct stored_leases *leases, struct buf *out,
                                const struct lease_call *call, const struct item *item)
{
    struct lease *l = lease_table_find_client(table_of(leases), item->id);
    struct kv_range *range;
    struct bytes *keys;
    struct kv_state state;

    kv_get_state(kv_of(leases), &state);
    kv_put_header(out, &leases->role.header, state.revision);
    pb_put_i64(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__ID, item->id);
    pb_put_i64(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__TTL, item->ttl);
    if (call->with_origin)
        put_origin(leases, out, l);
    else
        pb_put_i64(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__GRANTED_TTL, item->granted);
    if (!call->with_keys || l == NULL || item->ttl < 0)
        return NULL;
    range = kv_range_of_lease(kv_of(leases), l, buf_bytes(out));
    if (range != NULL)
        return range;
    keys = lease_keys_sorted(&l->keys);
    for (size_t i = 0; i < l->keys.count; i++)
        if (!kv_ending_has_detached(kv_of(leases), keys[i]))
            pb_put_message(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__KEYS, keys[i]);
    free(keys);
    return NULL;
}

/* The lease's keys and the permissions may change while a call waits, so it is checked against the
 * state that the response shows. */
static int admit_ttl(struct stored_leases *leases, const struct lease_call *call)
{
    buf_clear(&leases->message);
    pb_put_i64(&leases->message, PB_LEASE_TIME_TO_LIVE_REQUEST__ID, call->items[0].id);
    pb_put_bool(&leases->message, PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS, call->with_keys);
    return kv_auth_admit_read(kv_of(leases), PROTO_READ_LEASE_TTL, buf_bytes(&call->stamps),
                              buf_bytes(&leases->message));
}

/* The entry is applied, so an error must not claim that it had no effect. */
static void send_revocation(struct stored_leases *leases, const struct lease_call *call,
                            int outcome)
{
    const struct revocation *r = call->revocation;

    if (outcome != OUT_OK) {
        lease_host_respond(leases, call->gw, call->read_id, OUT_TIMEOUT, BYTES_EMPTY);
        return;
    }
    if (r->end.len > 0)
        lease_host_report_end(leases, call->gw, buf_bytes(&r->end));
    lease_host_respond(leases, call->gw, call->read_id, r->outcome, buf_bytes(&r->response));
}

static void send_result(struct stored_leases *leases, const struct lease_call *call, int outcome)
{
    struct kv_range *keys = NULL;

    if (call->gw->generation != call->gateway_generation)
        return; /* The gatewayd died, and its successor uses the same ids. */
    if (call->revocation != NULL) {
        send_revocation(leases, call, outcome);
        return;
    }
    if (outcome == OUT_OK && call->items[0].op == OP_TTL)
        outcome = admit_ttl(leases, call);
    for (const struct item *item = call->items; item < call->items + call->count; item++)
        if (outcome == OUT_OK && item->ttl == TTL_REFUSED)
            outcome =
                item->granted > 0 && item->granted < OUT_COUNT ? (int)item->granted : OUT_INTERNAL;
    buf_clear(&leases->message);
    for (size_t i = 0; i < call->count && outcome == OUT_OK; i++) {
        if (call->items[i].op == OP_KEEP_ALIVE)
            put_keep_alive(leases, &leases->message, call, &call->items[i]);
        else
            keys = put_ttl(leases, &leases->message, call, &call->items[i]);
    }
    if (keys != NULL) {
        assert(call->count == 1);
        leases->args.respond(leases->args.user, call->gw, call->read_id, keys);
        return;
    }
    lease_host_respond(leases, call->gw, call->read_id, outcome,
                       outcome == OUT_OK ? buf_bytes(&leases->message) : BYTES_EMPTY);
}

static void finish(struct stored_leases *leases, struct lease_call *call, int outcome)
{
    if (call->gw != NULL)
        send_result(leases, call, outcome);
    else
        send_reply(leases, call, outcome);
    call_free(leases, call);
}

/* ---- the primary responds ---- */

static bool renew(struct stored_leases *leases, struct lease *l)
{
    enum lease_renewal renewal = lease_keeper_renew(&leases->keeper, l);

    if (renewal == LEASE_MUST_CLEAR) {
        wire_put_i64(&leases->deadlines, l->id);
        wire_put_u64(&leases->deadlines, 0);
    }
    return renewal == LEASE_RENEWED;
}

/* Returns whether the result may be sent. */
static bool serve_item(struct stored_leases *leases, const struct lease_call *call,
                       struct item *item)
{
    struct lease *l = lease_table_find_client(table_of(leases), item->id);
    bool is_renewed;

    item->ttl = item->granted = l != NULL ? l->ttl : 0;
    if (item->op == OP_KEEP_ALIVE) {
        uint64_t logout_index;
        int outcome = kv_auth_check_renewal(kv_of(leases), item->stamp, item->id, &logout_index);

        /* The caller may be valid, and its lease must last until its member has found that out. */
        if (outcome == OUT_AUTH_OLD_REVISION && l != NULL)
            renew(leases, l);
        if (outcome != OUT_OK) { /* The permission may be in an entry that is not applied. */
            item->ttl = TTL_REFUSED;
            item->granted = outcome;
            return lease_proof_is_current(leases, call->round);
        }
        item->granted = (int64_t)~MAX(logout_index, leases->loaded_index);
    }
    /* etcd's clock is finer, so its clients see less than the TTL even right after a renewal. */
    if (item->op == OP_TTL)
        item->ttl =
            l != NULL ? MIN(lease_keeper_remaining(&leases->keeper, l), MAX(l->ttl - 1, 0)) : -1;
    /* A revocation of this member is applied here, and any successor applies it before it renews. */
    if (l == NULL)
        return (call->revocation != NULL || lease_proof_is_current(leases, call->round)) &&
               leases->now_ms > leases->predecessor_until_ms;
    if (item->op == OP_TTL)
        return lease_proof_is_current(leases, call->round);
    is_renewed = renew(leases, l);
    /* An entry that is not applied may have revoked the caller's access. */
    if ((kv_auth_store(kv_of(leases))->enabled || leases->role.enables_auth) &&
        !lease_proof_has_current_auth(leases, call->round))
        return false;
    return lease_proof_covers(leases, call->round, call->arrived_ms, l) && is_renewed;
}

/* Serves the part that begins at *pos, and moves *pos past it. Returns whether it is complete. */
static bool serve_part(struct stored_leases *leases, struct lease_call *call, size_t *pos)
{
    size_t first = *pos;
    bool complete = true;

    do
        complete &= serve_item(leases, call, &call->items[*pos]);
    while (++*pos < call->count && !call->items[*pos].begins_part);
    for (size_t i = first; i < *pos && !complete; i++)
        call->items[i].ttl = TTL_DEFERRED;
    return complete;
}

static void serve_call(struct stored_leases *leases, struct lease_call *call)
{
    bool any_complete = false;

    for (size_t pos = 0; pos < call->count;)
        any_complete |= serve_part(leases, call, &pos);
    if (leases->deadlines.len >= LEASE_STATE_MAX * 2 * sizeof(int64_t))
        lease_propose_clock(leases);
    if (!any_complete) {
        list_push_back(&leases->waiting, &call->node);
        return;
    }
    for (size_t i = 0; i < call->count; i++)
        leases->renewed_total += call->items[i].op == OP_KEEP_ALIVE && call->items[i].ttl > 0;
    finish(leases, call, OUT_OK);
}

void lease_calls_keep(struct stored_leases *leases)
{
    struct list calls, *node;

    list_init(&calls);
    if (leases->review || leases->seen_changes != table_of(leases)->change_count)
        list_move_all(&calls, &leases->waiting);
    leases->review = false;
    leases->seen_changes = table_of(leases)->change_count;
    list_move_all(&calls, &leases->fresh);
    while ((node = list_pop_front(&calls)) != NULL)
        serve_call(leases, LIST_ENTRY(node, struct lease_call, node));
}

/* ---- to the leader and back ---- */

static void forward_free(struct forward *f)
{
    assert(list_empty(&f->calls));
    list_remove(&f->node);
    buf_fini(&f->items);
    buf_fini(&f->callers);
    free(f);
}

static void forward_recall(struct stored_leases *leases, struct forward *f)
{
    list_move_all(&leases->fresh, &f->calls);
    forward_free(f);
}

/* Keep-alives travel apart from remaining TTLs, which may have to wait for the leader's disk. */
static void pack_calls(struct stored_leases *leases, struct list *calls, enum op op)
{
    struct forward *f = NULL;

    LIST_FOREACH_SAFE(it, tmp, calls) {
        struct lease_call *call = LIST_ENTRY(it, struct lease_call, node);

        if (call->items[0].op != op)
            continue;
        if (f == NULL || f->count + call->count > FORWARD_LEASES_MAX ||
            f->callers.len > FORWARD_CALLER_BYTES) {
            f = xcalloc(1, sizeof(*f));
            f->id = ++leases->last_forward_id;
            list_init(&f->calls);
            list_push_back(&leases->forwards, &f->node);
        }
        for (size_t i = 0; i < call->count; i++) {
            bool begins_part =
                op == OP_KEEP_ALIVE && (i == 0 ? f->count > 0 : call->items[i].begins_part);

            wire_put_u8(&f->items, begins_part ? OP_NEXT_PART : call->items[i].op);
            wire_put_i64(&f->items, call->items[i].id);
        }
        if (op == OP_KEEP_ALIVE) {
            wire_put_u32(&f->callers, (uint32_t)call->count);
            wire_put_bytes(&f->callers, buf_bytes(&call->stamps));
        }
        call->position = f->count;
        f->count += call->count;
        list_remove(&call->node);
        list_push_back(&f->calls, &call->node);
    }
}

static void send_forward(struct stored_leases *leases, const struct forward *f)
{
    if (f->callers.len == 0) {
        lease_host_forward(leases, f->id, buf_bytes(&f->items));
        return;
    }
    buf_clear(&leases->message);
    wire_put_u8(&leases->message, PROTO_FORWARD_RENEWALS);
    wire_put_bytes(&leases->message, buf_bytes(&f->items));
    buf_append_bytes(&leases->message, buf_bytes(&f->callers));
    lease_host_forward(leases, f->id, buf_bytes(&leases->message));
}

void lease_calls_forward(struct stored_leases *leases)
{
    /* A call of another member is not forwarded again; that member asks the new leader. */
    LIST_FOREACH_SAFE(it, tmp, &leases->fresh) {
        struct lease_call *call = LIST_ENTRY(it, struct lease_call, node);

        if (call->gw == NULL)
            finish(leases, call, OUT_NOT_LEADER);
    }
    pack_calls(leases, &leases->fresh, OP_KEEP_ALIVE);
    pack_calls(leases, &leases->fresh, OP_TTL);
    /* New messages are at the end, and the others need a look only once per tick. */
    for (struct list *it = leases->forwards.prev; it != &leases->forwards; it = it->prev) {
        struct forward *f = LIST_ENTRY(it, struct forward, node);

        if (f->due_ms != 0 && !leases->review)
            break;
        if (f->due_ms > leases->now_ms)
            continue;
        f->due_ms = leases->now_ms + FORWARD_AGAIN_MS;
        send_forward(leases, f);
    }
    leases->review = false;
}

/* What this member must have applied before gatewayd can validate the caller of a keep-alive. */
static uint64_t auth_index_of(const struct lease_call *call)
{
    const struct item *item = &call->items[0];

    if (item->ttl == TTL_REFUSED)
        return item->granted == OUT_AUTH_OLD_REVISION ? call->wait_index : 0;
    if (!call->has_simple_token)
        return 0;
    /* The leader has named no logout if it has deferred a refusal. */
    return item->granted < 0 ? ~(uint64_t)item->granted : call->wait_index;
}

static int take_results(struct stored_leases *leases, struct forward *f, struct bytes body)
{
    struct wire_reader head = wire_reader(body);
    uint64_t index = wire_get_u64(&head);
    struct bytes results = wire_rest(&head);

    if (head.bad || results.len != f->count * RESULT_BYTES)
        return -EBADMSG;
    LIST_FOREACH_SAFE(it, tmp, &f->calls) {
        struct lease_call *call = LIST_ENTRY(it, struct lease_call, node);
        bool any_complete = false;
        struct wire_reader r = wire_reader(
            bytes_of(results.data + call->position * RESULT_BYTES, call->count * RESULT_BYTES));

        call->wait_index = index;
        for (size_t i = 0; i < call->count; i++) {
            call->items[i].ttl = wire_get_i64(&r);
            call->items[i].granted = wire_get_i64(&r);
            any_complete |= call->items[i].ttl != TTL_DEFERRED;
        }
        if (any_complete) {
            if (call->auth_index == 0) /* A member that stays behind would reach no later one. */
                call->auth_index = auth_index_of(call);
            call->answered_ms = lease_host_now_ms(leases);
            list_remove(&call->node);
            list_push_back(&leases->answered, &call->node);
        }
    }
    /* Deferred calls stay apart from fresh ones, or they would travel with every message. */
    pack_calls(leases, &f->calls, OP_KEEP_ALIVE);
    forward_recall(leases, f);
    lease_host_request_turn(leases);
    return 0;
}

int stored_leases_forward_result(struct stored_leases *leases, uint64_t id, struct bytes body)
{
    struct proto_forward_result m;

    if (proto_forward_result_decode(body, &m) != 0)
        return -EBADMSG;
    LIST_FOREACH(it, &leases->forwards) {
        struct forward *f = LIST_ENTRY(it, struct forward, node);

        if (f->id != id)
            continue;
        if (m.outcome == OUT_OK)
            return take_results(leases, f, m.body);
        f->due_ms = MIN(f->due_ms, lease_host_now_ms(leases) + LEASE_HOLD_MS);
        return 0;
    }
    return 0; /* Another attempt had a response, or the calls have timed out. */
}

/* The leader responds to a keep-alive from what it has applied. If this member is ahead of that, it
 * may already have shown a client that the lease's keys are gone. */
static void drop_revoked(struct stored_leases *leases, struct lease_call *call)
{
    for (size_t i = 0; i < call->count; i++)
        if (call->items[i].ttl > 0 &&
            lease_table_find_client(table_of(leases), call->items[i].id) == NULL)
            call->items[i].ttl = 0;
}

/* The remaining time comes from the leader and the keys of a lease come from this member, so a
 * TTL call waits until this member has applied as much as the leader had. A keep-alive waits only for
 * the entries that may have revoked its caller, and is repeated meanwhile so that its leases last. */
void lease_calls_answered(struct stored_leases *leases)
{
    LIST_FOREACH_SAFE(it, tmp, &leases->answered) {
        struct lease_call *call = LIST_ENTRY(it, struct lease_call, node);
        bool is_keep_alive = call->items[0].op == OP_KEEP_ALIVE;
        bool knows_caller = call->auth_index <= kv_applied_index(kv_of(leases));
        bool caught_up = call->wait_index <= kv_applied_index(kv_of(leases));

        if (is_keep_alive && caught_up)
            drop_revoked(leases, call);
        if (is_keep_alive ? knows_caller : caught_up || call->revocation != NULL) {
            finish(leases, call, OUT_OK);
        } else if (is_keep_alive && leases->now_ms >= call->answered_ms + RENEW_AGAIN_MS) {
            list_remove(&call->node);
            list_push_back(&leases->fresh, &call->node);
            lease_host_request_turn(leases);
        }
    }
}

/* ---- calls ---- */

static struct lease_call *call_new(struct stored_leases *leases, size_t count)
{
    struct lease_call *call = xcalloc(1, sizeof(*call) + count * sizeof(call->items[0]));
    struct kv_state state;

    kv_get_state(kv_of(leases), &state);
    call->revision = state.revision;
    call->count = count;
    call->arrived_ms = lease_host_now_ms(leases);
    call->round = lease_proof_next_round(leases);
    list_push_back(&leases->fresh, &call->node);
    leases->call_count++;
    lease_host_request_turn(leases);
    return call;
}

/* Returns whether they are well-formed, and cover all items. */
static bool take_callers(struct lease_call *call, struct bytes callers)
{
    struct wire_reader r;
    size_t pos = 0;

    buf_append_bytes(&call->stamps, callers);
    r = wire_reader(buf_bytes(&call->stamps));
    while (r.pos < r.end) {
        uint32_t count = wire_get_u32(&r);
        struct bytes stamp = wire_get_bytes(&r);

        if (r.bad || count > call->count - pos)
            return false;
        while (count-- > 0)
            call->items[pos++].stamp = stamp;
    }
    return pos == call->count;
}

int stored_leases_forwarded(struct stored_leases *leases, uint64_t id, struct bytes body)
{
    enum { ITEM_BYTES = 1 + 8 };
    struct proto_forwarded m;
    struct lease_call *call;
    struct bytes items, callers;
    struct wire_reader r;

    if (proto_forwarded_decode(body, &m) != 0)
        return -EBADMSG;
    items = proto_forward_items(m.body, &callers);
    if (items.len == 0 || items.len % ITEM_BYTES != 0 || items.len / ITEM_BYTES > CALL_LEASES_MAX)
        return -EBADMSG;
    call = call_new(leases, items.len / ITEM_BYTES);
    call->member_id = m.member_id;
    call->forward_id = id;
    if (callers.len > 0 && !take_callers(call, callers)) {
        call_free(leases, call);
        return -EBADMSG;
    }
    r = wire_reader(items);
    for (size_t i = 0; i < call->count; i++) {
        uint8_t op = wire_get_u8(&r);

        call->items[i].begins_part = op == OP_NEXT_PART && i > 0;
        call->items[i].op = call->items[i].begins_part ? OP_KEEP_ALIVE : op;
        call->items[i].id = wire_get_i64(&r);
        if (call->items[i].op != (callers.len > 0 ? OP_KEEP_ALIVE : OP_TTL)) {
            call_free(leases, call);
            return -EBADMSG;
        }
    }
    return 0;
}

static int decode_ttl_request(struct bytes body, int64_t *ret_id, bool *ret_keys)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret_id = 0;
    *ret_keys = false;
    while (pb_next(&r, &f)) {
        if (f.number == PB_LEASE_TIME_TO_LIVE_REQUEST__ID && f.type == PB_VARINT)
            *ret_id = (int64_t)f.value;
        else if (f.number == PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS && f.type == PB_VARINT)
            *ret_keys = f.value != 0;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static struct lease_call *call_from_gateway(struct stored_leases *leases, struct stored_gateway *gw,
                                            uint64_t id, struct bytes stamp, size_t count)
{
    struct lease_call *call = call_new(leases, count);

    call->gw = gw;
    call->gateway_generation = gw->generation;
    call->read_id = id;
    buf_append_bytes(&call->stamps, stamp);
    return call;
}

int stored_leases_read(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                       const struct proto_read *m)
{
    struct bytes stamp = m->identity, body = m->body;
    struct wire_reader r = wire_reader(body);
    struct lease_call *call;
    bool with_keys = false, is_shared = m->kind == PROTO_READ_LEASE_KEEP_ALIVE_SHARED;
    int64_t lease = 0;

    if (leases->call_count >= CALLS_MAX) {
        lease_host_too_many_calls(leases, CALLS_MAX);
        return OUT_TOO_MANY_REQUESTS;
    }
    if (m->kind == PROTO_READ_LEASE_TTL) {
        if (decode_ttl_request(body, &lease, &with_keys) != OUT_OK)
            return OUT_MALFORMED;
        call = call_from_gateway(leases, gw, id, stamp, 1);
        call->items[0] = (struct item){.op = OP_TTL, .id = lease};
        call->with_keys = with_keys;
        call->with_origin = pb_find_u64(body, LEASE_ORIGIN__WANTED) != 0;
        return OUT_OK;
    }
    if (body.len == 0 || body.len % sizeof(int64_t) != 0 ||
        body.len / sizeof(int64_t) > CALL_LEASES_MAX)
        return OUT_MALFORMED;
    call = call_from_gateway(leases, gw, id, BYTES_EMPTY, body.len / sizeof(int64_t));
    kv_auth_update_stamp(kv_of(leases), stamp, &call->stamps);
    call->has_simple_token = m->linearizable;
    for (size_t i = 0; i < call->count; i++)
        call->items[i] = (struct item){.op = OP_KEEP_ALIVE,
                                       .id = wire_get_i64(&r),
                                       .stamp = buf_bytes(&call->stamps),
                                       .begins_part = is_shared && i > 0};
    return OUT_OK;
}

void stored_leases_revoked(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                           const struct lease_revocation *revocation)
{
    struct lease_call *call = call_from_gateway(leases, gw, id, BYTES_EMPTY, 1);

    call->items[0] = (struct item){.op = OP_TTL};
    call->revocation = xcalloc(1, sizeof(*call->revocation));
    call->revocation->outcome = revocation->outcome;
    buf_append_bytes(&call->revocation->response, revocation->response);
    buf_append_bytes(&call->revocation->end, revocation->end);
}

/* ---- events from lease_service.c ---- */

static void time_out(struct stored_leases *leases, struct list *calls)
{
    uint64_t timeout_ms = REQUEST_TIMEOUT_BASE_MS + 2 * leases->role.election_ms - TIMEOUT_LEAD_MS;

    LIST_FOREACH_SAFE(it, tmp, calls) {
        struct lease_call *call = LIST_ENTRY(it, struct lease_call, node);

        if (call->arrived_ms + timeout_ms <= leases->now_ms)
            finish(leases, call, leases->role.has_leader ? OUT_TIMEOUT : OUT_NO_LEADER);
    }
}

void lease_calls_time_out(struct stored_leases *leases)
{
    time_out(leases, &leases->fresh);
    time_out(leases, &leases->waiting);
    time_out(leases, &leases->answered);
    LIST_FOREACH_SAFE(it, tmp, &leases->forwards) {
        struct forward *f = LIST_ENTRY(it, struct forward, node);

        time_out(leases, &f->calls);
        if (list_empty(&f->calls))
            forward_free(f);
    }
}

static void recall_forwards(struct stored_leases *leases)
{
    LIST_FOREACH_SAFE(it, tmp, &leases->forwards)
        forward_recall(leases, LIST_ENTRY(it, struct forward, node));
}

void lease_calls_step_down(struct stored_leases *leases)
{
    list_move_all(&leases->fresh, &leases->waiting);
    if (leases->role.leads)
        recall_forwards(leases);
    LIST_FOREACH(it, &leases->forwards)
        LIST_ENTRY(it, struct forward, node)->due_ms = 0;
}

void lease_calls_state_gone(struct stored_leases *leases)
{
    list_move_all(&leases->fresh, &leases->answered);
}

void lease_calls_init(struct stored_leases *leases)
{
    list_init(&leases->fresh);
    list_init(&leases->waiting);
    list_init(&leases->forwards);
    list_init(&leases->answered);
}

void lease_calls_fini(struct stored_leases *leases)
{
    recall_forwards(leases);
    list_move_all(&leases->fresh, &leases->waiting);
    list_move_all(&leases->fresh, &leases->answered);
    LIST_FOREACH_SAFE(it, tmp, &leases->fresh)
        call_free(leases, LIST_ENTRY(it, struct lease_call, node));
    buf_fini(&leases->deadlines);
}
