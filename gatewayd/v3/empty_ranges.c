/* See empty_ranges.h. The requests have been decoded and checked before. */
#include "gatewayd/v3/empty_ranges.h"

#include <stdlib.h>
#include "lib/etcd/fields.h"
#include "lib/util/containers/bytes_array.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

enum { LENGTH_BYTES = 5 };

/* A nested message. Its length has a fixed width, so that nothing moves at each level of nesting. */
static size_t begin_message(struct buf *out, uint32_t field)
{
    pb_put_tag(out, field, PB_LENGTH);
    buf_append(out, (uint8_t[LENGTH_BYTES]){0}, LENGTH_BYTES);
    return out->len;
}

static void end_message(struct buf *out, size_t at)
{
    uint8_t *length = out->data + at - LENGTH_BYTES;

    for (unsigned int i = 0; i < LENGTH_BYTES; i++)
        length[i] =
            (uint8_t)(((out->len - at) >> 7 * i & 0x7f) | (i + 1 < LENGTH_BYTES ? 0x80 : 0));
}

/* ---- finding them ---- */

static bool compare_is_empty(struct bytes compare, struct kv_compare *ret)
{
    kv_decode_compare(compare, ret);
    return kv_range_is_empty(ret->key, ret->range_end);
}

static bool op_is_empty(const struct kv_op *op)
{
    struct kv_range_request range;
    struct kv_delete_request deletion;

    if (op->type == KV_OP_RANGE) {
        kv_decode_range(op->request, &range);
        return kv_range_is_empty(range.key, range.range_end);
    }
    return op->type == KV_OP_DELETE && kv_decode_delete(op->request, &deletion) == 0 &&
           kv_range_is_empty(deletion.key, deletion.range_end);
}

/* The operations of both branches, one after the other. */
static const struct kv_op *op_at(const struct kv_txn_request *m, size_t i)
{
    return i < m->success_count ? &m->success[i] : &m->failure[i - m->success_count];
}

static bool has_empty_range(const struct kv_txn_request *m)
{
    struct kv_compare compare;

    for (size_t i = 0; i < m->compare_count; i++)
        if (compare_is_empty(m->compares[i], &compare))
            return true;
    for (size_t i = 0; i < m->success_count + m->failure_count; i++) {
        const struct kv_op *op = op_at(m, i);

        if (op->type == KV_OP_TXN ? has_empty_range(op->txn) : op_is_empty(op))
            return true;
    }
    return false;
}

bool empty_ranges_is_forged(const struct kv_txn_request *m)
{
    for (size_t i = 0; i < m->success_count + m->failure_count; i++) {
        const struct kv_op *op = op_at(m, i);

        if (op->type == KV_OP_TXN && empty_ranges_is_forged(op->txn))
            return true;
    }
    return m->stands_for != KV_OP_NONE;
}

/* ---- the keys that a txn puts, as a sorted array of struct bytes ---- */

static void list_puts(const struct kv_txn_request *m, struct buf *puts)
{
    struct kv_put_request put;

    for (size_t i = 0; i < m->success_count + m->failure_count; i++) {
        const struct kv_op *op = op_at(m, i);

        if (op->type == KV_OP_TXN)
            list_puts(op->txn, puts);
        else if (op->type == KV_OP_PUT && kv_decode_put(op->request, &put) == 0)
            buf_append(puts, &put.key, sizeof(put.key));
    }
}

static bool is_put(const struct buf *puts, struct bytes key)
{
    return bytes_array_has(puts->data, puts->len / sizeof(key), key);
}

/* ---- their replacements ---- */

/* An empty range compares like a key that does not exist. */
static bool holds_without_key(const struct kv_compare *c)
{
    bool is_number = c->union_target == c->target && c->target >= 0;
    int64_t number = is_number ? c->number : 0;

    return c->target != KV_TARGET_VALUE && kv_compare_holds((number < 0) - (number > 0), c->result);
}

