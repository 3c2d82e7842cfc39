/*
 * See lock_waiter.h. Each step is one call to a member:
 *
 *   [GRANT] -> ENTER -> LOOK <-> (watches the key ahead)
 *                        +-> answered
 *   the client leaves before the answer -> WITHDRAW
 *
 * WITHDRAW needs a valid token, so a waiter keeps that in use while it waits. A JWT expires anyway,
 * and the waiter then looks and watches with its ticket.
 */
#include "proxyd/streams/lock_waiter.h"

#include <inttypes.h>
#include <stdlib.h>

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/lock_queue.h"
#include "lib/etcd/v3election.pb-c.h"
#include "lib/etcd/v3lock.pb-c.h"
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/own_call.h"
#include "proxyd/upstream/peek.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/ticket_holder.h"
#include "proxyd/streams/watch_groups.h"
#include "proxyd/streams/watch_message.h"

enum {
    SESSION_TTL_S = 60, /* etcd concurrency/session.go */
    AGAIN_MS = 50,
    STEP_MS_MAX = 10000, /* of a write that no member takes */
    RENEW_MS = 1000,     /* the shortest TTL of a token; a proxy does not know the members' */
};

enum step { GRANT, ENTER, LOOK, WITHDRAW };

struct lock_waiter {
    struct proxyd *p;
    struct local_call *client; /* NULL: it has left */
    struct list leaving;       /* in p->leaving, from then on */
    struct caller caller;
    struct ticket_holder *ticket;
    bool is_campaign;
    struct buf name, key, value;
    struct buf entered_header;
    int64_t lease;
    int64_t revision;     /* at which the key was created; 0: there is none to withdraw */
    int64_t put_revision; /* at which this call put it */
    enum step step;
    uint64_t step_ms, tried;
    struct own_call *call;
    struct loop_timer *timer; /* sends the step */
    struct watch_feed *feed;
    struct feed_watch *ahead; /* of the key ahead */
    struct loop_timer *renew_timer;
    struct own_call *renewal;
    uint64_t renewal_tried;
};

static void lock_waiter_free(struct lock_waiter *c)
{
    list_remove(&c->leaving);
    own_call_forget(c->call);
    loop_timer_free(c->timer);
    own_call_forget(c->renewal);
    loop_timer_free(c->renew_timer);
    ticket_holder_free(c->ticket);
    caller_fini(&c->caller);
    buf_fini(&c->name);
    buf_fini(&c->key);
    buf_fini(&c->value);
    buf_fini(&c->entered_header);
    free(c);
}

static void begin_step(struct lock_waiter *c, enum step step)
{
    c->step = step;
    c->step_ms = loop_now_ms(c->p->loop);
    c->tried = 0;
    loop_timer_start(c->timer, 0, 0);
}

/* ---- requests ---- */

/* Moves `request` into a branch of the transaction. */
static void put_op(struct buf *txn, uint32_t branch, uint32_t type, struct buf *request)
{
    CLEANUP(buf_fini) struct buf op = BUF_INIT;

    pb_put_message(&op, type, buf_bytes(request));
    pb_put_message(txn, branch, buf_bytes(&op));
    buf_clear(request);
}

/* Asks for the first key of the queue in this order, among those that are older than the own one. */
static void put_range_ahead(const struct lock_waiter *c, struct buf *range,
                            enum kv_sort_order order)
{
    CLEANUP(buf_fini) struct buf bound = BUF_INIT;

    buf_append_bytes(&bound, buf_bytes(&c->name));
    buf_append_u8(&bound, '/');
    pb_put_bytes(range, PB_RANGE_REQUEST__KEY, buf_bytes(&bound));
    bound.data[bound.len - 1]++;
    pb_put_bytes(range, PB_RANGE_REQUEST__RANGE_END, buf_bytes(&bound));
    pb_put_u64(range, PB_RANGE_REQUEST__LIMIT, 1);
    pb_put_bool(range, PB_RANGE_REQUEST__KEYS_ONLY, true); /* A ticket permits no more. */
    pb_put_u64(range, PB_RANGE_REQUEST__SORT_ORDER, order);
    pb_put_u64(range, PB_RANGE_REQUEST__SORT_TARGET, KV_BY_CREATE);
    if (c->revision != 0)
        pb_put_i64(range, PB_RANGE_REQUEST__MAX_CREATE_REVISION, c->revision - 1);
}

