/*
 * Drives the keyspace's rounds of erasing (kv_reclaim.h), and has LevelDB merge the erased ranges.
 * LevelDB would not do that by itself: with ascending keys its merges follow the newest tables and
 * never return to the oldest.
 *
 * A merge that a stop interrupted, or that release 0.1.0 never made, leaves tables that are
 * larger than their records, and an iterator keeps merged tables on disk. Both are looked for whenever the files are much larger than expected.
 *
 * During a merge the next extents are scanned, but nothing is erased. Each table with new deletes would overlap its range, so LevelDB
 * would repeat the first level forever, with ever more data, until writes stop.
 */
#include "stored/upkeep/reclaim.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/engine/engine_merge.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv.h"
#include "stored/kv/disk/kv_reclaim.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/checkpoint.h"
#include "stored/upkeep/throttle.h"

enum {
    STEP_RECORDS = 96,
    CHECK_MS = 20,        /* between checks of the budget, while there is work */
    LARGE_CHECK_MS = 500, /* A check looks at every extent. */
    IDLE_CHECK_MS = 1000,
    CHEAP_ROUND_MS = 20000, /* after any other round */
    SEARCH_MS = 20000,      /* between searches for oversized tables */
    UNMERGED_BYTES_MIN = 4 << 20,
    UNMERGED_BYTES_MAX = 256 << 20,  /* a longer round merges on its way */
    LARGE_UNMERGED_BYTES = 32 << 20, /* There one batch of deletes is enough for a merge. */
    UNEXPECTED_BYTES = 32 << 20,     /* more than write buffers, MANIFEST and info logs take */
    OVERSIZE_BYTES = 256 << 10,
};

struct stored_reclaim {
    struct stored_reclaim_args args;
    struct loop_timer *timer;
    uint64_t checked_ms, round_ms, searched_ms;
    bool is_merging;
    void (*all_done)(void *user); /* NULL: nobody asks for everything */
    void *all_user;
    bool is_all_flushed, is_all_begun, is_all_merged;
    uint64_t round_count;
    struct throttle throttle;
    struct kv_reclaim_stats records;
    uint64_t surveyed_ms; /* when `records` was taken */
    struct throttle_pauses pauses;
    uint64_t throttled_ms; /* when they were last set */
    uint64_t throttled_total_ms;
};

static struct kv *kv_of(const struct stored_reclaim *reclaim)
{
    return stored_state_kv(reclaim->args.state);
}

static bool is_large(const struct stored_reclaim *reclaim)
{
    return engine_leveldb_kv(stored_state_engine(reclaim->args.state))->is_large;
}

/* ---- merging ---- */

static void on_merged(void *user);

static void add_range(void *user, struct bytes from, struct bytes to, uint64_t stored_bytes)
{
    engine_merge_add_range(user, from, to, 0);
}

static void add_range_if_oversized(void *user, struct bytes from, struct bytes to,
                                   uint64_t stored_bytes)
{
    engine_merge_add_range(user, from, to, stored_bytes + stored_bytes / 4 + OVERSIZE_BYTES);
}

static void merge(struct stored_reclaim *reclaim, struct buf *ranges)
{
    reclaim->is_merging = true;
    kv_reclaim_set_merging(kv_of(reclaim), true);
    engine_leveldb_merge(stored_state_engine(reclaim->args.state), ranges, on_merged, reclaim);
}

static void merge_erased(struct stored_reclaim *reclaim)
{
    struct buf ranges = BUF_INIT;

    kv_reclaim_take_erased(kv_of(reclaim), add_range, &ranges);
    merge(reclaim, &ranges);
}

static void merge_oversized(struct stored_reclaim *reclaim)
{
    struct buf ranges = BUF_INIT;

    reclaim->searched_ms = loop_now_ms(reclaim->args.loop);
    kv_reclaim_visit_all(kv_of(reclaim), add_range_if_oversized, &ranges);
    merge(reclaim, &ranges);
}

static bool has_unexpected_files(const struct stored_reclaim *reclaim)
{
    uint64_t expected = kv_reclaim_stats(kv_of(reclaim)).stored_bytes;
    struct engine_leveldb_stats engine;

    engine_leveldb_get_stats(stored_state_engine(reclaim->args.state), &engine);
    return engine.disk_bytes >= expected + expected / 8 + UNEXPECTED_BYTES;
}

static void on_merged(void *user)
{
    struct stored_reclaim *reclaim = user;

    reclaim->is_merging = false;
    kv_reclaim_set_merging(kv_of(reclaim), false);
    reclaim->checked_ms = 0;
    stored_turn_request(reclaim->args.turn);
    if (reclaim->is_all_merged) {
        reclaim->is_all_begun = reclaim->is_all_merged = false;
        kv_reclaim_forbid_holds(kv_of(reclaim), false);
        TAKE(reclaim->all_done)(reclaim->all_user);
    } else if (reclaim->is_all_begun && kv_reclaim_need(kv_of(reclaim)) == KV_RECLAIM_DONE) {
        reclaim->is_all_merged = true;
        merge_oversized(reclaim);
    }
}

