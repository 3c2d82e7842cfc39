/*
 * Lock service (etcd v3lock.proto): the steps of etcd's concurrency.Mutex, on behalf of the client.
 * The same lease locking twice holds it at once, and is told the same key.
 */
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/contest.h"
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

static void reply_locked(struct contest *c)
{
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;

    c->rev = 0; /* it is the client's now */
    pb_put_message(&reply, PB_LOCK_RESPONSE__HEADER, buf_bytes(&c->header));
    pb_put_bytes(&reply, PB_LOCK_RESPONSE__KEY, buf_bytes(&c->key));
    grpc_reply(c->call, buf_bytes(&reply));
}

/* The lease may have ended while it waited, and the key with it. */
static void on_own_key(struct contest *c)
{
    struct bytes header, kv;
    struct contest_kv own;

    if (contest_decode_range(buf_bytes(&c->answer), &header, &kv) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    if (kv.data == NULL || contest_decode_kv(kv, &own) != 0 || own.create_revision != c->rev) {
        c->rev = 0;
        contest_fail_text(c, "mutex: session is expired");
        return;
    }
    buf_clear(&c->header);
    buf_append_bytes(&c->header, header);
    reply_locked(c);
}

static void on_entered(struct contest *c)
{
    if (c->is_first)
        reply_locked(c);
    else
        contest_wait_turn(c, on_own_key);
}

static void enter(struct contest *c)
{
    contest_enter(c, false, on_entered);
}

static void lock(struct grpc_call *call)
{
    struct pb_reader r = pb_reader(call->base.message);
    struct bytes name = BYTES_EMPTY;
    struct contest *c;
    int64_t lease = 0;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_LOCK_REQUEST__NAME && f.type == PB_LENGTH)
            name = f.bytes;
        else if (f.number == PB_LOCK_REQUEST__LEASE && f.type == PB_VARINT)
            lease = (int64_t)f.value;
    }
    if (r.bad) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    c = contest_new(call, name);
    c->lease = lease;
    contest_hold_token(c);
    contest_lease(c, enter);
}

static void on_unlocked(struct contest *c)
{
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;
    struct bytes header, none;

    if (contest_decode_range(buf_bytes(&c->answer), &header, &none) != 0) {
        contest_fail(c, OUT_INTERNAL);
        return;
    }
    pb_put_message(&reply, PB_UNLOCK_RESPONSE__HEADER, header);
    grpc_reply(c->call, buf_bytes(&reply));
}

/* UnlockRequest and DeleteRangeRequest have the key as field 1; nothing else may come along. */
static void unlock(struct grpc_call *call)
{
    struct pb_reader r = pb_reader(call->base.message);
    struct bytes key = BYTES_EMPTY;
    struct contest *c;
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_UNLOCK_REQUEST__KEY && f.type == PB_LENGTH)
            key = f.bytes;
    if (r.bad) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    c = contest_new(call, BYTES_EMPTY);
    pb_put_bytes(&c->body, PB_DELETE_RANGE_REQUEST__KEY, key);
    contest_propose(c, PROTO_KIND_DELETE_RANGE, on_unlocked);
}

const struct v3_handler v3_lock = {.run = lock};
const struct v3_handler v3_unlock = {.run = unlock};
