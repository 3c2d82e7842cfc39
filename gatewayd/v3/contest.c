#include "gatewayd/v3/contest.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/identity.h"
#include "gatewayd/v3/lease.h"
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/backend/watches.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/lock_queue.h"
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"
#include "lib/server/client.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { SESSION_TTL_S = 60 }; /* etcd concurrency/session.go */

/* A key on its way out, after its call has ended. */
struct withdrawal {
    struct list node; /* in gw->withdrawals */
    struct gatewayd *gw;
    struct backend_call backend;
    struct buf prefix, key, body, identity;
    struct buf user; /* empty: the caller is anonymous */
    struct auth_waiter lookup;
    int64_t lease;
    struct buf answer; /* to the entry, if the call ended before it */
    struct audit_deferred *audit;
};

/* ---- taking a key back ---- */

static void withdrawal_free(struct withdrawal *w)
{
    list_remove(&w->node);
    auth_cache_cancel(&w->lookup);
    buf_fini(&w->user);
    buf_fini(&w->prefix);
    buf_fini(&w->key);
    buf_fini(&w->answer);
    buf_fini(&w->body);
    buf_fini(&w->identity);
    audit_deferred_free(w->audit);
    free(w);
}

static void end_withdrawal(struct withdrawal *w, int outcome, struct bytes response)
{
    if (auth_outcome_is_denial(outcome))
        log_warn("cannot withdraw a lock or election waiter: %s; its key stays in the queue until "
                 "lease %" PRIx64 " expires or is revoked",
                 grpc_status_of_outcome(outcome).text, (uint64_t)w->lease);
    audit_deferred_finish(w->audit, buf_bytes(&w->body), outcome, response);
    withdrawal_free(w); /* whatever came of it: the lease is the last resort */
}

static void on_user_found(struct auth_waiter *lookup, int outcome, struct auth_stamp *stamp)
{
    struct withdrawal *w = CONTAINER_OF(lookup, struct withdrawal, lookup);

    if (outcome != OUT_OK) {
        end_withdrawal(w, outcome, BYTES_EMPTY);
        return;
    }
    buf_clear(&w->identity);
    buf_append_bytes(&w->identity, bytes_of(stamp->data, stamp->len));
    auth_stamp_unref(stamp);
    w->backend.identity = buf_bytes(&w->identity);
    backend_propose(w->gw->backend, &w->backend, PROTO_KIND_TXN);
}

/* The caller's token may be void by now, and its key would block the queue. So the user is looked up
 * by name, as for a certificate. That serves only to delete this key, if the user still may. */
static void find_user(struct withdrawal *w)
{
    struct proto_auth_claim claim = {PROTO_AUTH_CLAIM_COMMON_NAME, buf_bytes(&w->user)};
    struct auth_stamp *stamp;

    w->lookup.done = on_user_found;
    stamp = auth_cache_find(w->gw->auth_cache, &claim, NULL, &w->lookup);
    if (stamp != NULL)
        on_user_found(&w->lookup, OUT_OK, stamp);
}

static void on_withdrawn(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct withdrawal *w = CONTAINER_OF(backend, struct withdrawal, backend);

    if (outcome == OUT_OK && backend_call_active(backend))
        return;
    if ((outcome == OUT_AUTH_OLD_REVISION || outcome == OUT_USER_EMPTY) && w->user.len > 0)
        find_user(w);
    else
        end_withdrawal(w, outcome, part);
}

/* The deletion may commit late. By then the client may have repeated its call at another member,
 * and hold the lock with that very key. That call has put the key again, so this one fails. */