static void put_own_key(const struct lock_waiter *c, struct buf *txn, uint32_t branch,
                        bool keeps_value)
{
    CLEANUP(buf_fini) struct buf put = BUF_INIT;

    pb_put_bytes(&put, PB_PUT_REQUEST__KEY, buf_bytes(&c->key));
    pb_put_bytes(&put, PB_PUT_REQUEST__VALUE, buf_bytes(&c->value));
    pb_put_i64(&put, PB_PUT_REQUEST__LEASE, c->lease);
    pb_put_bool(&put, PB_PUT_REQUEST__IGNORE_VALUE, keeps_value);
    put_op(txn, branch, PB_REQUEST_OP__REQUEST_PUT, &put);
}

/* Each transaction succeeds only if the own key is as this waiter knows it. A call that adopts a
 * key puts it again, so that a late withdrawal by an earlier call, made anywhere, fails. */
static void put_txn(const struct lock_waiter *c, struct buf *txn)
{
    CLEANUP(buf_fini) struct buf part = BUF_INIT;
    struct bytes key = buf_bytes(&c->key);
    bool withdraws = c->step == WITHDRAW;

    pb_put_u64(&part, PB_COMPARE__TARGET, withdraws ? KV_TARGET_MOD : KV_TARGET_CREATE);
    pb_put_bytes(&part, PB_COMPARE__KEY, key);
    if (withdraws)
        pb_put_i64(&part, PB_COMPARE__MOD_REVISION, c->put_revision);
    else
        pb_put_i64(&part, PB_COMPARE__CREATE_REVISION, c->revision);
    pb_put_message(txn, PB_TXN_REQUEST__COMPARE, buf_bytes(&part));
    buf_clear(&part);
    if (withdraws) {
        pb_put_bytes(&part, PB_DELETE_RANGE_REQUEST__KEY, key);
        put_op(txn, PB_TXN_REQUEST__SUCCESS, PB_REQUEST_OP__REQUEST_DELETE_RANGE, &part);
        if (c->put_revision != c->revision)
            lock_queue_spare_first(txn, bytes_of(key.data, c->name.len + 1), c->revision);
        return;
    }
    put_range_ahead(c, &part, KV_SORT_DESCEND);
    put_op(txn, PB_TXN_REQUEST__SUCCESS, PB_REQUEST_OP__REQUEST_RANGE, &part);
    if (c->step == LOOK)
        return;
    put_own_key(c, txn, PB_TXN_REQUEST__SUCCESS, false);
    pb_put_bytes(&part, PB_RANGE_REQUEST__KEY, key);
    put_op(txn, PB_TXN_REQUEST__FAILURE, PB_REQUEST_OP__REQUEST_RANGE, &part);
    put_own_key(c, txn, PB_TXN_REQUEST__FAILURE, !c->is_campaign);
    put_range_ahead(c, &part, KV_SORT_ASCEND);
    put_op(txn, PB_TXN_REQUEST__FAILURE, PB_REQUEST_OP__REQUEST_RANGE, &part);
}

/* ---- the key ahead: any news of it leads to another look ---- */

static void look_again(struct lock_waiter *c, uint64_t pause_ms)
{
    feed_watch_cancel(TAKE(c->ahead));
    begin_step(c, LOOK);
    loop_timer_start(c->timer, pause_ms, 0);
}

/* An event after `revision` may never come if the cluster was restored since that read. */
static void on_watching(void *user, const struct watch_response *r)
{
    struct lock_waiter *c = user;

    if (r->header_revision < feed_watch_position(c->ahead)->start - 1)
        look_again(c, AGAIN_MS);
}

static void on_event(void *user, const struct watch_response *r)
{
    look_again(user, 0);
}

static void on_watch_canceled(void *user, const struct watch_response *r)
{
    struct lock_waiter *c = user;

    c->ahead = NULL;
    look_again(c, AGAIN_MS);
}

static void on_watch_failed(void *user, int code, struct bytes text)
{
    on_watch_canceled(user, NULL);
}

static void on_member_lost(void *user)
{
    struct lock_waiter *c = user;

    if (c->ahead != NULL)
        look_again(c, AGAIN_MS);
}

