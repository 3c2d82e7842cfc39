/*
 * Transactions (etcd server/etcdserver/txn). Three passes, so that a refused txn changes nothing:
 * the compares decide the path (kv_path.c); every op of the path is checked against the state before
 * the txn; then the path is executed in order, each op seeing what the earlier ones wrote.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/wire/pb.h"

/* ---- checks ---- */

static int check_range(const struct kv *kv, const struct kv_writer *w,
                       const struct kv_range_request *m)
{
    if (m->revision == 0)
        return OUT_OK;
    if (m->revision >= w->main)
        return OUT_FUTURE_REVISION;
    return m->revision < kv->compact_revision ? OUT_COMPACTED : OUT_OK;
}

static int check_path(struct kv *kv, const struct kv_writer *w, const struct kv_txn_request *m)
{
    struct kv_range_request range;
    struct kv_put_request put;
    const struct kv_op *ops;
    size_t count;
    int outcome = OUT_OK;

    ops = kv_txn_branch(m, &count);
    for (size_t i = 0; i < count && outcome == OUT_OK; i++) {
        switch (ops[i].type) {
        case KV_OP_RANGE:
            outcome = kv_decode_range(ops[i].request, &range);
            if (outcome == OUT_OK)
                outcome = check_range(kv, w, &range);
            break;
        case KV_OP_PUT:
            outcome = kv_decode_put(ops[i].request, &put);
            if (outcome == OUT_OK)
                outcome = kv_check_put_state(kv, &put, true);
            break;
        case KV_OP_TXN:
            outcome = check_path(kv, w, ops[i].txn);
            break;
        case KV_OP_DELETE:
        case KV_OP_NONE:
            break;
        }
    }
    return outcome;
}

/* ---- execution ---- */

static int execute_path(struct kv *kv, struct kv_writer *w, const struct kv_txn_request *m,
                        struct kv_reply *reply);

static int execute_op(struct kv *kv, struct kv_writer *w, const struct kv_op *op,
                      struct kv_reply *reply)
{
    struct kv_put_request put;
    struct kv_delete_request delete_range;
    int r;

    switch (op->type) {
    case KV_OP_RANGE:
        kv->range_total++;
        return reply != NULL ? kv_reply_query(reply, w, op->request, BYTES_EMPTY) : OUT_OK;
    case KV_OP_PUT:
        r = kv_decode_put(op->request, &put);
        return r != OUT_OK ? r : kv_write_put(kv, w, &put, NULL, reply);
    case KV_OP_DELETE:
        r = kv_decode_delete(op->request, &delete_range);
        return r != OUT_OK ? r : kv_write_delete(kv, w, &delete_range, NULL, reply);
    case KV_OP_TXN:
        if (reply != NULL && op->txn->stands_for != KV_OP_NONE)
            kv_put_header(reply->out, NULL, w->main - (w->sub == 0));
        else if (reply != NULL) /* A nested txn has an empty header, as in etcd. */
            pb_put_message(reply->out, PB_TXN_RESPONSE__HEADER, BYTES_EMPTY);
        return execute_path(kv, w, op->txn, reply);
    case KV_OP_NONE: /* refused by kv_decode_txn */
        break;
    }
    return OUT_OK;
}

static enum kv_op_type response_type(const struct kv_op *op)
{
    return op->type == KV_OP_TXN && op->txn->stands_for != KV_OP_NONE ? op->txn->stands_for
                                                                      : op->type;
}

/* Appends what follows the header of a TxnResponse. */
static int execute_path(struct kv *kv, struct kv_writer *w, const struct kv_txn_request *m,
                        struct kv_reply *reply)
{
    size_t count;
    const struct kv_op *ops = kv_txn_branch(m, &count);
    int r = OUT_OK;

    if (m->stands_for != KV_OP_NONE) /* Its response is only a header. */
        reply = NULL;
    if (reply != NULL)
        pb_put_bool(reply->out, PB_TXN_RESPONSE__SUCCEEDED, m->succeeded);
    for (size_t i = 0; i < count && r == OUT_OK; i++) {
        if (reply != NULL)
            kv_reply_open(reply, response_type(&ops[i]));
        r = execute_op(kv, w, &ops[i], reply);
        if (reply != NULL)
            kv_reply_close(reply);
    }
    return r;
}

int kv_txn_execute(struct kv *kv, struct kv_writer *w, const struct kv_txn_request *m,
                   struct kv_reply *reply)
{
    uint64_t before = kv->put_total + kv->delete_total + kv->range_total;
    int r = check_path(kv, w, m);

    if (r == OUT_OK && kv->in_turn && kv_loads_wait(&kv->entry_loads))
        return -EAGAIN;
    if (r == OUT_OK)
        r = execute_path(kv, w, m, reply);
    kv->txn_total += kv->put_total + kv->delete_total + kv->range_total > before + 1;
    return r;
}

static int decode(struct kv *kv, struct bytes request, struct kv_txn_request *ret)
{
    int outcome;

    arena_reset(&kv->arena);
    outcome = kv_decode_txn(request, SIZE_MAX, &kv->arena, ret);
    return outcome == OUT_OK ? kv_check_overlap(ret) : outcome;
}

static int execute(struct kv *kv, struct kv_writer *w, const struct kv_txn_request *m,
                   struct kv_answer *answer)
{
    struct kv_reply reply;
    int r;

    if (answer == NULL)
        return kv_txn_execute(kv, w, m, NULL);
    kv_reply_begin(&reply, kv, answer, KV_OP_TXN);
    r = kv_txn_execute(kv, w, m, &reply);
    return r == OUT_OK ? kv_reply_end(&reply, w, answer) : r;
}

int kv_txn_apply(struct kv *kv, struct kv_writer *w, struct bytes request, struct kv_answer *answer)
{
    struct kv_txn_request m;
    int r = decode(kv, request, &m);

    if (r == OUT_OK)
        r = kv_check_alarms(kv, kv_txn_cost(&m));
    if (r == OUT_OK)
        r = kv_path_choose(kv, &m);
    if (r == -EAGAIN)
        kv->path = kv_path_new(kv, request);
    return r == OUT_OK ? execute(kv, w, &m, answer) : r;
}

int kv_txn_resume(struct kv *kv, struct kv_writer *w, struct kv_answer *answer)
{
    int r = kv_path_step(kv->path);

    assert(kv->path->at.main == w->main);
    if (r == OUT_OK)
        r = execute(kv, w, &kv->path->txn, answer);
    if (r != -EAGAIN)
        kv_path_free(TAKE(kv->path));
    return r;
}

int kv_txn_read(struct kv *kv, struct bytes request, struct kv_answer *answer)
{
    struct kv_writer w = {.main = kv->revision + 1};
    struct kv_txn_request m;
    int r = decode(kv, request, &m);

    assert(!kv->in_turn);
    answer->rest = NULL;
    if (r == OUT_OK)
        r = kv_txn_is_read_only(&m) ? kv_path_choose(kv, &m) : OUT_MALFORMED;
    if (r == -EAGAIN)
        return kv_reply_later(kv, kv_path_new(kv, request), answer);
    return r == OUT_OK ? execute(kv, &w, &m, answer) : r;
}