static void propose_deletion(struct withdrawal *w, int64_t rev, int64_t put_rev)
{
    CLEANUP(buf_fini) struct buf delete = BUF_INIT;
    CLEANUP(buf_fini) struct buf compare = BUF_INIT;

    pb_put_bytes(&delete, PB_DELETE_RANGE_REQUEST__KEY, buf_bytes(&w->key));
    pb_put_u64(&compare, PB_COMPARE__TARGET, KV_TARGET_MOD);
    pb_put_bytes(&compare, PB_COMPARE__KEY, buf_bytes(&w->key));
    pb_put_i64(&compare, PB_COMPARE__MOD_REVISION, put_rev);
    pb_put_message(&w->body, PB_TXN_REQUEST__COMPARE, buf_bytes(&compare));
    contest_put_op(&w->body,
                   &(struct contest_op){PB_TXN_REQUEST__SUCCESS,
                                        PB_REQUEST_OP__REQUEST_DELETE_RANGE, buf_bytes(&delete)});
    if (put_rev != rev)
        lock_queue_spare_first(&w->body, buf_bytes(&w->prefix), rev);
    w->backend = (struct backend_call){
        .done = on_withdrawn, .body = buf_bytes(&w->body), .identity = buf_bytes(&w->identity)};
    backend_propose(w->gw->backend, &w->backend, PROTO_KIND_TXN);
}

static int decode_first_kv(struct bytes range, struct contest_kv *ret)
{
    struct bytes header, kv;
    int r = contest_decode_range(range, &header, &kv);

    return r != 0 ? r : contest_decode_kv(kv, ret);
}

/* The key that an entry has put behind others, or zeros. The first key may be held: an earlier call
 * has made it, or a client has adopted it without a put, as etcd's Mutex does. */
static struct contest_kv queued_by(struct bytes answer)
{
    struct contest_txn_answer txn;
    struct contest_kv own, first;

    if (contest_decode_txn(answer, &txn) != 0 || txn.range_count != 2 ||
        decode_first_kv(txn.ranges[0], &own) != 0 || decode_first_kv(txn.ranges[1], &first) != 0)
        return (struct contest_kv){0};
    return first.create_revision != own.create_revision ? own : (struct contest_kv){0};
}

static void on_late_entry(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct withdrawal *w = CONTAINER_OF(backend, struct withdrawal, backend);
    struct contest_kv own = {0};

    buf_append_bytes(&w->answer, part);
    if (backend_call_active(backend)) {
        backend_consumed(w->gw->backend, backend);
        return;
    }
    if (outcome == OUT_OK)
        own = queued_by(buf_bytes(&w->answer));
    if (own.create_revision != 0)
        propose_deletion(w, own.create_revision, own.mod_revision);
    else
        withdrawal_free(w);
}

static void on_entered(struct contest *c);

static bool is_entering(const struct contest *c)
{
    return c->next == on_entered && backend_call_active(&c->call->backend) && c->call->backend.sent;
}

static void withdraw(struct contest *c)
{
    struct withdrawal *w = xcalloc(1, sizeof(*w));

    w->gw = c->call->gw;
    w->lease = c->lease;
    buf_append_bytes(&w->prefix, buf_bytes(&c->prefix));
    buf_append_bytes(&w->key, buf_bytes(&c->key));
    buf_append_bytes(&w->identity, buf_bytes(&c->identity));
    if (c->identity.len > 0)
        buf_append_bytes(&w->user, proto_stamp_user(buf_bytes(&c->identity)));
    w->audit = audit_deferred_new(&c->call->base);
    list_push_back(&w->gw->withdrawals, &w->node);
    if (c->rev != 0) {
        propose_deletion(w, c->rev, c->put_rev);
        return;
    }
    buf_append_bytes(&w->answer, buf_bytes(&c->answer));
    w->backend.done = on_late_entry;
    backend_hand_over(w->gw->backend, &c->call->backend, &w->backend);
}

void contests_abandon(struct gatewayd *gw)
{
    while (gw->withdrawals.next != NULL && !list_empty(&gw->withdrawals)) {
        struct withdrawal *w = LIST_ENTRY(gw->withdrawals.next, struct withdrawal, node);

        backend_cancel(gw->backend, &w->backend);
        withdrawal_free(w);
    }
}

/* ---- life ---- */

static void free_contest(struct grpc_call *call)
{
    struct contest *c = call->state;

    if (c->rev != 0 || is_entering(c))
        withdraw(c);
    watches_stream_close(c->stream);
    stream_token_release(&c->token);
    buf_fini(&c->held);
    buf_fini(&c->prefix);
    buf_fini(&c->key);
    buf_fini(&c->value);
    buf_fini(&c->header);
    buf_fini(&c->body);
    buf_fini(&c->answer);
    buf_fini(&c->identity);
    buf_fini(&c->watched_key);
    buf_fini(&c->watched_end);
    free(c->user);
    free(c);
}