static void watch_ahead(struct lock_waiter *c, struct bytes kv, int64_t revision)
{
    static const struct feed_watch_ops ops = {.created = on_watching,
                                              .response = on_event,
                                              .canceled = on_watch_canceled,
                                              .failed = on_watch_failed};
    CLEANUP(buf_fini) struct buf spec = BUF_INIT;

    if (c->ticket == NULL)
        c->ticket = ticket_holder_new(c->p, &c->caller);
    if (c->feed == NULL)
        c->feed = watch_feed_new(
            &(struct watch_feed_args){.p = c->p,
                                      .caller = &c->caller,
                                      .feed_count = watch_groups_feed_count(c->p->watches),
                                      .is_own = true,
                                      .lost = on_member_lost,
                                      .user = c});
    pb_put_bytes(&spec, PB_WATCH_CREATE_REQUEST__KEY, peek_field(kv, PB_KEY_VALUE__KEY));
    c->ahead = watch_feed_add(c->feed, buf_bytes(&spec),
                              &(struct watch_position){.start = revision + 1}, &ops, c);
}

/* ---- the token ---- */

static void on_renewed(void *user, int code, struct bytes message)
{
    struct lock_waiter *c = user;

    c->renewal = NULL;
    /* A refusal is not final: a member of etcd that has restarted forgets a token that the others know. */
    if (code == GRPC_OK)
        c->renewal_tried = 0;
}

/* Any request is a use of the token, and this one is the cheapest: it needs no other member. */
static void renew_token(void *user)
{
    CLEANUP(buf_fini) struct buf range = BUF_INIT;
    struct lock_waiter *c = user;

    pb_put_bytes(&range, PB_RANGE_REQUEST__KEY, buf_bytes(&c->key));
    pb_put_bool(&range, PB_RANGE_REQUEST__SERIALIZABLE, true);
    pb_put_bool(&range, PB_RANGE_REQUEST__COUNT_ONLY, true);
    own_call_forget(c->renewal);
    c->renewal = own_call_start(c->p,
                                &(struct own_call_args){.path = etcd_method_range.path,
                                                        .message = buf_bytes(&range),
                                                        .caller = &c->caller,
                                                        .repeatable = true,
                                                        .done = on_renewed,
                                                        .user = c},
                                &c->renewal_tried);
    loop_timer_start(c->renew_timer, c->renewal != NULL ? RENEW_MS : AGAIN_MS, 0);
}

/* ---- answers ---- */

static void win(struct lock_waiter *c, struct bytes header)
{
    CLEANUP(buf_fini) struct buf leader = BUF_INIT;
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;

    if (local_call_has_ended(c->client))
        return; /* its deadline came first, so the key is withdrawn */
    if (c->is_campaign) {
        pb_put_bytes(&leader, PB_LEADER_KEY__NAME, buf_bytes(&c->name));
        pb_put_bytes(&leader, PB_LEADER_KEY__KEY, buf_bytes(&c->key));
        pb_put_i64(&leader, PB_LEADER_KEY__REV, c->revision);
        pb_put_i64(&leader, PB_LEADER_KEY__LEASE, c->lease);
        pb_put_message(&answer, PB_CAMPAIGN_RESPONSE__HEADER, buf_bytes(&c->entered_header));
        pb_put_message(&answer, PB_CAMPAIGN_RESPONSE__LEADER, buf_bytes(&leader));
    } else {
        pb_put_message(&answer, PB_LOCK_RESPONSE__HEADER, header);
        pb_put_bytes(&answer, PB_LOCK_RESPONSE__KEY, buf_bytes(&c->key));
    }
    c->revision = 0;
    local_call_send(c->client, buf_bytes(&answer));
}

static void enter(struct lock_waiter *c)
{
    buf_append_bytes(&c->key, buf_bytes(&c->name));
    buf_appendf(&c->key, "/%s%" PRIx64, c->lease < 0 ? "-" : "",
                c->lease < 0 ? -(uint64_t)c->lease : (uint64_t)c->lease);
    begin_step(c, ENTER);
    if (c->caller.token != NULL)
        loop_timer_start(c->renew_timer, RENEW_MS, 0);
}

