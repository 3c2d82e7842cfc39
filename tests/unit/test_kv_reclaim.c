/* Erasing garbage: how much may stay, what it costs, and that no deleted key returns. */
#include <criterion/criterion.h>

#include <stdio.h>

#include "lib/util/prng.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_view.h"
#include "tests/unit/kv_harness.h"

enum { VALUE_BYTES = 1000, EXTENT_BYTES = 16000, SLACK_BYTES = 64000 };

static struct harness h;
static const struct kv_engine_ops *plain_ops;
static struct kv_engine_ops counting_ops;
static uint64_t read_count;

static void counted_next(struct kv_engine_iter *it)
{
    read_count++;
    plain_ops->iter_next(it);
}

static void setup(void)
{
    h = (struct harness){.term = 2,
                         .engine = engine_mem_new(false),
                         .extent_bytes = EXTENT_BYTES,
                         .slack_bytes = SLACK_BYTES};
    plain_ops = engine_mem_kv(h.engine)->ops;
    counting_ops = *plain_ops;
    counting_ops.iter_next = counted_next;
    engine_mem_kv(h.engine)->ops = &counting_ops;
    cr_assert_eq(harness_open(&h), 0);
}

static void teardown(void)
{
    harness_fini(&h);
}

TestSuite(kv_reclaim, .init = setup, .fini = teardown);

static const char *key_of(const char *prefix, uint64_t n)
{
    static char key[32];

    snprintf(key, sizeof(key), "%s%lu", prefix, (unsigned long)n);
    return key;
}

static void put(const char *prefix, uint64_t n)
{
    static char value[VALUE_BYTES + 1];

    memset(value, 'v', VALUE_BYTES);
    cr_assert_eq(harness_put(&h, key_of(prefix, n), value), OUT_OK);
}

static struct kv_stats stats(void)
{
    struct kv_stats s;

    kv_get_stats(h.kv, &s);
    return s;
}

static void compact_and_reclaim(void)
{
    cr_assert_eq(harness_compact(&h, h.kv->revision), OUT_OK);
    harness_finish_compaction(&h);
    while (harness_reclaim(&h, KV_RECLAIM_BUDGET)) {
    }
    cr_assert_leq(engine_mem_bytes(h.engine) + h.checkpoint.len,
                  2 * stats().record_bytes + 2 * SLACK_BYTES);
}

static void reopen_without_checkpoint(void)
{
    harness_close(&h);
    engine_mem_kill(h.engine);
    buf_clear(&h.checkpoint);
    cr_assert_eq(harness_open(&h), 0);
}

Test(kv_reclaim, uniform_updates_stay_within_the_budget)
{
    enum { KEYS = 500, PUTS = 20000 };
    struct prng prng;

    prng_init(&prng, 1);
    for (int i = 1; i <= PUTS; i++) {
        put("k", prng_below(&prng, KEYS));
        if (i % 100 == 0)
            compact_and_reclaim();
    }
    /* A version and a batch record per put; the rest was read only to be kept. */
    cr_expect_lt(read_count, 2 * 2 * PUTS);
}

Test(kv_reclaim, extents_of_mere_garbage_do_not_wait_for_the_budget)
{
    enum { COLD = 3000, PUTS = 3000 };

    for (int i = 0; i < COLD; i++)
        put("cold", i);
    for (int i = 1; i <= PUTS; i++) {
        put("hot", i % 10);
        if (i % 100 != 0)
            continue;
        compact_and_reclaim();
        cr_assert_lt(kv_reclaim_stats(h.kv).garbage_bytes, COLD * VALUE_BYTES / 5);
    }
}

Test(kv_reclaim, hot_keys_do_not_make_the_cold_ones_be_read)
{
    enum { COLD = 3000, PUTS = 12000 };

    for (int i = 0; i < COLD; i++)
        put("cold", i);
    for (int i = 1; i <= PUTS; i++) {
        put("hot", i % 10);
        if (i % 500 == 0)
            put("cold", i / 5); /* Most cold extents have a little garbage. */
        if (i % 100 == 0)
            compact_and_reclaim();
    }
    cr_expect_gt(kv_reclaim_stats(h.kv).reclaimed_bytes, (PUTS - COLD) * VALUE_BYTES);
    cr_expect_lt(read_count, 2 * PUTS + COLD);
}

Test(kv_reclaim, a_deletion_outlives_a_put_in_an_extent_that_is_not_worth_erasing)
{
    for (int i = 0; i < 100; i++)
        put("cold", i);
    for (int i = 1; i <= 2000; i++) {
        put("hot", 0);
        if (i == 200)
            harness_delete(&h, "cold50", "");
        if (i % 100 == 0)
            compact_and_reclaim();
    }
    cr_assert_eq(stats().key_count, 100);
    reopen_without_checkpoint();
    cr_expect_eq(stats().key_count, 100);
    cr_expect_lt(stats().record_bytes, 101 * (VALUE_BYTES + 30), "garbage is not in use");
}

Test(kv_reclaim, deletions_that_wait_for_cold_garbage_do_not_pile_up)
{
    for (int i = 0; i < 100; i++)
        put("cold", i);
    put("cold", 0);
    for (int i = 1; i <= 20000; i++) {
        cr_assert_eq(harness_put(&h, key_of("a-short-lived-key/", i), "v"), OUT_OK);
        harness_delete(&h, key_of("a-short-lived-key/", i), "");
        if (i % 200 == 0)
            compact_and_reclaim();
    }
    reopen_without_checkpoint();
    cr_expect_eq(stats().key_count, 100);
}