static void on_reidentified(struct grpc_call *call, int outcome)
{
    struct contest *c = call->state;

    if (outcome != OUT_OK && c->identity.len == 0) {
        grpc_auth_end_anonymous(call); /* It began without auth, and its token is of no use. */
        return;
    }
    if (outcome != OUT_OK) {
        contest_fail(c, outcome);
        return;
    }
    if (call->backend.identity.len > 0) {
        buf_clear(&c->identity);
        buf_append_bytes(&c->identity, call->backend.identity);
    }
    c->is_reidentified = true;
    c->repeat(c);
}

/* Returns false if the refusal is final. */
static bool reidentify(struct contest *c, int outcome, void (*repeat)(struct contest *c))
{
    if (!grpc_auth_is_stale(c->call, outcome, c->call->backend.identity))
        return false;
    c->repeat = repeat;
    grpc_auth_resolve(c->call, on_reidentified);
    return true;
}

static void create_watcher(struct contest *c)
{
    c->watcher = watches_create(
        c->stream, &(struct watches_create_args){.key = buf_bytes(&c->watched_key),
                                                 .range_end = buf_bytes(&c->watched_end),
                                                 .identity = c->call->backend.identity,
                                                 .start_revision = c->watch_revision,
                                                 .flags = c->watch_flags});
    if (c->watcher == NULL)
        contest_fail(c, OUT_TOO_MANY_REQUESTS);
}

static void lose_watcher(struct contest *c, int outcome)
{
    c->watcher = NULL;
    if (reidentify(c, outcome, create_watcher))
        return;
    if (outcome == OUT_USER_EMPTY)
        grpc_auth_end_anonymous(c->call);
    else if (!c->call->base.ended)
        c->on_watch_lost(c, outcome);
}

static void on_created(void *user, struct watcher *w, int outcome, int64_t revision)
{
    struct contest *c = user;

    if (w == c->watcher && outcome != OUT_OK)
        lose_watcher(c, outcome);
}

static void on_events(void *user, struct watcher *w, int64_t revision, struct bytes events)
{
    struct contest *c = user;

    if (w == c->watcher && !c->call->base.ended)
        c->on_events(c, revision, events);
}

static void on_canceled(void *user, struct watcher *w, int outcome, int64_t revision,
                        int64_t compact_revision, int64_t next)
{
    struct contest *c = user;

    if (w != c->watcher)
        return;
    c->watch_revision = MAX(c->watch_revision, next);
    lose_watcher(c, outcome);
}

static void on_progress(void *user, struct watcher *w, int64_t revision)
{
}

static void on_flush(void *user)
{
    struct contest *c = user;

    watches_stream_consumed(c->stream, 0);
}

static const struct watches_ops watch_ops = {
    .created = on_created,
    .events = on_events,
    .canceled = on_canceled,
    .progress = on_progress,
    .flush = on_flush,
};

static void watch_lost(struct contest *c, int outcome)
{
    contest_fail(c, outcome);
}

struct contest *contest_new(struct grpc_call *call, struct bytes name)
{
    struct contest *c = xcalloc(1, sizeof(*c));

    c->call = call;
    c->on_watch_lost = watch_lost;
    buf_append_bytes(&c->identity, call->backend.identity);
    buf_append_bytes(&c->prefix, name);
    buf_append_u8(&c->prefix, '/');
    c->stream = watches_stream_new(
        call->gw->watches, server_request_connection_hash(call->base.request), &watch_ops, c);
    call->state = c;
    call->free_state = free_contest;
    if (call->base.method->type == GRPC_UNARY)
        server_call_arm_deadline(&call->base); /* a stop lets its steps finish, until it watches */
    else
        server_call_waits(&call->base);
    return c;
}