static void put_compare(struct buf *out, const struct kv_compare *c)
{
    size_t at = begin_message(out, PB_TXN_REQUEST__COMPARE);

    pb_put_u64(out, PB_COMPARE__RESULT, holds_without_key(c) ? KV_GREATER : KV_LESS);
    pb_put_bytes(out, PB_COMPARE__KEY, c->key);
    pb_put_i64(out, PB_COMPARE__VERSION, -1);
    end_message(out, at);
}

static void put_count(struct buf *out, uint32_t branch, struct bytes key, int64_t revision)
{
    size_t op = begin_message(out, branch);
    size_t range = begin_message(out, PB_REQUEST_OP__REQUEST_RANGE);

    pb_put_bytes(out, PB_RANGE_REQUEST__KEY, key);
    pb_put_i64(out, PB_RANGE_REQUEST__REVISION, revision);
    pb_put_bool(out, PB_RANGE_REQUEST__COUNT_ONLY, true);
    end_message(out, range);
    end_message(out, op);
}

/* A put of the key would overlap with its deletion, and needs the same permission anyway. */
static void put_deletion(struct buf *out, const struct kv_delete_request *m, bool key_is_put)
{
    pb_put_u64(out, KV_TXN_FIELD_STANDS_FOR, KV_OP_DELETE);
    if (!key_is_put) {
        size_t op = begin_message(out, PB_TXN_REQUEST__FAILURE);
        size_t deletion = begin_message(out, PB_REQUEST_OP__REQUEST_DELETE_RANGE);

        pb_put_bytes(out, PB_DELETE_RANGE_REQUEST__KEY, m->key);
        pb_put_bool(out, PB_DELETE_RANGE_REQUEST__PREV_KV, m->prev_kv);
        end_message(out, deletion);
        end_message(out, op);
    } else if (m->prev_kv) {
        put_count(out, PB_TXN_REQUEST__FAILURE, m->key, 0);
    }
}

static void put_stand_in(struct buf *out, const struct kv_op *op, const struct buf *puts)
{
    struct kv_range_request range;
    struct kv_delete_request deletion;

    if (op->type == KV_OP_RANGE) {
        kv_decode_range(op->request, &range);
        pb_put_u64(out, KV_TXN_FIELD_STANDS_FOR, KV_OP_RANGE);
        put_count(out, PB_TXN_REQUEST__SUCCESS, range.key, range.revision);
    } else {
        kv_decode_delete(op->request, &deletion);
        put_deletion(out, &deletion, is_put(puts, deletion.key));
    }
}

static void put_txn(struct buf *out, const struct kv_txn_request *m, const struct buf *puts)
{
    struct kv_compare compare;

    for (size_t i = 0; i < m->compare_count; i++) {
        if (compare_is_empty(m->compares[i], &compare))
            put_compare(out, &compare);
        else
            pb_put_message(out, PB_TXN_REQUEST__COMPARE, m->compares[i]);
    }
    for (size_t i = 0; i < m->success_count + m->failure_count; i++) {
        const struct kv_op *op = op_at(m, i);
        bool is_empty = op_is_empty(op);
        size_t at = begin_message(out, i < m->success_count ? PB_TXN_REQUEST__SUCCESS
                                                            : PB_TXN_REQUEST__FAILURE);
        size_t request = begin_message(out, is_empty ? KV_OP_TXN : op->type);

        if (is_empty)
            put_stand_in(out, op, puts);
        else if (op->type == KV_OP_TXN)
            put_txn(out, op->txn, puts);
        else
            buf_append_bytes(out, op->request);
        end_message(out, request);
        end_message(out, at);
    }
}

bool empty_ranges_rewrite_delete(const struct kv_delete_request *m, struct buf *out)
{
    if (!kv_range_is_empty(m->key, m->range_end))
        return false;
    put_deletion(out, m, false);
    return true;
}

bool empty_ranges_rewrite_txn(const struct kv_txn_request *m, struct buf *out)
{
    CLEANUP(buf_fini) struct buf puts = BUF_INIT;

    if (!has_empty_range(m))
        return false;
    list_puts(m, &puts);
    bytes_array_sort(puts.data, puts.len / sizeof(struct bytes));
    put_txn(out, m, &puts);
    return true;
}
