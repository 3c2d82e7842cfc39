/*
 * Decoding walks the wire bytes once (a txn twice per level: count, then fill). A txn's limits and the
 * form of its ops are checked on the way, and from the first refusal on nothing is stored: the rest is
 * only read, because a malformed message is called that whatever else is wrong with it.
 */
#include "lib/etcd/kv_check.h"

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

/* ---- decoding ---- */

/* Each takes a field of one type or marks the reader bad (etcd refuses a wrong wire type). */
static int64_t take_int(struct pb_reader *r, const struct pb_field *f)
{
    if (f->type != PB_VARINT)
        r->bad = true;
    return (int64_t)f->value;
}

static bool take_bool(struct pb_reader *r, const struct pb_field *f)
{
    return take_int(r, f) != 0;
}

static struct bytes take_bytes(struct pb_reader *r, const struct pb_field *f)
{
    if (f->type != PB_LENGTH)
        r->bad = true;
    return f->bytes;
}

static int result_of(const struct pb_reader *r)
{
    return r->bad ? OUT_MALFORMED : OUT_OK;
}

int kv_decode_range(struct bytes message, struct kv_range_request *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct kv_range_request){0};
    while (!r.bad && pb_next(&r, &f)) {
        switch (f.number) {
        case PB_RANGE_REQUEST__KEY:
            ret->key = take_bytes(&r, &f);
            break;
        case PB_RANGE_REQUEST__RANGE_END:
            ret->range_end = take_bytes(&r, &f);
            break;
        case PB_RANGE_REQUEST__LIMIT:
            ret->limit = take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__REVISION:
            ret->revision = take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__SORT_ORDER:
            ret->sort_order = (int32_t)take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__SORT_TARGET:
            ret->sort_target = (int32_t)take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__SERIALIZABLE:
            ret->serializable = take_bool(&r, &f);
            break;
        case PB_RANGE_REQUEST__KEYS_ONLY:
            ret->keys_only = take_bool(&r, &f);
            break;
        case PB_RANGE_REQUEST__COUNT_ONLY:
            ret->count_only = take_bool(&r, &f);
            break;
        case PB_RANGE_REQUEST__MIN_MOD_REVISION:
            ret->min_mod_revision = take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__MAX_MOD_REVISION:
            ret->max_mod_revision = take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__MIN_CREATE_REVISION:
            ret->min_create_revision = take_int(&r, &f);
            break;
        case PB_RANGE_REQUEST__MAX_CREATE_REVISION:
            ret->max_create_revision = take_int(&r, &f);
            break;
        default:
            break;
        }
    }
    return result_of(&r);
}

int kv_decode_put(struct bytes message, struct kv_put_request *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct kv_put_request){0};
    while (!r.bad && pb_next(&r, &f)) {
        switch (f.number) {
        case PB_PUT_REQUEST__KEY:
            ret->key = take_bytes(&r, &f);
            break;
        case PB_PUT_REQUEST__VALUE:
            ret->value = take_bytes(&r, &f);
            break;
        case PB_PUT_REQUEST__LEASE:
            ret->lease = take_int(&r, &f);
            break;
        case PB_PUT_REQUEST__PREV_KV:
            ret->prev_kv = take_bool(&r, &f);
            break;
        case PB_PUT_REQUEST__IGNORE_VALUE:
            ret->ignore_value = take_bool(&r, &f);
            break;
        case PB_PUT_REQUEST__IGNORE_LEASE:
            ret->ignore_lease = take_bool(&r, &f);
            break;
        default:
            break;
        }
    }
    return result_of(&r);
}

int kv_decode_delete(struct bytes message, struct kv_delete_request *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct kv_delete_request){0};
    while (!r.bad && pb_next(&r, &f)) {
        switch (f.number) {
        case PB_DELETE_RANGE_REQUEST__KEY:
            ret->key = take_bytes(&r, &f);
            break;
        case PB_DELETE_RANGE_REQUEST__RANGE_END:
            ret->range_end = take_bytes(&r, &f);
            break;
        case PB_DELETE_RANGE_REQUEST__PREV_KV:
            ret->prev_kv = take_bool(&r, &f);
            break;
        default:
            break;
        }
    }
    return result_of(&r);
}