/* ---- rounds ---- */

static bool begin_round(struct stored_reclaim *reclaim, uint64_t now)
{
    enum kv_reclaim_goal goal = KV_RECLAIM_BUDGET;

    if (reclaim->all_done != NULL)
        goal = KV_RECLAIM_ALL;
    else if (now - reclaim->round_ms >= CHEAP_ROUND_MS)
        goal = KV_RECLAIM_CHEAP;
    if (!kv_reclaim_begin(kv_of(reclaim), goal))
        return false;
    reclaim->is_all_begun = goal == KV_RECLAIM_ALL;
    reclaim->round_ms = now;
    reclaim->round_count++;
    return true;
}

/* Between rounds; the next may get its checkpoint during a merge. A merge takes only what the engine has written. */
static void check(struct stored_reclaim *reclaim)
{
    uint64_t now = loop_now_ms(reclaim->args.loop);
    struct kv *kv = kv_of(reclaim);

    if ((reclaim->is_merging && reclaim->all_done != NULL) || !kv_reclaim_is_written(kv))
        return;
    if (!reclaim->is_merging &&
        (reclaim->is_all_begun || kv_reclaim_unmerged_bytes(kv) >= UNMERGED_BYTES_MIN)) {
        merge_erased(reclaim);
        return;
    }
    if (reclaim->all_done != NULL && !reclaim->is_all_flushed) {
        /* A value and its delete in one table of the lowest level would never be merged. */
        reclaim->is_all_flushed = true;
        merge(reclaim, &BUF_INIT);
        return;
    }
    if (now - reclaim->checked_ms < (is_large(reclaim) ? LARGE_CHECK_MS : CHECK_MS))
        return;
    reclaim->checked_ms = now;
    if (begin_round(reclaim, now))
        stored_turn_request(reclaim->args.turn);
    else if (!reclaim->is_merging &&
             (reclaim->searched_ms == 0 || now - reclaim->searched_ms >= SEARCH_MS) &&
             has_unexpected_files(reclaim))
        merge_oversized(reclaim);
}

static void erase_slice(struct stored_reclaim *reclaim)
{
    uint64_t deadline = stored_turn_take_slice(reclaim->args.turn);
    struct kv *kv = kv_of(reclaim);
    int r = 0;

    while (r == 0 && kv_reclaim_need(kv) == KV_RECLAIM_STEP && loop_clock_ns() < deadline)
        r = kv_reclaim_step(kv, STEP_RECORDS);
    if (r < 0) {
        CLEANUP(freep) char *text = xasprintf("reclaiming disk space: %s", strerror(-r));

        stored_turn_fatal(reclaim->args.turn, text);
    }
}

static void set_throttle(struct stored_reclaim *reclaim)
{
    struct engine_leveldb *engine = stored_state_engine(reclaim->args.state);
    uint64_t now = loop_now_ms(reclaim->args.loop);
    struct kv *kv = kv_of(reclaim);
    struct engine_leveldb_stats files;
    struct throttle_sample sample;
    struct kv_stats stats;
    uint64_t viewed;

    if (now - reclaim->throttled_ms < CHECK_MS)
        return;
    reclaim->throttled_total_ms += reclaim->pauses.engine > 0 ? now - reclaim->throttled_ms : 0;
    reclaim->throttled_ms = now;
    if (!is_large(reclaim) || now - reclaim->surveyed_ms >= LARGE_CHECK_MS) {
        reclaim->surveyed_ms = now;
        reclaim->records = kv_reclaim_stats(kv);
    }
    engine_leveldb_get_stats(engine, &files);
    kv_get_stats(kv, &stats);
    viewed = reclaim->records.viewed_bytes; /* Slower writes would not free that any sooner. */
    sample = (struct throttle_sample){
        .now_ms = now,
        .disk_bytes = files.disk_bytes - MIN(viewed, files.disk_bytes),
        .stored_bytes = reclaim->records.stored_bytes - viewed,
        .garbage_bytes = reclaim->records.garbage_bytes - viewed,
        .cheap_bytes = reclaim->records.cheap_bytes,
        .used_bytes = stats.record_bytes,
        .put_total = stats.put_total,
        .put_bytes = stats.put_bytes,
        .is_large = is_large(reclaim),
        .is_reclaiming = reclaim->is_merging || kv_reclaim_need(kv) != KV_RECLAIM_DONE,
    };
    reclaim->pauses = throttle_update(&reclaim->throttle, &sample);
    kv_reclaim_set_paced(kv, reclaim->all_done == NULL && throttle_has_room(&sample));
    engine_leveldb_throttle(engine, reclaim->pauses.engine);
    stored_turn_set_hurried(reclaim->args.turn, reclaim->pauses.entries > 0);
}

