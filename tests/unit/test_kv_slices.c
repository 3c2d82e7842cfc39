/* No step of a hash, a sweep or a checkpoint grows with the data that it has to pass. */
#include <criterion/criterion.h>
#include <errno.h>
#include <string.h>

#include "lib/util/macros.h"
#include "stored/engine/engine_mem.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "tests/unit/kv_harness.h"

static struct harness h;
static const struct kv_engine_ops *plain_ops;
static struct kv_engine_ops held_ops;
static struct kv_engine_job job; /* run == NULL: none waits */
static bool in_job;

static void setup(void)
{
    harness_init(&h, false);
    plain_ops = engine_mem_kv(h.engine)->ops;
}

static void teardown(void)
{
    harness_fini(&h);
}

TestSuite(kv_slices, .init = setup, .fini = teardown);

/* ---- scans ---- */

static void hold_job(struct kv_engine *e, const struct kv_engine_job *submitted)
{
    cr_assert(job.run == NULL);
    job = *submitted;
}

static void run_job(void)
{
    struct kv_engine_job taken = job;

    cr_assert(taken.run != NULL);
    job.run = NULL;
    in_job = true;
    taken.run(taken.arg);
    in_job = false;
    taken.done(taken.arg);
}

static void seek_in_job(struct kv_engine_iter *it, struct bytes key)
{
    cr_assert(in_job, "an iterator seeks on the loop");
    plain_ops->iter_seek(it, key);
}

static void next_in_job(struct kv_engine_iter *it)
{
    cr_assert(in_job, "an iterator moves on the loop");
    plain_ops->iter_next(it);
}

static int unreadable(const struct kv_engine_iter *it)
{
    return -EIO;
}

static void hold_jobs(void)
{
    held_ops = *plain_ops;
    held_ops.submit = hold_job;
    held_ops.iter_seek = seek_in_job;
    held_ops.iter_next = next_in_job;
    engine_mem_kv(h.engine)->ops = &held_ops;
}

static void put_several_chunks(void)
{
    char value[10000] = "";

    memset(value, 'v', sizeof(value) - 1);
    for (int i = 0; i < 100; i++)
        harness_put(&h, "k", value);
}

static int hash_into(struct buf *message)
{
    struct kv_hash *hash;
    int r;

    cr_assert_eq(kv_hash_new(h.kv, 0, &harness_header, &hash), OUT_OK);
    while ((r = kv_hash_step(hash, 7, message)) == 1) {
        if (!kv_hash_waits(hash))
            continue;
        harness_put(&h, "later", "v");
        run_job();
    }
    kv_hash_free(hash);
    return r;
}

Test(kv_slices, a_hash_reads_the_engine_in_jobs)
{
    CLEANUP(buf_fini) struct buf at_once = BUF_INIT;
    CLEANUP(buf_fini) struct buf in_jobs = BUF_INIT;

    put_several_chunks();
    cr_assert_eq(hash_into(&at_once), 0);
    hold_jobs();
    cr_assert_eq(hash_into(&in_jobs), 0);
    cr_assert(bytes_eq(buf_bytes(&at_once), buf_bytes(&in_jobs)));
    held_ops.iter_result = unreadable;
    cr_assert_eq(hash_into(&in_jobs), -EIO);
}

Test(kv_slices, a_removal_during_a_hash_does_not_change_it)
{
    CLEANUP(buf_fini) struct buf alone = BUF_INIT;
    CLEANUP(buf_fini) struct buf beside = BUF_INIT;
    struct kv_hash *hash;

    put_several_chunks();
    cr_assert_eq(harness_compact(&h, 80), OUT_OK);
    cr_assert_eq(hash_into(&alone), 0);
    cr_assert_eq(kv_hash_new(h.kv, 0, &harness_header, &hash), OUT_OK);
    cr_assert_eq(harness_compact(&h, 100), OUT_OK);
    while (kv_hash_step(hash, 7, &beside) == 1)
        harness_finish_compaction(&h);
    kv_hash_free(hash);
    cr_assert(bytes_eq(buf_bytes(&alone), buf_bytes(&beside)));
}

Test(kv_slices, a_hash_may_end_before_its_job)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    struct kv_hash *hash;

    put_several_chunks();
    hold_jobs();
    cr_assert_eq(kv_hash_new(h.kv, 0, &harness_header, &hash), OUT_OK);
    cr_assert_eq(kv_hash_step(hash, 7, &message), 1);
    kv_hash_free(hash);
    run_job();
    cr_assert(job.run == NULL);
}