static void withdraw(struct lock_waiter *c)
{
    if (c->revision != 0 && c->step != WITHDRAW)
        begin_step(c, WITHDRAW);
    else
        lock_waiter_free(c);
}

/* Returns the first key of the RangeResponse at this index of a TxnResponse, or no data. */
static struct bytes kv_of_range(struct bytes answer, size_t index)
{
    struct pb_reader r = pb_reader(answer);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_TXN_RESPONSE__RESPONSES && f.type == PB_LENGTH && index-- == 0)
            return peek_field(peek_field(f.bytes, PB_RESPONSE_OP__RESPONSE_RANGE),
                              PB_RANGE_RESPONSE__KVS);
    return BYTES_EMPTY;
}

static void take_txn(struct lock_waiter *c, struct bytes answer)
{
    struct bytes header = peek_field(answer, PB_TXN_RESPONSE__HEADER);
    struct bytes kv = kv_of_range(answer, 0);
    bool succeeded = pb_find_u64(answer, PB_TXN_RESPONSE__SUCCEEDED) != 0;
    bool is_repeated = c->step == ENTER && !succeeded && kv.len != 0; /* `kv` is its own then */
    bool holds = is_repeated && bytes_eq(peek_field(kv_of_range(answer, 2), PB_KEY_VALUE__KEY),
                                         buf_bytes(&c->key));

    if (c->step == ENTER) {
        buf_append_bytes(&c->entered_header, header);
        c->put_revision = watch_header_revision(header);
        c->revision =
            succeeded ? c->put_revision : (int64_t)pb_find_u64(kv, PB_KEY_VALUE__CREATE_REVISION);
    }
    if (holds && (c->client == NULL || local_call_has_ended(c->client))) {
        c->revision = 0; /* An earlier call has won with this key, so it stays. */
        if (c->client == NULL)
            lock_waiter_free(c);
    } else if (c->client == NULL) {
        withdraw(c);
    } else if (holds || (succeeded && kv.len == 0)) {
        win(c, header);
    } else if (succeeded) {
        http_req_end_on_eof(c->caller.request->http); /* or the turn goes to a client that left */
        watch_ahead(c, kv, watch_header_revision(header));
    } else if (is_repeated) {
        begin_step(c, LOOK);
    } else {
        c->revision = 0;
        local_call_end(
            c->client, GRPC_UNKNOWN,
            bytes_str(c->is_campaign ? "election: not leader" : "mutex: session is expired"));
    }
}

/* A member reports a failed step as UNKNOWN, but checks the token before the first. Clients act on
 * the codes that are kept here. */
static void give_up(struct lock_waiter *c, int code, struct bytes text)
{
    bool is_kept =
        code == GRPC_UNAVAILABLE || code == GRPC_DEADLINE_EXCEEDED || code == GRPC_UNAUTHENTICATED;

    if (c->step == WITHDRAW)
        log_warn("cannot withdraw a lock or election waiter: %.*s; its key stays in the queue "
                 "until lease %" PRIx64 " expires or is revoked",
                 (int)text.len, (const char *)text.data, (uint64_t)c->lease);
    if (c->client == NULL)
        withdraw(c);
    else
        local_call_end(c->client, is_kept ? code : GRPC_UNKNOWN, text);
}

static void try_again(struct lock_waiter *c, struct bytes why)
{
    bool is_wanted = c->client != NULL || c->step == WITHDRAW;

    if (is_wanted && (c->step == LOOK || loop_now_ms(c->p->loop) - c->step_ms < STEP_MS_MAX))
        loop_timer_start(c->timer, AGAIN_MS, 0);
    else
        give_up(c, GRPC_UNAVAILABLE, why);
}

/* A withdrawal names the revision of its key, so a second one finds nothing to delete. */
static bool is_repeatable(const struct lock_waiter *c)
{
    return c->step == LOOK || c->step == WITHDRAW;
}

static void on_answer(void *user, int code, struct bytes message)
{
    struct lock_waiter *c = user;

    c->call = NULL;
    if (code == GRPC_OK && c->step == GRANT) {
        c->lease = (int64_t)pb_find_u64(message, PB_LEASE_GRANT_RESPONSE__ID);
        enter(c);
    } else if (code == GRPC_OK) {
        take_txn(c, message);
    } else if (c->step == WITHDRAW && refusal_is_of_one_member(message)) {
        try_again(c, message); /* No client waits for the error, and the key blocks others. */
    } else if (is_repeatable(c) ? refusal_is_temporary(code, message)
                                : refusal_is_harmless(message)) {
        try_again(c, message);
    } else {
        give_up(c, code, message);
    }
}

