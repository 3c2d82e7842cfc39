/* Clients' KV requests: the decoders, and the checks behind them. The first byte chooses the request. */
#include <assert.h>

#include "lib/etcd/kv_check.h"
#include "lib/proto/outcome.h"
#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "tests/fuzz/fuzz.h"

enum request { RANGE, PUT, DELETE_RANGE, COMPACT, COMPARE, TXN, REQUESTS };

static void touch_txn(const struct kv_txn_request *m)
{
    const struct {
        const struct kv_op *ops;
        size_t count;
    } branches[] = {{m->success, m->success_count}, {m->failure, m->failure_count}};

    for (size_t i = 0; i < m->compare_count; i++)
        fuzz_touch(m->compares[i]);
    for (size_t b = 0; b < ARRAY_LEN(branches); b++)
        for (size_t i = 0; i < branches[b].count; i++) {
            assert(branches[b].ops[i].type != KV_OP_NONE);
            if (branches[b].ops[i].type == KV_OP_TXN)
                touch_txn(branches[b].ops[i].txn);
            else
                fuzz_touch(branches[b].ops[i].request);
        }
}

static int check_txn(struct bytes m, size_t ops_max)
{
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    struct kv_txn_request txn;
    int outcome = kv_decode_txn(m, ops_max, &arena, &txn);

    if (outcome != OUT_OK)
        return outcome;
    touch_txn(&txn);
    kv_txn_is_read_only(&txn);
    kv_txn_is_serializable(&txn);
    kv_txn_cost(&txn);
    return kv_check_overlap(&txn);
}

static void run(struct bytes input)
{
    struct kv_range_request range;
    struct kv_put_request put;
    struct kv_delete_request delete_range;
    struct kv_compact_request compact;
    struct kv_compare compare;
    struct bytes m;
    int limited, unlimited;

    if (input.len == 0)
        return;
    m = bytes_of(input.data + 1, input.len - 1);
    switch ((enum request)(input.data[0] % REQUESTS)) {
    case RANGE:
        if (kv_decode_range(m, &range) == OUT_OK && kv_check_range(&range) == OUT_OK)
            fuzz_touch(range.range_end);
        break;
    case PUT:
        if (kv_decode_put(m, &put) == OUT_OK && kv_check_put(&put) == OUT_OK)
            fuzz_touch(put.value);
        break;
    case DELETE_RANGE:
        if (kv_decode_delete(m, &delete_range) == OUT_OK &&
            kv_check_delete(&delete_range) == OUT_OK)
            fuzz_touch(delete_range.range_end);
        break;
    case COMPACT:
        kv_decode_compact(m, &compact);
        break;
    case COMPARE:
        if (kv_decode_compare(m, &compare) == OUT_OK)
            fuzz_touch(compare.value);
        break;
    case TXN:
        limited = check_txn(m, KV_TXN_OPS_MAX);
        unlimited = check_txn(m, SIZE_MAX);
        assert(limited == unlimited || limited == OUT_TOO_MANY_OPS);
        break;
    case REQUESTS:
        break;
    }
}

static void add_op(struct buf *txn, uint32_t branch, uint32_t kind, struct bytes request)
{
    CLEANUP(buf_fini) struct buf op = BUF_INIT;

    pb_put_message(&op, kind, request);
    pb_put_message(txn, branch, buf_bytes(&op));
}

static void seed(struct fuzz_corpus *c)
{
    static const struct bytes key = BYTES_LIT("\n\1a"), range = BYTES_LIT("\n\1a\x12\1c");
    CLEANUP(buf_fini) struct buf inner = BUF_INIT;
    CLEANUP(buf_fini) struct buf txn = BUF_INIT;

    fuzz_add_kind(c, RANGE, BYTES_LIT("\n\1a\x12\1c\x18\5\x20\7\x28\2\x30\4\x38\1"));
    fuzz_add_kind(c, PUT, BYTES_LIT("\n\1a\x12\1v\x18\5\x20\1"));
    fuzz_add_kind(c, DELETE_RANGE, range);
    fuzz_add_kind(c, COMPACT, BYTES_LIT("\x08\5\x10\1"));
    fuzz_add_kind(c, COMPARE, BYTES_LIT("\x08\1\x10\3\x1a\1a\x3a\1v"));
    add_op(&inner, 2, KV_OP_PUT, key);
    add_op(&inner, 3, KV_OP_DELETE, range);
    pb_put_message(&txn, 1, BYTES_LIT("\x1a\1a\x20\1"));
    add_op(&txn, 2, KV_OP_TXN, buf_bytes(&inner));
    add_op(&txn, 2, KV_OP_RANGE, range);
    add_op(&txn, 2, KV_OP_PUT, BYTES_LIT("\n\1x"));
    add_op(&txn, 3, KV_OP_DELETE, range);
    add_op(&txn, 3, KV_OP_PUT, key);
    fuzz_add_kind(c, TXN, buf_bytes(&txn));
}

const struct fuzz_target fuzz_requests = {
    .name = "requests", .runs = 50000, .long_runs = 100000, .seed = seed, .run = run};