int kv_decode_compact(struct bytes message, struct kv_compact_request *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct kv_compact_request){0};
    while (!r.bad && pb_next(&r, &f)) {
        if (f.number == PB_COMPACTION_REQUEST__REVISION)
            ret->revision = take_int(&r, &f);
        else if (f.number == PB_COMPACTION_REQUEST__PHYSICAL)
            ret->physical = take_bool(&r, &f);
    }
    return result_of(&r);
}

int kv_decode_compare(struct bytes message, struct kv_compare *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct kv_compare){.union_target = -1};
    while (!r.bad && pb_next(&r, &f)) {
        switch (f.number) {
        case PB_COMPARE__RESULT:
            ret->result = (int32_t)take_int(&r, &f);
            break;
        case PB_COMPARE__TARGET:
            ret->target = (int32_t)take_int(&r, &f);
            break;
        case PB_COMPARE__KEY:
            ret->key = take_bytes(&r, &f);
            break;
        case PB_COMPARE__VERSION:
        case PB_COMPARE__CREATE_REVISION:
        case PB_COMPARE__MOD_REVISION:
            ret->union_target = (int32_t)f.number - PB_COMPARE__VERSION; /* VERSION, CREATE, MOD */
            ret->number = take_int(&r, &f);
            break;
        case PB_COMPARE__VALUE:
            ret->union_target = KV_TARGET_VALUE;
            ret->value = take_bytes(&r, &f);
            break;
        case PB_COMPARE__LEASE:
            ret->union_target = KV_TARGET_LEASE;
            ret->number = take_int(&r, &f);
            break;
        case PB_COMPARE__RANGE_END:
            ret->range_end = take_bytes(&r, &f);
            break;
        default:
            break;
        }
    }
    return result_of(&r);
}

/* ---- single requests ---- */

int kv_check_range(const struct kv_range_request *m)
{
    if (m->key.len == 0)
        return OUT_EMPTY_KEY;
    if (m->sort_order < KV_SORT_NONE || m->sort_order > KV_SORT_DESCEND ||
        m->sort_target < KV_BY_KEY || m->sort_target > KV_BY_VALUE)
        return OUT_INVALID_SORT_OPTION;
    return OUT_OK;
}

int kv_check_put(const struct kv_put_request *m)
{
    if (m->key.len == 0)
        return OUT_EMPTY_KEY;
    if (m->ignore_value && m->value.len != 0)
        return OUT_VALUE_PROVIDED;
    if (m->ignore_lease && m->lease != 0)
        return OUT_LEASE_PROVIDED;
    return OUT_OK;
}

int kv_check_delete(const struct kv_delete_request *m)
{
    return m->key.len == 0 ? OUT_EMPTY_KEY : OUT_OK;
}

/* ---- txn ---- */

bool kv_compare_holds(int order, int32_t result)
{
    switch (result) {
    case KV_EQUAL:
        return order == 0;
    case KV_GREATER:
        return order > 0;
    case KV_LESS:
        return order < 0;
    case KV_NOT_EQUAL:
        return order != 0;
    default:
        return true; /* as etcd: an unknown relation always holds */
    }
}

/* The functions below return what ends the decoding at once: OUT_MALFORMED, or OUT_TOO_MANY_OPS for too
 * deep nesting. *ret_refusal is the first refusal in etcd's order, which is not that of the bytes. */
struct txn_decoder {
    struct arena *arena;
    bool refused; /* something was: the arena is left alone */
};

static int refuse(struct txn_decoder *d, int outcome)
{
    d->refused = d->refused || outcome != OUT_OK;
    return outcome;
}