/* A client that cancels and asks again must not adopt the key that is about to be deleted. */
static bool key_is_leaving(const struct lock_waiter *c)
{
    LIST_FOREACH(node, &c->p->leaving) {
        const struct lock_waiter *other = LIST_ENTRY(node, struct lock_waiter, leaving);

        if (bytes_eq(buf_bytes(&other->key), buf_bytes(&c->key)))
            return true;
    }
    return false;
}

static void send_step(void *user)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;
    struct lock_waiter *c = user;

    if (c->step == ENTER && key_is_leaving(c)) {
        try_again(c, BYTES_LIT("httpproxy: an earlier call with this lease is being withdrawn"));
        return;
    }
    if (c->step == GRANT)
        pb_put_u64(&request, PB_LEASE_GRANT_REQUEST__TTL, SESSION_TTL_S);
    else
        put_txn(c, &request);
    c->call = own_call_start(
        c->p,
        &(struct own_call_args){
            .path = c->step == GRANT ? etcd_method_lease_grant.path : etcd_method_txn.path,
            .message = buf_bytes(&request),
            .caller = &c->caller,
            .repeatable = is_repeatable(c),
            .done = on_answer,
            .user = c,
        },
        &c->tried);
    if (c->call == NULL)
        try_again(c, bytes_str(members_unavailable_text(c->p->members)));
}

/* ---- the client ---- */

static void on_request(void *state, struct bytes request)
{
    struct lock_waiter *c = state;
    struct pb_reader r = pb_reader(request);
    struct pb_field f;

    static_assert(PB_LOCK_REQUEST__NAME == PB_CAMPAIGN_REQUEST__NAME, "one reader serves both");
    static_assert(PB_LOCK_REQUEST__LEASE == PB_CAMPAIGN_REQUEST__LEASE, "one reader serves both");
    while (pb_next(&r, &f))
        if (f.number == PB_LOCK_REQUEST__LEASE && f.type == PB_VARINT)
            c->lease = (int64_t)f.value;
    buf_append_bytes(&c->name, peek_field(request, PB_LOCK_REQUEST__NAME));
    if (c->is_campaign)
        buf_append_bytes(&c->value, peek_field(request, PB_CAMPAIGN_REQUEST__VALUE));
    if (r.bad)
        local_call_fail(c->client, OUT_MALFORMED);
    else if (c->lease == 0)
        begin_step(c, GRANT);
    else
        enter(c);
}

static void *open_lock(struct proxyd *p, struct local_call *client)
{
    struct lock_waiter *c = xcalloc(1, sizeof(*c));

    c->p = p;
    c->client = client;
    c->caller = caller_copy(local_call_caller(client));
    c->caller.request = local_call_caller(client)->request;
    c->timer = loop_timer_new(p->loop, "waiter", send_step, c);
    c->renew_timer = loop_timer_new(p->loop, "waiter's token", renew_token, c);
    list_init(&c->leaving);
    return c;
}

static void *open_campaign(struct proxyd *p, struct local_call *client)
{
    struct lock_waiter *c = open_lock(p, client);

    c->is_campaign = true;
    return c;
}

static void on_close(void *state)
{
    struct lock_waiter *c = state;

    c->client = NULL;
    c->caller.request = NULL;
    watch_feed_free(TAKE(c->feed));
    list_push_back(&c->p->leaving, &c->leaving);
    if (c->step == ENTER && c->call != NULL)
        return; /* the answer says whether there is a key to withdraw */
    own_call_forget(TAKE(c->call));
    withdraw(c);
}

void lock_waiters_abandon(struct proxyd *p)
{
    while (p->leaving.next != NULL && !list_empty(&p->leaving))
        lock_waiter_free(LIST_ENTRY(p->leaving.next, struct lock_waiter, leaving));
}

const struct local_service lock_service = {
    .open = open_lock,
    .message = on_request,
    .close = on_close,
};

const struct local_service campaign_service = {
    .open = open_campaign,
    .message = on_request,
    .close = on_close,
};