void contest_fail_text(struct contest *c, const char *text)
{
    if (!c->call->base.ended)
        server_call_end(&c->call->base, GRPC_UNKNOWN, text);
}

void contest_fail(struct contest *c, int outcome)
{
    /* Without a key in the queue, the call may be repeated at another member. */
    bool is_unserved = outcome == OUT_NO_LEADER && c->rev == 0 &&
                       !member_serves_all(backend_status(c->call->gw->backend)->member_state);

    if ((outcome == OUT_NOT_PROPOSED || is_unserved) && !c->call->base.ended)
        grpc_fail_outcome(c->call, outcome);
    contest_fail_text(c, grpc_status_of_outcome(outcome).text);
}

/* ---- steps ---- */

static void send_step(struct contest *c)
{
    buf_clear(&c->answer);
    if (c->proposes)
        backend_propose(c->call->gw->backend, &c->call->backend, c->kind);
    else
        backend_read(c->call->gw->backend, &c->call->backend, PROTO_READ_RANGE, true);
}

static void on_step(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct contest *c = call->state;

    if (call->base.ended && c->next != on_entered)
        return; /* the deadline came first */
    if (outcome != OUT_OK) {
        if (!reidentify(c, outcome, send_step))
            contest_fail(c, outcome);
        return;
    }
    buf_append_bytes(&c->answer, part);
    if (c->answer.len < total_bytes) {
        backend_consumed(call->gw->backend, backend);
        return;
    }
    if (call->base.ended) {
        struct contest_kv own = queued_by(buf_bytes(&c->answer));

        c->rev = own.create_revision;
        c->put_rev = own.mod_revision;
        return;
    }
    audit_step_done(&call->base, buf_bytes(&c->answer));
    c->next(c);
}

static void begin_step(struct contest *c, void (*next)(struct contest *c))
{
    c->next = next;
    c->call->backend.done = on_step;
    c->call->backend.body = buf_bytes(&c->body);
    /* The answer to an entry is needed after the deadline too, to withdraw the key. */
    c->call->backend.deadline_ns = next == on_entered ? 0 : c->call->base.deadline_ns;
}

void contest_propose(struct contest *c, enum proto_kind kind, void (*next)(struct contest *c))
{
    begin_step(c, next);
    audit_step_begin(&c->call->base,
                     kind == PROTO_KIND_TXN           ? &etcd_method_txn
                     : kind == PROTO_KIND_LEASE_GRANT ? &etcd_method_lease_grant
                                                      : &etcd_method_delete,
                     buf_bytes(&c->body));
    c->proposes = true;
    c->kind = kind;
    send_step(c);
}

void contest_read(struct contest *c, void (*next)(struct contest *c))
{
    begin_step(c, next);
    c->proposes = false;
    send_step(c);
}

void contest_watch(struct contest *c, struct bytes key, struct bytes range_end,
                   int64_t start_revision, uint8_t flags,
                   void (*events)(struct contest *c, int64_t revision, struct bytes events))
{
    contest_watch_end(c);
    server_call_waits(&c->call->base);
    c->on_events = events;
    buf_clear(&c->watched_key);
    buf_append_bytes(&c->watched_key, key);
    buf_clear(&c->watched_end);
    buf_append_bytes(&c->watched_end, range_end);
    c->watch_revision = start_revision;
    c->watch_flags = flags;
    create_watcher(c);
}

void contest_watch_end(struct contest *c)
{
    if (c->watcher != NULL)
        watches_cancel(c->watcher);
    c->watcher = NULL;
}

/* ---- the lease ---- */

static void with_lease(struct contest *c)
{
    char hex[24];
    uint64_t magnitude = c->lease < 0 ? -(uint64_t)c->lease : (uint64_t)c->lease;

    snprintf(hex, sizeof(hex), "%s%" PRIx64, c->lease < 0 ? "-" : "", magnitude);
    buf_clear(&c->key);
    buf_append_bytes(&c->key, buf_bytes(&c->prefix));
    buf_append_bytes(&c->key, bytes_str(hex));
    c->then(c);
}