Test(kv_reclaim, garbage_is_remembered_across_a_start)
{
    for (int i = 0; i < 60; i++)
        put("k", 0);
    cr_assert_eq(harness_compact(&h, h.kv->revision), OUT_OK);
    harness_finish_compaction(&h);
    harness_checkpoint(&h);
    harness_close(&h);
    engine_mem_kill(h.engine);
    cr_assert_eq(harness_open(&h), 0);
    cr_expect_not(kv_compact_unfinished(h.kv), "the checkpoint is compacted already");
    cr_expect(harness_reclaim(&h, KV_RECLAIM_CHEAP));
    cr_expect_eq(engine_mem_record_count(h.engine, KV_RECORD_KEY_BYTES), 1);
}

Test(kv_reclaim, the_extents_of_many_checkpoints_are_joined)
{
    for (int i = 0; i < 2000; i++) {
        cr_assert_eq(harness_put(&h, key_of("k", i), "v"), OUT_OK);
        harness_place_checkpoint(&h);
        harness_reclaim(&h, KV_RECLAIM_BUDGET);
        cr_assert_lt(h.kv->extents.count, 300);
    }
}

/* ---- beside views ---- */

enum { VIEWED_KEYS = 2000, VIEWED_BYTES = VIEWED_KEYS * VALUE_BYTES };

static void replace_all_keys(void)
{
    for (int i = 0; i < VIEWED_KEYS; i++)
        put("k", i);
    cr_assert_eq(harness_compact(&h, h.kv->revision), OUT_OK);
    harness_finish_compaction(&h);
    for (int rounds = 0; harness_reclaim(&h, KV_RECLAIM_CHEAP); rounds++)
        cr_assert_lt(rounds, 20, "garbage that has to wait causes no rounds");
}

static struct kv_view *ready_view(void)
{
    struct kv_view *view = kv_view_new(h.kv, KV_VIEW_STREAM);

    cr_assert(kv_view_ready(view));
    return view;
}

Test(kv_reclaim, a_removal_waits_for_a_view_only_until_that_is_ready)
{
    struct kv_view *view;

    for (int i = 0; i < 10; i++)
        put("k", 0);
    view = kv_view_new(h.kv, KV_VIEW_STREAM);
    cr_assert_eq(harness_compact(&h, h.kv->revision), OUT_OK);
    harness_finish_compaction(&h);
    cr_assert_lt(kv_compact_finished_revision(h.kv), h.kv->revision);
    cr_assert_not(kv_compact_awaits_pin(h.kv, h.kv->revision), "its turn may be far off");
    cr_assert_not(kv_view_prepare(view, 0));
    cr_assert(kv_compact_awaits_pin(h.kv, h.kv->revision));
    cr_assert(kv_view_ready(view));
    cr_assert_not(kv_compact_awaits_pin(h.kv, h.kv->revision));
    harness_finish_compaction(&h);
    cr_assert_eq(kv_compact_finished_revision(h.kv), h.kv->revision);
    kv_view_free(view);
}

/* Returns the number of versions. */
static int read_piece(struct kv_view *view, size_t bytes)
{
    struct kv_viewed v;
    int count = 0;

    kv_view_begin_piece(view, bytes);
    while (kv_view_next(view, &v) == 1)
        count++;
    kv_view_end_piece(view);
    cr_assert_eq(engine_mem_corruption_count(h.engine), 0);
    return count;
}

Test(kv_reclaim, what_a_view_has_passed_is_erased)
{
    struct kv_view *view;
    int count = 0;

    replace_all_keys();
    view = ready_view();
    for (int quarter = 1; quarter < 4; quarter++) {
        uint64_t unread = VIEWED_BYTES / 4 * (uint64_t)(4 - quarter);

        count += read_piece(view, VIEWED_BYTES / 4);
        replace_all_keys();
        cr_expect_geq(kv_reclaim_stats(h.kv).viewed_bytes, unread);
        cr_expect_lt(engine_mem_bytes(h.engine), (VIEWED_BYTES + unread) * 5 / 4);
    }
    cr_assert_eq(count + read_piece(view, SIZE_MAX), VIEWED_KEYS);
    kv_view_free(view);
}

Test(kv_reclaim, a_hash_of_a_held_revision_does_not_keep_all_files)
{
    struct kv_view *download, *hash;
    int64_t revision;

    for (int i = 0; i < 5 * VIEWED_KEYS; i++)
        put("k", i % VIEWED_KEYS);
    revision = h.kv->revision;
    cr_assert_eq(harness_compact(&h, revision), OUT_OK);
    harness_finish_compaction(&h);
    download = ready_view();
    put("k", 0);
    cr_assert_not(kv_reclaim_may_hold(h.kv, h.kv->revision, UINT64_MAX), "it is within the budget");
    hash = kv_view_new_hashed(h.kv, revision, revision, revision);
    cr_assert(kv_view_ready(hash));
    kv_view_free(download);
    cr_expect_not(list_empty(&h.kv->reclaim.holds));
    kv_view_free(hash);
}

Test(kv_reclaim, views_that_overlap_do_not_keep_the_garbage_forever)
{
    struct kv_view *views[3] = {0};

    for (size_t i = 0; i < 12; i++) {
        struct kv_view **view = &views[i % ARRAY_LEN(views)];

        replace_all_keys();
        cr_assert_lt(engine_mem_bytes(h.engine), 4 * VIEWED_BYTES);
        cr_assert(*view == NULL || read_piece(*view, SIZE_MAX) == VIEWED_KEYS);
        kv_view_free(*view);
        *view = ready_view();
    }
    for (size_t i = 0; i < ARRAY_LEN(views); i++)
        kv_view_free(views[i]);
}