static int decode_txn(struct txn_decoder *d, struct bytes message, unsigned int depth,
                      size_t ops_max, struct kv_txn_request *ret, int *ret_refusal);

static int decode_op(struct txn_decoder *d, struct bytes message, unsigned int depth,
                     size_t ops_max, struct kv_op *ret, int *ret_refusal)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;
    struct kv_range_request range;
    struct kv_put_request put;
    struct kv_delete_request delete_range;
    struct kv_txn_request txn;
    bool refused = d->refused;
    int outcome = OUT_OK;

    ret->type = KV_OP_NONE;
    *ret_refusal = OUT_KEY_NOT_FOUND; /* etcd's answer to an op without content */
    while (outcome == OUT_OK && pb_next(&r, &f)) {
        if (f.number < PB_REQUEST_OP__REQUEST_RANGE || f.number > PB_REQUEST_OP__REQUEST_TXN)
            continue;
        if (f.type != PB_LENGTH)
            return OUT_MALFORMED;
        d->refused = refused; /* the last one counts, whatever was wrong with those before it */
        ret->type = (enum kv_op_type)f.number; /* the field numbers of RequestOp are our enum */
        ret->request = f.bytes;
        switch (ret->type) {
        case KV_OP_RANGE:
            outcome = kv_decode_range(f.bytes, &range);
            *ret_refusal = kv_check_range(&range);
            break;
        case KV_OP_PUT:
            outcome = kv_decode_put(f.bytes, &put);
            *ret_refusal = kv_check_put(&put);
            break;
        case KV_OP_DELETE:
            outcome = kv_decode_delete(f.bytes, &delete_range);
            *ret_refusal = kv_check_delete(&delete_range);
            break;
        case KV_OP_TXN:
            outcome = decode_txn(d, f.bytes, depth + 1, ops_max, &txn, ret_refusal);
            break;
        case KV_OP_NONE:
            break;
        }
    }
    refuse(d, *ret_refusal);
    if (ret->type == KV_OP_TXN && outcome == OUT_OK && !d->refused) {
        ret->txn = arena_alloc(d->arena, sizeof(*ret->txn));
        *ret->txn = txn;
    }
    return outcome != OUT_OK ? outcome : result_of(&r);
}

/* How many compares, success and failure ops a txn has, in counts[1] to [3]. */
static int count_fields(struct bytes message, size_t counts[4])
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number >= PB_TXN_REQUEST__COMPARE && f.number <= PB_TXN_REQUEST__FAILURE) {
            if (f.type != PB_LENGTH)
                return OUT_MALFORMED;
            counts[f.number]++;
        }
    }
    return result_of(&r);
}