static void on_lease(struct contest *c)
{
    struct pb_reader r = pb_reader(buf_bytes(&c->answer));
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_LEASE_GRANT_RESPONSE__ID && f.type == PB_VARINT)
            c->lease = (int64_t)f.value;
    if (c->lease == 0)
        contest_fail(c, OUT_INTERNAL);
    else
        with_lease(c);
}

void contest_lease(struct contest *c, void (*then)(struct contest *c))
{
    c->then = then;
    if (c->lease != 0) {
        with_lease(c);
        return;
    }
    buf_clear(&c->body);
    lease_grant_encode(c->call->gw, &c->body, 0, SESSION_TTL_S);
    contest_propose(c, PROTO_KIND_LEASE_GRANT, on_lease);
}

/* ---- entering the queue ---- */

static void on_entered(struct contest *c)
{
    struct contest_txn_answer txn;
    struct contest_kv own, first;

    if (contest_decode_txn(buf_bytes(&c->answer), &txn) != 0 || txn.range_count != 2 ||
        decode_first_kv(txn.ranges[0], &own) != 0 || decode_first_kv(txn.ranges[1], &first) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    c->rev = own.create_revision;
    c->put_rev = own.mod_revision;
    c->is_reidentified = false;
    c->is_first = first.create_revision == c->rev;
    buf_append_bytes(&c->header, txn.header);
    c->then(c);
}

static void put_entry(struct contest *c, uint32_t branch, bool keeps_value)
{
    CLEANUP(buf_fini) struct buf put = BUF_INIT;
    CLEANUP(buf_fini) struct buf own = BUF_INIT;
    CLEANUP(buf_fini) struct buf first = BUF_INIT;

    contest_put_put(&put, buf_bytes(&c->key), buf_bytes(&c->value), c->lease);
    pb_put_bool(&put, PB_PUT_REQUEST__IGNORE_VALUE, keeps_value);
    contest_put_range(&own, buf_bytes(&c->key));
    contest_put_top(&first, buf_bytes(&c->prefix), false, 0);
    contest_put_op(&c->body,
                   &(struct contest_op){branch, PB_REQUEST_OP__REQUEST_PUT, buf_bytes(&put)});
    contest_put_op(&c->body,
                   &(struct contest_op){branch, PB_REQUEST_OP__REQUEST_RANGE, buf_bytes(&own)});
    contest_put_op(&c->body,
                   &(struct contest_op){branch, PB_REQUEST_OP__REQUEST_RANGE, buf_bytes(&first)});
}

void contest_enter(struct contest *c, bool has_value, void (*then)(struct contest *c))
{
    c->then = then;
    buf_clear(&c->body);
    contest_put_compare(&c->body, buf_bytes(&c->key), 0);
    put_entry(c, PB_TXN_REQUEST__SUCCESS, false);
    put_entry(c, PB_TXN_REQUEST__FAILURE, !has_value);
    contest_propose(c, PROTO_KIND_TXN, on_entered);
}

/* ---- waiting for those before ---- */

static void look_who_is_before(struct contest *c);

static void on_gone(struct contest *c, int64_t revision, struct bytes events)
{
    contest_watch_end(c);
    look_who_is_before(c);
}

/* Compacted in between: what is there now tells as much. */
static void on_wait_lost(struct contest *c, int outcome)
{
    if (outcome == OUT_COMPACTED)
        look_who_is_before(c);
    else
        contest_fail(c, outcome);
}

/* A logout does not outdate the caller's identity, so no step fails for it. */
static void finish_waiting(struct contest *c)
{
    c->awaits_token = c->token.is_suspect;
    if (!c->awaits_token)
        c->then(c);
}

/* A call that is still entering goes on: if its key is the first, nobody could withdraw it. */
static void on_token_checked(struct grpc_call *call, bool is_revoked)
{
    struct contest *c = call->state;

    if (is_revoked && c->rev != 0)
        contest_fail(c, OUT_INVALID_AUTH_TOKEN);
    else if (c->awaits_token)
        contest_wait_turn(c, c->then);
}

void contest_hold_token(struct contest *c)
{
    stream_token_hold(&c->token, c->call, on_token_checked);
}

/* Leaves the answer of a plain read of the key. */
static void on_permission_confirmed(struct contest *c)
{
    struct contest_txn_answer txn;
    struct buf range = BUF_INIT;
    struct bytes header, kv;

    if (contest_decode_txn(buf_bytes(&c->answer), &txn) != 0 || txn.range_count != 1 ||
        contest_decode_range(txn.ranges[0], &header, &kv) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    pb_put_message(&range, PB_RANGE_RESPONSE__HEADER, txn.header);
    if (kv.data != NULL)
        pb_put_message(&range, PB_RANGE_RESPONSE__KVS, kv);
    buf_fini(&c->answer);
    c->answer = range;
    finish_waiting(c);
}

/* Waiting takes only reads, so a user who may no longer write the key would still win. A txn needs
 * the permissions for both branches, and without a comparison it never takes the second. */
static void on_own_key(struct contest *c)
{
    CLEANUP(buf_fini) struct buf read = BUF_INIT;
    CLEANUP(buf_fini) struct buf delete = BUF_INIT;

    if (!c->is_reidentified) {
        finish_waiting(c);
        return;
    }
    contest_put_range(&read, buf_bytes(&c->key));
    pb_put_bytes(&delete, PB_DELETE_RANGE_REQUEST__KEY, buf_bytes(&c->key));
    buf_clear(&c->body);
    contest_put_op(&c->body, &(struct contest_op){PB_TXN_REQUEST__SUCCESS,
                                                  PB_REQUEST_OP__REQUEST_RANGE, buf_bytes(&read)});
    contest_put_op(&c->body,
                   &(struct contest_op){PB_TXN_REQUEST__FAILURE,
                                        PB_REQUEST_OP__REQUEST_DELETE_RANGE, buf_bytes(&delete)});
    contest_propose(c, PROTO_KIND_TXN, on_permission_confirmed);
}

static void on_before(struct contest *c)
{
    struct bytes header, kv;
    struct contest_kv before;

    if (contest_decode_range(buf_bytes(&c->answer), &header, &kv) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    if (kv.data == NULL) {
        buf_clear(&c->body);
        contest_put_range(&c->body, buf_bytes(&c->key));
        contest_read(c, on_own_key);
        return;
    }
    if (contest_decode_kv(kv, &before) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    /* Otherwise the turn could go to a client that has left. */
    http_req_end_on_eof(c->call->base.request->http);
    c->on_watch_lost = on_wait_lost;
    contest_watch(c, before.key, BYTES_EMPTY, contest_header_revision(header) + 1,
                  PROTO_WATCH_NO_PUT, on_gone);
}

/* The youngest of the older ones: when that is gone, most likely all are. */
static void look_who_is_before(struct contest *c)
{
    buf_clear(&c->body);
    contest_put_top(&c->body, buf_bytes(&c->prefix), true, c->rev - 1);
    contest_read(c, on_before);
}

void contest_wait_turn(struct contest *c, void (*then)(struct contest *c))
{
    c->then = then;
    c->awaits_token = false;
    if (c->token.is_revoked)
        contest_fail(c, OUT_INVALID_AUTH_TOKEN);
    else
        look_who_is_before(c);
}

/* ---- requests ---- */

void contest_put_compare(struct buf *b, struct bytes key, int64_t create_revision)
{
    CLEANUP(buf_fini) struct buf compare = BUF_INIT;

    pb_put_u64(&compare, PB_COMPARE__TARGET, KV_TARGET_CREATE);
    pb_put_bytes(&compare, PB_COMPARE__KEY, key);
    pb_put_i64(&compare, PB_COMPARE__CREATE_REVISION, create_revision);
    pb_put_message(b, PB_TXN_REQUEST__COMPARE, buf_bytes(&compare));
}

void contest_put_op(struct buf *b, const struct contest_op *op)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    pb_put_message(&request, op->type, op->request);
    pb_put_message(b, op->field, buf_bytes(&request));
}

void contest_put_put(struct buf *b, struct bytes key, struct bytes value, int64_t lease)
{
    pb_put_bytes(b, PB_PUT_REQUEST__KEY, key);
    pb_put_bytes(b, PB_PUT_REQUEST__VALUE, value);
    pb_put_i64(b, PB_PUT_REQUEST__LEASE, lease);
}

void contest_put_range(struct buf *b, struct bytes key)
{
    pb_put_bytes(b, PB_RANGE_REQUEST__KEY, key);
}

void contest_put_top(struct buf *b, struct bytes prefix, bool last, int64_t max_create_revision)
{
    CLEANUP(buf_fini) struct buf end = BUF_INIT;

    /* the prefix ends with '/', which has a successor */
    assert(prefix.len > 0 && prefix.data[prefix.len - 1] == '/');
    buf_append_bytes(&end, prefix);
    end.data[end.len - 1]++;
    pb_put_bytes(b, PB_RANGE_REQUEST__KEY, prefix);
    pb_put_bytes(b, PB_RANGE_REQUEST__RANGE_END, buf_bytes(&end));
    pb_put_u64(b, PB_RANGE_REQUEST__LIMIT, 1);
    pb_put_u64(b, PB_RANGE_REQUEST__SORT_ORDER, last ? KV_SORT_DESCEND : KV_SORT_ASCEND);
    pb_put_u64(b, PB_RANGE_REQUEST__SORT_TARGET, KV_BY_CREATE);
    pb_put_i64(b, PB_RANGE_REQUEST__MAX_CREATE_REVISION, max_create_revision);
}

/* ---- answers ---- */

int contest_decode_range(struct bytes answer, struct bytes *ret_header, struct bytes *ret_kv)
{
    struct pb_reader r = pb_reader(answer);
    struct pb_field f;

    *ret_header = *ret_kv = (struct bytes){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_RANGE_RESPONSE__HEADER && f.type == PB_LENGTH)
            *ret_header = f.bytes;
        else if (f.number == PB_RANGE_RESPONSE__KVS && f.type == PB_LENGTH && ret_kv->data == NULL)
            *ret_kv = f.bytes;
    }
    return r.bad ? -EBADMSG : 0;
}

static int decode_response(struct bytes response, struct contest_txn_answer *ret)
{
    struct pb_reader r = pb_reader(response);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_RESPONSE_OP__RESPONSE_RANGE && f.type == PB_LENGTH &&
            ret->range_count < ARRAY_LEN(ret->ranges))
            ret->ranges[ret->range_count++] = f.bytes;
    return r.bad ? -EBADMSG : 0;
}

int contest_decode_txn(struct bytes answer, struct contest_txn_answer *ret)
{
    struct pb_reader r = pb_reader(answer);
    struct pb_field f;
    int result = 0;

    *ret = (struct contest_txn_answer){0};
    while (pb_next(&r, &f) && result == 0) {
        if (f.number == PB_TXN_RESPONSE__HEADER && f.type == PB_LENGTH)
            ret->header = f.bytes;
        else if (f.number == PB_TXN_RESPONSE__SUCCEEDED && f.type == PB_VARINT)
            ret->succeeded = f.value != 0;
        else if (f.number == PB_TXN_RESPONSE__RESPONSES && f.type == PB_LENGTH)
            result = decode_response(f.bytes, ret);
    }
    return r.bad ? -EBADMSG : result;
}

int contest_decode_kv(struct bytes kv, struct contest_kv *ret)
{
    struct pb_reader r = pb_reader(kv);
    struct pb_field f;

    *ret = (struct contest_kv){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_KEY_VALUE__KEY)
            ret->key = f.bytes;
        else if (f.number == PB_KEY_VALUE__CREATE_REVISION)
            ret->create_revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__MOD_REVISION)
            ret->mod_revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__VALUE)
            ret->value = f.bytes;
    }
    return r.bad || ret->key.len == 0 ? -EBADMSG : 0;
}

int64_t contest_header_revision(struct bytes header)
{
    struct pb_reader r = pb_reader(header);
    struct pb_field f;
    int64_t revision = 0;

    while (pb_next(&r, &f))
        if (f.number == PB_RESPONSE_HEADER__REVISION && f.type == PB_VARINT)
            revision = (int64_t)f.value;
    return revision;
}
