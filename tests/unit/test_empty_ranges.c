/*
 * A user's write with empty ranges, as gatewayd rewrites it, against the original. The original is
 * checked by the rule for reads, and applied by root to a twin store.
 */
#include <criterion/criterion.h>
#include <inttypes.h>

#include "gatewayd/v3/empty_ranges.h"
#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/kv_internal.h"
#include "tests/unit/kv_harness.h"

enum { SEEDS = 20, REQUESTS = 300 };

static const char *const keys[] = {"a", "b", "c", "d", "e", "f"};
static struct prng prng;
static struct arena arena;

static size_t below(size_t bound)
{
    return (size_t)prng_below(&prng, bound);
}

static struct bytes any_key(void)
{
    return KEY(keys[below(ARRAY_LEN(keys))]);
}

static struct bytes any_end(void)
{
    return below(4) == 0 ? BYTES_EMPTY : any_key();
}

/* ann may read and write most keys, but some in only one way, or not at all. */
static void set_up(struct harness *h, uint64_t seed)
{
    struct auth_store *a;
    bool changed;

    prng_init(&prng, seed);
    harness_init(h, false);
    a = &h->kv->auth;
    auth_store_set_key(a, bytes_of((uint8_t[AUTH_KEY_BYTES]){1}, AUTH_KEY_BYTES));
    auth_store_user_add(a, &(struct auth_user_args){.name = KEY("ann")});
    auth_store_role_add(a, KEY("r"));
    auth_store_user_grant(a, KEY("ann"), KEY("r"), &changed);
    for (size_t i = 0; i + 1 < ARRAY_LEN(keys); i++)
        auth_store_role_grant(a, &(struct auth_permission_args){
                                     .role = KEY("r"),
                                     .given = true,
                                     .type = below(3) > 0 ? AUTH_READWRITE : (int32_t)below(2),
                                     .key = KEY(keys[i]),
                                     .range_end = KEY(keys[i + 1])});
    a->enabled = true;
}

static const struct txn_parts *any_txn(int64_t revision, int depth);

static struct op_parts any_op(int64_t revision, int depth)
{
    struct bytes key = any_key(), end = any_end();
    bool flag = below(3) == 0;

    switch (below(depth < 2 ? 4 : 3)) {
    case 0:
        return (struct op_parts){KV_OP_PUT, .put = {.key = key, .value = key}};
    case 1:
        return (struct op_parts){KV_OP_DELETE, .delete_range = {key, end, flag}};
    case 2:
        return (struct op_parts){
            KV_OP_RANGE,
            .range = {key, end, .revision = flag ? revision + 1 - (int64_t)below(3) : 0}};
    default:
        return (struct op_parts){KV_OP_TXN, .txn = any_txn(revision, depth + 1)};
    }
}

static const struct txn_parts *any_txn(int64_t revision, int depth)
{
    struct txn_parts *m = arena_alloc(&arena, sizeof(*m));
    struct kv_compare *compare = arena_alloc(&arena, sizeof(*compare));
    struct op_parts *ops = arena_alloc(&arena, 3 * sizeof(*ops));

    *compare = (struct kv_compare){.key = any_key()};
    compare->range_end = any_end();
    compare->result = (int32_t)below(5);
    compare->target = (int32_t)below(6);
    compare->union_target = below(4) == 0 ? (int32_t)below(6) - 1 : compare->target % 5;
    compare->number = (int64_t)below(3) - 1;
    for (size_t i = 0; i < 3; i++)
        ops[i] = any_op(revision, depth);
    *m = (struct txn_parts){compare, ops, ops + 2, .success_count = 1 + below(2)};
    m->compare_count = below(2);
    m->failure_count = below(2);
    return m;
}

struct twins {
    struct harness user, root;
    struct auth_identity ann;
    size_t allowed, denied; /* of the requests that were rewritten */
};

static void check(struct twins *t, enum proto_kind kind, struct bytes original,
                  struct bytes rewritten, int permission)
{
    int outcome = permission == OUT_OK ? harness_apply(&t->root, kind, original) : permission;

    if (rewritten.len > 0) {
        /* As in the releases that propose it unchanged. */
        cr_assert_eq(harness_apply(&t->user, kind, original), OUT_PERMISSION_DENIED);
        *(permission == OUT_OK ? &t->allowed : &t->denied) += 1;
    }
    cr_assert_eq(rewritten.len > 0 ? harness_apply(&t->user, PROTO_KIND_TXN, rewritten)
                                   : harness_apply(&t->user, kind, original),
                 outcome);
    cr_assert(outcome != OUT_OK ||
              bytes_eq(buf_bytes(&t->user.answer), buf_bytes(&t->root.answer)));
    cr_assert_eq(t->user.kv->revision, t->root.kv->revision);
}

static void check_delete(struct twins *t)
{
    struct kv_delete_request m = {.key = any_key()};
    CLEANUP(buf_fini) struct buf rewritten = BUF_INIT;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    m.range_end = any_end();
    m.prev_kv = below(2) == 0;
    body = delete_body(&m);
    empty_ranges_rewrite_delete(&m, &rewritten);
    check(t, PROTO_KIND_DELETE_RANGE, buf_bytes(&body), buf_bytes(&rewritten),
          auth_check_delete(&t->user.kv->auth, &t->ann, &m));
}

static void check_txn(struct twins *t)
{
    CLEANUP(buf_fini) struct buf body = txn_body(any_txn(t->root.kv->revision, 0));
    CLEANUP(buf_fini) struct buf rewritten = BUF_INIT;
    struct kv_txn_request m;

    cr_assert_eq(kv_decode_txn(buf_bytes(&body), SIZE_MAX, &arena, &m), OUT_OK);
    if (kv_check_overlap(&m) != OUT_OK)
        return;
    empty_ranges_rewrite_txn(&m, &rewritten);
    check(t, PROTO_KIND_TXN, buf_bytes(&body), buf_bytes(&rewritten),
          auth_check_txn(&t->user.kv->auth, &t->ann, &m, NULL));
}

Test(empty_ranges, a_rewritten_request_has_the_result_of_the_original)
{
    struct twins t = {0};

    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        CLEANUP(buf_fini) struct buf stamp = BUF_INIT;

        set_up(&t.root, seed);
        set_up(&t.user, seed);
        t.ann = (struct auth_identity){.name = KEY("ann"), .revision = t.user.kv->auth.revision};
        cr_assert_eq(kv_auth_make_stamp(t.user.kv, &t.ann, &stamp), OUT_OK);
        t.user.identity = buf_bytes(&stamp);
        t.user.origin_generation = 1;
        for (int i = 0; i < REQUESTS; i++) {
            if (below(6) == 0)
                check_delete(&t);
            else
                check_txn(&t);
            arena_reset(&arena);
        }
        cr_assert_eq(harness_hash(&t.user, 0), harness_hash(&t.root, 0), "seed %" PRIu64, seed);
        harness_fini(&t.user);
        harness_fini(&t.root);
    }
    arena_fini(&arena);
    cr_assert(t.allowed > REQUESTS && t.denied > REQUESTS, "%zu and %zu", t.allowed, t.denied);
}
