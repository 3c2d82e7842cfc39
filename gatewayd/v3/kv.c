/*
 * KV service (etcd rpc.proto KV). A request is checked here before it costs a proposal (etcd
 * api/v3rpc key.go, lib/etcd/kv_check), then its bytes travel unchanged, unless a user
 * writes with an empty range (empty_ranges.h).
 */
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/empty_ranges.h"
#include "gatewayd/v3/quota.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/kv_check.h"
#include "lib/proto/outcome.h"
#include "lib/util/arena.h"

static void range(struct grpc_call *call)
{
    struct kv_range_request request;
    int outcome = kv_decode_range(call->base.message, &request);

    if (outcome == OUT_OK)
        outcome = kv_check_range(&request);
    if (outcome == OUT_OK && !request.serializable &&
        backend_status(call->gw->backend)->is_learner &&
        !server_request_is_admin(call->base.request))
        outcome = OUT_NOT_SUPPORTED_FOR_LEARNER;
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        grpc_forward_read(call, PROTO_READ_RANGE, !request.serializable);
}

static void put(struct grpc_call *call)
{
    struct kv_put_request request;
    int outcome = kv_decode_put(call->base.message, &request);

    if (outcome == OUT_OK)
        outcome = kv_check_put(&request);
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        quota_forward_proposal(call, PROTO_KIND_PUT, kv_put_cost(&request));
}

/* The handlers run again when the identity is out of date. */
static bool may_need_rewriting(struct grpc_call *call)
{
    buf_clear(&call->rewritten);
    return call->backend.identity.len > 0;
}

static void delete_range(struct grpc_call *call)
{
    struct kv_delete_request request;
    int outcome = kv_decode_delete(call->base.message, &request);

    if (outcome == OUT_OK)
        outcome = kv_check_delete(&request);
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else if (may_need_rewriting(call) && empty_ranges_rewrite_delete(&request, &call->rewritten))
        grpc_forward_proposal(call, PROTO_KIND_TXN);
    else
        grpc_forward_proposal(call, PROTO_KIND_DELETE_RANGE);
}

/*
 * Whether a put keeps the value or lease of a key that an earlier op may have deleted. Like etcd's,
 * the overlap check misses deletions without an end. It cannot become stricter, because stored runs
 * it too, and an entry must have the same result in all releases. *deleted_from is the first key of
 * those deletions, or empty.
 */
static bool keeps_deleted_key(const struct kv_op *ops, size_t count, struct bytes *deleted_from)
{
    struct kv_delete_request deletion;
    struct kv_put_request put;

    for (const struct kv_op *op = ops; op < ops + count; op++) {
        struct bytes from = *deleted_from;

        if (op->type == KV_OP_PUT && from.len > 0) {
            kv_decode_put(op->request, &put);
            if ((put.ignore_value || put.ignore_lease) && bytes_cmp(put.key, from) >= 0)
                return true;
        } else if (op->type == KV_OP_DELETE) {
            kv_decode_delete(op->request, &deletion);
            if (bytes_eq(deletion.range_end, BYTES_LIT("\0")))
                from = deletion.key;
        } else if (op->type == KV_OP_TXN) {
            if (keeps_deleted_key(op->txn->success, op->txn->success_count, deleted_from) ||
                keeps_deleted_key(op->txn->failure, op->txn->failure_count, &from))
                return true;
        }
        if (from.len > 0 && (deleted_from->len == 0 || bytes_cmp(from, *deleted_from) < 0))
            *deleted_from = from;
    }
    return false;
}

static void txn(struct grpc_call *call)
{
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    struct kv_txn_request request;
    int outcome = kv_decode_txn(call->base.message, call->gw->conf->max_txn_ops, &arena, &request);

    if (outcome == OUT_TOO_MANY_OPS)
        server_call_report(&call->base, LIMIT_TXN_OPS, call->gw->conf->max_txn_ops);
    if (outcome == OUT_OK)
        outcome = kv_check_overlap(&request);
    if (outcome == OUT_OK && keeps_deleted_key(&(struct kv_op){.type = KV_OP_TXN, .txn = &request},
                                               1, &(struct bytes){0}))
        outcome = OUT_DUPLICATE_KEY;
    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
    } else if (empty_ranges_is_forged(&request)) {
        server_call_end(&call->base, GRPC_INVALID_ARGUMENT,
                        "conclave: the txn sets a field that is reserved for the server");
    } else if (kv_txn_is_read_only(&request)) {
        grpc_forward_read(call, PROTO_READ_TXN, !kv_txn_is_serializable(&request));
    } else {
        if (may_need_rewriting(call))
            empty_ranges_rewrite_txn(&request, &call->rewritten);
        quota_forward_proposal(call, PROTO_KIND_TXN, kv_txn_cost(&request));
    }
}

static void compact(struct grpc_call *call)
{
    struct kv_compact_request request;
    int outcome = kv_decode_compact(call->base.message, &request);

    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    call->backend.patient = request.physical; /* as long as the removal takes, as etcd */
    grpc_forward_proposal(call, PROTO_KIND_COMPACT);
}

const struct v3_handler v3_range = {.run = range};
const struct v3_handler v3_put = {.run = put};
const struct v3_handler v3_delete = {.run = delete_range};
const struct v3_handler v3_txn = {.run = txn};
const struct v3_handler v3_compact = {.run = compact};