uint64_t stored_reclaim_pause_ns(const struct stored_reclaim *reclaim, uint64_t entry_bytes)
{
    return entry_bytes * reclaim->pauses.entries * 1000 >> 20;
}

void stored_reclaim_work(struct stored_reclaim *reclaim)
{
    struct kv *kv = kv_of(reclaim);

    if (stored_turn_has_failed(reclaim->args.turn) || stored_turn_is_stopping(reclaim->args.turn))
        return;
    set_throttle(reclaim);
    switch (kv_reclaim_need(kv)) {
    case KV_RECLAIM_DONE:
        check(reclaim);
        break;
    case KV_RECLAIM_STEP:
        if (!reclaim->is_merging && !reclaim->is_all_begun &&
            kv_reclaim_unmerged_bytes(kv) >=
                (is_large(reclaim) ? LARGE_UNMERGED_BYTES : UNMERGED_BYTES_MAX))
            merge_erased(reclaim);
        else
            erase_slice(reclaim);
        break;
    case KV_RECLAIM_SYNC:
        engine_leveldb_sync_written(stored_state_engine(reclaim->args.state));
        break;
    case KV_RECLAIM_CHECKPOINT:
        stored_checkpoint_hurry(reclaim->args.checkpoint);
        break;
    case KV_RECLAIM_WAIT:
        break;
    }
}

static void on_timer(void *user)
{
    struct stored_reclaim *reclaim = user;

    if (kv_of(reclaim) != NULL)
        stored_reclaim_work(reclaim);
}

void stored_reclaim_all(struct stored_reclaim *reclaim, void (*done)(void *user), void *user)
{
    assert(reclaim->all_done == NULL);
    reclaim->all_done = done;
    reclaim->all_user = user;
    kv_reclaim_forbid_holds(kv_of(reclaim), true);
    reclaim->is_all_flushed = false;
    reclaim->checked_ms = 0;
    stored_turn_request(reclaim->args.turn);
}

void stored_reclaim_abandon(struct stored_reclaim *reclaim)
{
    kv_reclaim_cancel(kv_of(reclaim));
    kv_reclaim_forbid_holds(kv_of(reclaim), false);
    kv_reclaim_set_merging(kv_of(reclaim), false);
    reclaim->is_merging = reclaim->is_all_begun = reclaim->is_all_merged = false;
    reclaim->all_done = NULL;
    reclaim->searched_ms = reclaim->surveyed_ms = 0;
    reclaim->throttle = (struct throttle){0};
    reclaim->pauses = (struct throttle_pauses){0};
}

void stored_reclaim_metrics(const struct stored_reclaim *reclaim, struct buf *b)
{
    struct kv_reclaim_stats stats = kv_reclaim_stats(kv_of(reclaim));

    metrics_u64(b, "conclave_stored_garbage_bytes", "gauge",
                "Bytes of compacted history and old log records that are still on disk.",
                stats.garbage_bytes);
    metrics_u64(b, "conclave_stored_reclaimed_bytes_total", "counter",
                "Bytes of compacted history and old log records that were erased from the disk.",
                stats.reclaimed_bytes);
    metrics_u64(b, "conclave_stored_reclaim_rounds_total", "counter",
                "Rounds begun to erase compacted history and old log records from the disk.",
                reclaim->round_count);
    metrics_u64(b, "conclave_stored_reclaim_throttling", "gauge",
                "1 while writes are slowed down so that the reclaiming of disk space keeps up.",
                reclaim->pauses.engine > 0);
    metrics_seconds(
        b, "conclave_stored_reclaim_throttled_seconds_total", "counter",
        "Time for which writes were slowed down so that the reclaiming of disk space keeps up.",
        (double)reclaim->throttled_total_ms / 1000);
}

struct stored_reclaim *stored_reclaim_new(const struct stored_reclaim_args *args)
{
    struct stored_reclaim *reclaim = xcalloc(1, sizeof(*reclaim));

    reclaim->args = *args;
    reclaim->round_ms = loop_now_ms(args->loop);
    reclaim->timer = loop_timer_new(args->loop, "reclaim", on_timer, reclaim);
    loop_timer_start_chore(reclaim->timer, IDLE_CHECK_MS);
    return reclaim;
}

void stored_reclaim_free(struct stored_reclaim *reclaim)
{
    if (reclaim == NULL)
        return;
    loop_timer_free(reclaim->timer);
    free(reclaim);
}