Test(kv_slices, reclaiming_reads_the_engine_in_jobs)
{
    size_t job_count = 0;

    put_several_chunks();
    cr_assert_eq(harness_compact(&h, h.kv->revision - 2), OUT_OK);
    harness_finish_compaction(&h);
    harness_place_checkpoint(&h);
    hold_jobs();
    cr_assert(kv_reclaim_begin(h.kv, KV_RECLAIM_ALL));
    while (kv_reclaim_need(h.kv) != KV_RECLAIM_DONE) {
        if (kv_reclaim_need(h.kv) == KV_RECLAIM_WAIT) {
            run_job();
            job_count++;
        }
        cr_assert_eq(kv_reclaim_step(h.kv, 1000), 0);
        kv_on_durable(h.kv, engine_mem_sync(h.engine));
    }
    cr_assert_gt(job_count, 0);
    cr_assert_eq(engine_mem_record_count(h.engine, KV_RECORD_KEY_BYTES), 3);
}

/* ---- long histories ---- */

enum { VERSIONS = 20000, STEP_BYTES_MAX = 100000 };

static void put_long_histories(void)
{
    harness_put(&h, "a", "short");
    harness_put(&h, "hot0", "short");
    for (int i = 0; i < VERSIONS; i++) {
        harness_put(&h, "hot", "v");
        harness_put(&h, "last", "v");
        if (i % 3000 == 0)
            harness_delete(&h, "hot", "");
    }
}

static void read_all_at(int64_t revision, struct buf *answers)
{
    const struct kv_range_request all = {
        .key = KEY("a"), .range_end = KEY("z"), .revision = revision};

    cr_assert_eq(harness_range(&h, &all, 0), OUT_OK);
    buf_append_bytes(answers, buf_bytes(&h.answer));
}

Test(kv_slices, a_checkpoint_copies_long_histories_beside_puts_and_a_compaction)
{
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    CLEANUP(buf_fini) struct buf after = BUF_INIT;
    struct kv_checkpoint *c;
    uint64_t index;
    int r;

    put_long_histories();
    cr_assert_eq(harness_compact(&h, VERSIONS), OUT_OK);
    kv_on_durable(h.kv, engine_mem_sync(h.engine));
    c = kv_checkpoint_new(h.kv);
    index = kv_checkpoint_index(c);
    do {
        size_t at = h.checkpoint.len;

        r = kv_checkpoint_step(c, 100, &h.checkpoint);
        cr_assert_lt(h.checkpoint.len - at, STEP_BYTES_MAX);
        for (int i = 0; i < 1000; i++)
            harness_put(&h, "hot", "later");
        kv_compact_step(h.kv, 7);
    } while (r == 1);
    cr_assert_eq(r, 0);
    kv_checkpoint_free(c);
    harness_finish_compaction(&h);
    cr_assert_not(kv_compact_unfinished(h.kv));
    for (int64_t at = VERSIONS; at <= h.kv->revision; at += 97)
        read_all_at(at, &before);

    harness_close(&h);
    engine_mem_kill(h.engine);
    cr_assert_eq(harness_open(&h), 0);
    cr_assert_eq(h.kv->loaded_index, index);
    for (int64_t at = VERSIONS; at <= h.kv->revision; at += 97)
        read_all_at(at, &after);
    cr_assert(bytes_eq(buf_bytes(&before), buf_bytes(&after)));
}

Test(kv_slices, an_abandoned_checkpoint_lets_the_compaction_go_on)
{
    struct kv_checkpoint *c;

    put_long_histories();
    cr_assert_eq(harness_compact(&h, VERSIONS), OUT_OK);
    kv_on_durable(h.kv, engine_mem_sync(h.engine));
    c = kv_checkpoint_new(h.kv);
    while (kv_compact_pending(h.kv))
        cr_assert_eq(kv_checkpoint_step(c, 100, &h.checkpoint), 1);
    kv_checkpoint_free(c);
    cr_assert(kv_compact_pending(h.kv));
}

Test(kv_slices, a_checkpoint_has_the_leases_of_its_moment_without_reading_the_engine)
{
    CLEANUP(buf_fini) struct buf grant = grant_body(7);
    CLEANUP(buf_fini) struct buf put =
        put_body(&(struct kv_put_request){.key = KEY("k"), .lease = 7});
    CLEANUP(buf_fini) struct buf expected = BUF_INIT;

    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_GRANT, buf_bytes(&grant)), OUT_OK);
    for (int deletes = 0; deletes < 2; deletes++) {
        struct kv_checkpoint *c;
        struct kv_stats before, after;

        cr_assert_eq(harness_apply(&h, PROTO_KIND_PUT, buf_bytes(&put)), OUT_OK);
        harness_checkpoint(&h);
        buf_fini(&expected);
        expected = h.checkpoint;
        h.checkpoint = BUF_INIT;
        c = kv_checkpoint_new(h.kv);
        cr_assert_eq(deletes ? harness_delete(&h, "k", "") : harness_put(&h, "k", "v"), OUT_OK);
        kv_get_stats(h.kv, &before);
        while (kv_checkpoint_step(c, 100, &h.checkpoint) == 1) {
        }
        kv_checkpoint_free(c);
        kv_get_stats(h.kv, &after);
        cr_assert_eq(after.cache_hits + after.cache_misses,
                     before.cache_hits + before.cache_misses);
        cr_assert(bytes_eq(buf_bytes(&h.checkpoint), buf_bytes(&expected)));
    }
}
