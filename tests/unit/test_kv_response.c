/* Reads in slices and among writes give the bytes of the whole response, in bounded memory. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_response.h"
#include "tests/unit/kv_harness.h"

static const char *const keys[] = {"a", "b", "c", "d", "e", "f", "g", "h"};

static const char *some_key(struct prng *p)
{
    return keys[prng_below(p, ARRAY_LEN(keys))];
}

static int64_t revision_of(const struct harness *h)
{
    struct kv_state state;

    kv_get_state(h->kv, &state);
    return state.revision;
}

static void write_something(struct harness *h, struct prng *p)
{
    char value[400] = "";

    memset(value, 'a' + (int)prng_below(p, 26), prng_below(p, sizeof(value)));
    if (prng_below(p, 5) == 0)
        harness_delete(h, some_key(p), "");
    else
        harness_put(h, some_key(p), value);
}

static struct kv_range_request some_range(struct prng *p, int64_t revision)
{
    struct kv_range_request m = {.key = bytes_str(some_key(p))};

    m.range_end = prng_below(p, 3) != 0 ? BYTES_LIT("z") : BYTES_EMPTY;
    m.limit = (int64_t)prng_below(p, 5);
    m.revision = prng_below(p, 8) == 0 ? revision + 1 - (int64_t)prng_below(p, 10) : 0;
    m.sort_order = (int32_t)prng_below(p, 3);
    m.sort_target = prng_below(p, 2) == 0 ? (int32_t)prng_below(p, 5) : 0;
    m.keys_only = prng_below(p, 6) == 0;
    m.count_only = prng_below(p, 8) == 0;
    return m;
}

static struct txn_parts *some_txn(struct prng *p, struct arena *arena, int64_t revision, int depth)
{
    struct txn_parts *txn = arena_zalloc(arena, sizeof(*txn));
    struct kv_compare *compare = arena_zalloc(arena, sizeof(*compare));
    struct op_parts *ops = arena_zalloc(arena, 6 * sizeof(*ops));

    for (size_t i = 0; i < 6; i++) {
        ops[i].type = depth < 3 && prng_below(p, 4) == 0 ? KV_OP_TXN : KV_OP_RANGE;
        if (ops[i].type == KV_OP_TXN)
            ops[i].txn = some_txn(p, arena, revision, depth + 1);
        else
            ops[i].range = some_range(p, revision);
    }
    *compare = (struct kv_compare){.key = bytes_str(some_key(p)), .result = KV_GREATER};
    *txn = (struct txn_parts){.compares = compare, .success = ops, .failure = ops + 3};
    txn->compare_count = prng_below(p, 2);
    txn->success_count = prng_below(p, 4);
    txn->failure_count = prng_below(p, 4);
    return txn;
}

static int read_in_slices(struct harness *h, struct prng *p, struct kv_response *response,
                          struct buf *out)
{
    int r;

    do {
        cr_assert(kv_response_total(response) != 0 || out->len == 0);
        write_something(h, p);
        if (prng_below(p, 20) == 0)
            harness_compact(h, revision_of(h));
        if (prng_below(p, 20) == 0)
            kv_response_yield(response);
    } while ((r = kv_response_step(response, 1 + prng_below(p, 500), out)) == 1);
    cr_assert_eq(r, 0);
    cr_assert_eq(kv_response_total(response), out->len);
    r = kv_response_outcome(response);
    kv_response_free(response);
    return r;
}

Test(kv_response, equals_the_whole_response)
{
    size_t refused = 0, too_large = 0, small = 0;
    struct harness h;
    struct prng p;

    harness_init(&h, false);
    harness_work_in_steps(&h, 0, 2000);
    prng_init(&p, 1);
    for (int i = 0; i < 20; i++)
        write_something(&h, &p);
    for (int i = 0; i < 3000; i++) {
        CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
        CLEANUP(buf_fini) struct buf body = txn_body(some_txn(&p, &arena, revision_of(&h), 0));
        CLEANUP(buf_fini) struct buf want = BUF_INIT;
        CLEANUP(buf_fini) struct buf got = BUF_INIT;
        struct kv_answer whole = {.header = &harness_header, .message = &want};
        struct kv_answer part = {
            .header = &harness_header, .message = &got, .max_bytes = i % 2 == 0 ? 600 : 1};
        int outcome = kv_txn_read(h.kv, buf_bytes(&body), &whole);
        int r = kv_txn_read(h.kv, buf_bytes(&body), &part);

        refused += outcome != 0;
        too_large += part.rest != NULL;
        small += r == 0 && part.rest == NULL;
        cr_assert(got.len < 800);
        if (part.rest != NULL)
            r = read_in_slices(&h, &p, part.rest, &got);
        cr_assert_eq(r, outcome, "txn %d", i);
        cr_assert(bytes_eq(buf_bytes(&got), buf_bytes(&want)), "txn %d", i);
    }
    cr_expect(refused > 20 && too_large > 200 && small > 200);
    harness_fini(&h);
}

static struct kv_range *begin_sorted(struct harness *h, int64_t limit, struct buf *out)
{
    struct kv_range_request m = {.key = KEY("k"),
                                 .range_end = KEY("l"),
                                 .limit = limit,
                                 .sort_order = KV_SORT_DESCEND,
                                 .sort_target = KV_BY_MOD};
    struct kv_range *range;

    cr_assert_eq(kv_range_new(h->kv, &m, &harness_header, &range), 0);
    buf_clear(out);
    while (!kv_range_waits(range) && out->len < 100 && kv_range_step(range, 1, out) == 1) {
    }
    return range;
}

Test(kv_response, sorted_ranges_share_one_budget)
{
    enum { KEYS = 2000, BUDGET = 100000, READS = 20 };
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct kv_range *ranges[READS], *small;
    size_t waiting = 0;
    struct harness h;

    harness_init(&h, false);
    harness_work_in_steps(&h, 0, BUDGET);
    for (int i = 0; i < KEYS; i++) {
        char key[16];

        snprintf(key, sizeof(key), "k%d", i);
        harness_put(&h, key, "v");
    }
    for (size_t i = 0; i < READS; i++) {
        ranges[i] = begin_sorted(&h, 0, &out);
        waiting += kv_range_waits_to_sort(ranges[i]);
        cr_assert_leq(h.kv->sort_budget.bytes, BUDGET);
    }
    cr_assert(waiting > 0 && waiting < READS);
    small = begin_sorted(&h, 1, &out);
    cr_assert_eq(kv_range_total(small), out.len, "a small limit does not wait");
    kv_range_free(small);
    for (size_t i = 0; i + 1 < READS; i++)
        kv_range_yield(ranges[i]);
    cr_assert_not(kv_range_waits(ranges[READS - 1]));
    for (size_t i = 0; i < READS; i++)
        kv_range_free(ranges[i]);
    cr_assert_eq(h.kv->sort_budget.bytes, 0);
    harness_fini(&h);
}