static int decode_txn(struct txn_decoder *d, struct bytes message, unsigned int depth,
                      size_t ops_max, struct kv_txn_request *ret, int *ret_refusal)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;
    size_t counts[4] = {0}, most;
    int refusals[4] = {0}; /* of the txn itself, its compares, success and failure ops */
    int outcome;

    if (depth > KV_TXN_DEPTH_MAX)
        return OUT_TOO_MANY_OPS;
    outcome = count_fields(message, counts);
    if (outcome != OUT_OK)
        return outcome;
    most = MAX(counts[PB_TXN_REQUEST__COMPARE],
               MAX(counts[PB_TXN_REQUEST__SUCCESS], counts[PB_TXN_REQUEST__FAILURE]));
    if (most > ops_max)
        refusals[0] = refuse(d, OUT_TOO_MANY_OPS);
    if (ops_max != SIZE_MAX)
        ops_max -= MIN(most, ops_max); /* what nested ones may use */
    *ret = (struct kv_txn_request){0};
    if (!d->refused) {
        ret->compares =
            arena_alloc(d->arena, counts[PB_TXN_REQUEST__COMPARE] * sizeof(struct bytes));
        ret->success =
            arena_alloc(d->arena, counts[PB_TXN_REQUEST__SUCCESS] * sizeof(struct kv_op));
        ret->failure =
            arena_alloc(d->arena, counts[PB_TXN_REQUEST__FAILURE] * sizeof(struct kv_op));
    }
    while (outcome == OUT_OK && pb_next(&r, &f)) {
        struct kv_compare compare;
        struct kv_op op;
        int refusal = OUT_OK;

        if (f.number == KV_TXN_FIELD_STANDS_FOR && f.type == PB_VARINT &&
            (f.value == KV_OP_RANGE || f.value == KV_OP_DELETE))
            ret->stands_for = (enum kv_op_type)f.value;
        if (f.number < PB_TXN_REQUEST__COMPARE || f.number > PB_TXN_REQUEST__FAILURE)
            continue;
        if (f.number == PB_TXN_REQUEST__COMPARE) {
            outcome = kv_decode_compare(f.bytes, &compare);
            refusal = refuse(d, compare.key.len == 0 ? OUT_EMPTY_KEY : OUT_OK);
        } else {
            outcome = decode_op(d, f.bytes, depth, ops_max, &op, &refusal);
        }
        if (refusals[f.number] == OUT_OK)
            refusals[f.number] = refusal;
        if (d->refused)
            continue;
        if (f.number == PB_TXN_REQUEST__COMPARE)
            ret->compares[ret->compare_count++] = f.bytes;
        else if (f.number == PB_TXN_REQUEST__SUCCESS)
            ret->success[ret->success_count++] = op;
        else
            ret->failure[ret->failure_count++] = op;
    }
    *ret_refusal = OUT_OK;
    for (size_t i = 0; i < ARRAY_LEN(refusals) && *ret_refusal == OUT_OK; i++)
        *ret_refusal = refusals[i];
    return outcome;
}

int kv_decode_txn(struct bytes message, size_t ops_max, struct arena *arena,
                  struct kv_txn_request *ret)
{
    struct txn_decoder d = {.arena = arena};
    int refusal = OUT_OK;
    int outcome = decode_txn(&d, message, 1, ops_max, ret, &refusal);

    return outcome != OUT_OK ? outcome : refusal;
}

/* ---- what kind of txn ---- */

static bool is_serializable(struct bytes range_request)
{
    struct kv_range_request m;

    return kv_decode_range(range_request, &m) == OUT_OK && m.serializable;
}

static bool all_ranges(const struct kv_op *ops, size_t count, bool serializable)
{
    for (size_t i = 0; i < count; i++)
        if (ops[i].type != KV_OP_RANGE || (serializable && !is_serializable(ops[i].request)))
            return false;
    return true;
}

bool kv_txn_is_read_only(const struct kv_txn_request *m)
{
    return all_ranges(m->success, m->success_count, false) &&
           all_ranges(m->failure, m->failure_count, false);
}

bool kv_txn_is_serializable(const struct kv_txn_request *m)
{
    return all_ranges(m->success, m->success_count, true) &&
           all_ranges(m->failure, m->failure_count, true);
}

uint64_t kv_put_cost(const struct kv_put_request *m)
{
    return 256 + m->key.len + m->value.len; /* etcd's kvOverhead */
}

static uint64_t ops_cost(const struct kv_op *ops, size_t count)
{
    struct kv_put_request put;
    uint64_t sum = 0;

    for (size_t i = 0; i < count; i++) {
        if (ops[i].type == KV_OP_PUT && kv_decode_put(ops[i].request, &put) == OUT_OK)
            sum += kv_put_cost(&put);
        else if (ops[i].type == KV_OP_TXN)
            sum += kv_txn_cost(ops[i].txn);
    }
    return sum;
}

uint64_t kv_txn_cost(const struct kv_txn_request *m)
{
    uint64_t success = ops_cost(m->success, m->success_count);
    uint64_t failure = ops_cost(m->failure, m->failure_count);

    return MAX(success, failure);
}
