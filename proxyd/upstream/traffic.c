/*
 * See traffic.h. The class is a guess from the request. A wrong one costs little: a connection with a
 * paused reader takes no more short calls (pool.c).
 */
#include "proxyd/upstream/traffic.h"

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "proxyd/upstream/peek.h"

enum { TXN_DEPTH_MAX = 4 };

static bool range_is_bulk(struct bytes range)
{
    return peek_field(range, PB_RANGE_REQUEST__RANGE_END).len != 0 &&
           pb_find_u64(range, PB_RANGE_REQUEST__LIMIT) != 1 &&
           pb_find_u64(range, PB_RANGE_REQUEST__COUNT_ONLY) == 0;
}

static bool delete_is_bulk(struct bytes request)
{
    return peek_field(request, PB_DELETE_RANGE_REQUEST__RANGE_END).len != 0 &&
           pb_find_u64(request, PB_DELETE_RANGE_REQUEST__PREV_KV) != 0;
}

static bool txn_is_bulk(struct bytes txn, unsigned int depth)
{
    struct pb_reader r = pb_reader(txn);
    struct pb_field op;

    while (pb_next(&r, &op)) {
        struct bytes nested;

        if (op.number == PB_TXN_REQUEST__COMPARE || op.type != PB_LENGTH)
            continue;
        nested = peek_field(op.bytes, PB_REQUEST_OP__REQUEST_TXN);
        if (range_is_bulk(peek_field(op.bytes, PB_REQUEST_OP__REQUEST_RANGE)) ||
            delete_is_bulk(peek_field(op.bytes, PB_REQUEST_OP__REQUEST_DELETE_RANGE)) ||
            (nested.len != 0 && (depth == TXN_DEPTH_MAX || txn_is_bulk(nested, depth + 1))))
            return true;
    }
    return false;
}

enum traffic traffic_of_call(const struct etcd_method *method, struct bytes message)
{
    if (message.len > TRAFFIC_SHORT_BYTES_MAX)
        return TRAFFIC_UPLOAD;
    if (method->type != GRPC_UNARY)
        return TRAFFIC_BULK;
    if (method == &etcd_method_range)
        return range_is_bulk(message) ? TRAFFIC_BULK : TRAFFIC_GET;
    if (method == &etcd_method_txn)
        return txn_is_bulk(message, 0) ? TRAFFIC_BULK : TRAFFIC_SHORT;
    if (method == &etcd_method_delete)
        return delete_is_bulk(message) ? TRAFFIC_BULK : TRAFFIC_SHORT;
    return TRAFFIC_SHORT;
}
