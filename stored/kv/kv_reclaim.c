/*
 * Erases one run of chosen extents at a time (kv_reclaim_plan.c chooses them):
 *
 *     NEXT -> SCAN (verify the digest, ask the index about each version) -> ERASE (one batch)
 *       ^------------------------ when that batch is durable -----------------'
 *
 * The batch has the deletes, the new digests and the checkpoint's mark, so a crash keeps all of it or
 * nothing. Only extents before the checkpoint in place are touched, so a start never misses a record
 * that it has to replay.
 *
 * The record of a deletion must outlive the puts of its key, or a start without a checkpoint would
 * revive the key. Which garbage belongs to which key is not known, so a deletion goes only when no
 * put that was dropped with it or before it is left in any earlier extent.
 */
#include "stored/kv/kv_reclaim.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/kv_scan.h"

enum {
    RUN_EXTENTS_MAX = 16,
    /* LevelDB needs about 30 ms for so many deletes, and later entries queue up behind them. */
    RUN_RECORDS_MAX = 2 * KV_EXTENT_RECORDS,
    BATCH_RECORD_BYTES = 64, /* at least */
};

/* One extent of the run. */
struct part {
    struct kv_extent before; /* when the scan began */
    struct kv_extent after;  /* its dead bytes are those that the scan found and left */
};

struct kv_reclaim_run {
    struct kv_position start;
    struct kv_position placed;
    int64_t compacted;       /* the index had dropped everything up to here */
    int64_t deletions_below; /* the dead ones of lower revisions may go */
    struct kv_scan *scan;    /* NULL: the batch was handed over */
    struct part parts[RUN_EXTENTS_MAX];
    size_t part_count, at;
    struct buf batch;
    uint64_t erased_digest, erased_bytes, placed_batch_bytes;
};

/* A range whose deletes have been handed over. */
struct erased {
    struct kv_position after, last;
};

static void drop_run(struct kv *kv)
{
    struct kv_reclaim_run *run = TAKE(kv->reclaim.run);

    if (run == NULL)
        return;
    kv_scan_free(run->scan);
    buf_fini(&run->batch);
    free(run);
}

void kv_reclaim_cancel(struct kv *kv)
{
    kv->reclaim.in_round = false;
    drop_run(kv);
}

void kv_reclaim_hold(struct kv *kv, struct kv_hold *hold)
{
    list_push_back(&kv->reclaim.holds, &hold->node);
    if (kv->reclaim.run != NULL && kv->reclaim.run->scan != NULL)
        drop_run(kv);
    for (size_t i = 0; i < kv->extents.count; i++)
        if (kv_reclaim_is_held(kv, i))
            kv->extents.list[i].is_chosen = false;
}

void kv_reclaim_release(struct kv *kv, struct kv_hold *hold)
{
    if (list_empty(&hold->node))
        return;
    list_remove(&hold->node);
    kv->reclaim.is_owed = true;
    kv->reclaim.pays = false;
}

bool kv_reclaim_begin(struct kv *kv, enum kv_reclaim_goal goal)
{
    struct kv_reclaim *r = &kv->reclaim;

    assert(!r->in_round);
    r->goal = goal;
    r->is_planned = false;
    r->in_round = kv_reclaim_is_due(kv, goal, &r->needs_index);
    return r->in_round;
}

enum kv_reclaim_need kv_reclaim_need(const struct kv *kv)
{
    const struct kv_reclaim *r = &kv->reclaim;

    if (!r->in_round)
        return KV_RECLAIM_DONE;
    if (kv->placed.index < r->needs_index)
        return KV_RECLAIM_CHECKPOINT;
    if (kv_is_ending(kv) || !kv_reclaim_is_written(kv))
        return KV_RECLAIM_WAIT;
    if (r->run != NULL && r->run->scan != NULL)
        return kv_scan_waits(r->run->scan) ? KV_RECLAIM_WAIT : KV_RECLAIM_STEP;
    return kv->durable_sequence < kv->extents.erased_sequence ? KV_RECLAIM_SYNC : KV_RECLAIM_STEP;
}

/* ---- beginning a run ---- */

static void begin_run(struct kv *kv, size_t first)
{
    struct kv_reclaim_run *run = xcalloc(1, sizeof(*run));
    struct kv_extents *x = &kv->extents;
    uint64_t digest = 0, records = 0;

    run->start = kv_extents_start(x, first);
    run->placed = kv->placed;
    run->compacted = kv->compact.removed;
    run->deletions_below = kv_reclaim_deletions_below(kv, first);
    for (struct kv_extent *e = &x->list[first];
         e->is_chosen && run->part_count < RUN_EXTENTS_MAX && records < RUN_RECORDS_MAX; e++) {
        assert(!kv_reclaim_is_held(kv, (size_t)(e - x->list)));
        e->is_chosen = false;
        run->parts[run->part_count++] = (struct part){.before = *e, .after.end = e->end};
        digest += e->digest;
        records += e->version_count + e->batch_bytes / BATCH_RECORD_BYTES;
    }
    kv->reclaim.run = run;
    run->scan =
        kv_scan_new(&(struct kv_scan_args){.engine = kv->engine,
                                           .after = run->start,
                                           .last = run->parts[run->part_count - 1].before.end,
                                           .detail = KV_SCAN_KEYS,
                                           .digest = digest});
}

static void begin_next(struct kv *kv)
{
    if (!kv->reclaim.is_planned) {
        kv_reclaim_choose(kv, kv->reclaim.goal);
        kv->reclaim.pays = list_empty(&kv->reclaim.holds);
    }
    kv->reclaim.is_planned = true;
    for (size_t i = 0; i < kv->extents.count; i++) {
        if (kv->extents.list[i].is_chosen) {
            begin_run(kv, i);
            return;
        }
    }
    kv->reclaim.in_round = false;
    kv->reclaim.is_owed = kv->reclaim.is_owed && !kv->reclaim.pays;
}

/* ---- scanning ---- */

static void take_batch_record(struct kv_reclaim_run *run, struct kv_extent *after,
                              const struct kv_scanned *v)
{
    uint64_t bytes = v->size + KV_RECORD_OVERHEAD_BYTES;
    uint8_t key[KV_BATCH_KEY_BYTES];

    if (v->index >= run->placed.index) { /* A start continues from the checkpoint's own. */
        after->batch_bytes += bytes;
        run->placed_batch_bytes = bytes;
        return;
    }
    kv_batch_key(key, v->main, v->index);
    kv_batch_delete(&run->batch, bytes_of(key, sizeof(key)));
    run->erased_bytes += bytes;
}

static void take_version(struct kv *kv, struct kv_extent *after, const struct kv_scanned *v)
{
    struct kv_reclaim_run *run = kv->reclaim.run;
    const struct kv_entry *e = kv_index_find(&kv->index, v->data);
    /* The compact revision itself stays whole, for watchers that start there. */
    bool is_dead =
        v->main < kv->compact_revision && (e == NULL || !kv_entry_has(e, v->main, v->sub));
    uint8_t key[KV_RECORD_KEY_BYTES];

    if (!is_dead || (v->is_delete && v->main >= run->deletions_below)) {
        kv_extent_count_version(after, v->hash, v->size);
        after->dead_deletion_bytes += is_dead ? v->size + KV_RECORD_OVERHEAD_BYTES : 0;
        return;
    }
    kv_record_key(key, v->main, v->sub);
    kv_batch_delete(&run->batch, bytes_of(key, sizeof(key)));
    run->erased_digest += v->hash;
    run->erased_bytes += v->size + KV_RECORD_OVERHEAD_BYTES;
}

static void take_record(struct kv *kv, const struct kv_scanned *v)
{
    struct kv_reclaim_run *run = kv->reclaim.run;

    while (kv_position_cmp(run->parts[run->at].after.end, (struct kv_position){v->main, v->index}) <
           0)
        run->at++;
    if (v->is_batch)
        take_batch_record(run, &run->parts[run->at].after, v);
    else
        take_version(kv, &run->parts[run->at].after, v);
}

/* ---- erasing ---- */

static void note_erased(struct kv_reclaim *r, struct erased range, uint64_t bytes)
{
    /* The list must ascend, and a round that nobody merged after begins at the front again. */
    while (r->erased.len > 0) {
        struct erased last;

        memcpy(&last, r->erased.data + r->erased.len - sizeof(last), sizeof(last));
        if (kv_position_cmp(last.last, range.after) < 0)
            break;
        if (kv_position_cmp(last.after, range.after) < 0)
            range.after = last.after;
        if (kv_position_cmp(last.last, range.last) > 0)
            range.last = last.last;
        r->erased.len -= sizeof(last);
    }
    buf_append(&r->erased, &range, sizeof(range));
    r->unmerged_bytes += bytes;
    r->reclaimed_bytes += bytes;
}

/* Replaces the run's extents with what is left of them, and joins the small ones. The garbage still
 * counts, until settle_run. */
static size_t replace_extents(struct kv *kv, size_t first)
{
    struct kv_reclaim_run *run = kv->reclaim.run;
    struct kv_extents *x = &kv->extents;
    struct kv_extent left[RUN_EXTENTS_MAX];
    size_t count = 0;

    for (size_t i = 0; i < run->part_count; i++) {
        struct kv_extent e = run->parts[i].after, joined = count > 0 ? left[count - 1] : e;

        e.dead_put_bytes = x->list[first + i].dead_put_bytes;
        e.dead_deletion_bytes = x->list[first + i].dead_deletion_bytes;
        e.erased_revision = x->list[first + i].erased_revision;
        kv_extent_join(&joined, &e);
        if (count == 0 || kv_extent_is_full(x, &joined)) {
            left[count++] = e;
            continue;
        }
        kv_extents_delete(left[count - 1].end, &run->batch);
        left[count - 1] = joined;
    }
    kv_extents_replace(x, first, run->part_count, left, count);
    return count;
}

static void erase_run(struct kv *kv)
{
    struct kv_reclaim_run *run = kv->reclaim.run;
    struct kv_extents *x = &kv->extents;
    size_t first = kv_extents_find(x, run->parts[0].before.end);
    size_t count = replace_extents(kv, first);

    kv_scan_free(TAKE(run->scan));
    if (run->placed.index == kv->placed.index && run->placed_batch_bytes > 0)
        kv->reclaim.placed_batch_bytes = run->placed_batch_bytes;
    if (run->batch.len == 0)
        return;
    for (size_t i = first; i < first + count; i++)
        kv_extents_put(x, i, &run->batch);
    kv_checkpoint_put_mark(kv, &run->batch);
    x->erased += run->erased_digest;
    x->erased_sequence = kv_hand_over(kv, &run->batch);
    if (run->erased_bytes > 0)
        note_erased(&kv->reclaim, (struct erased){run->start, x->list[first + count - 1].end},
                    run->erased_bytes);
}

/* The deletes are durable. What was dropped since the scan began may have been left. */
static void settle_run(struct kv *kv)
{
    const struct kv_reclaim_run *run = kv->reclaim.run;

    for (size_t i = 0; i < run->part_count; i++) {
        const struct part *p = &run->parts[i];
        struct kv_extent *e = &kv->extents.list[kv_extents_find(&kv->extents, p->after.end)];

        e->dead_put_bytes -= p->before.dead_put_bytes;
        e->dead_deletion_bytes += p->after.dead_deletion_bytes - p->before.dead_deletion_bytes;
        e->erased_revision = run->compacted;
    }
    drop_run(kv);
}

static int scan_some(struct kv *kv, size_t max_records)
{
    struct kv_scan *scan = kv->reclaim.run->scan;
    struct bytes keys[KV_INDEX_PREFETCH_MAX];
    struct kv_scanned v;
    int r = 1;

    for (size_t i = 0; i < max_records && r == 1; i++) {
        if (i % ARRAY_LEN(keys) == 0)
            kv_index_prefetch(&kv->index, keys, kv_scan_peek(scan, keys, ARRAY_LEN(keys)));
        r = kv_scan_next(scan, &v);
        if (r == 1)
            take_record(kv, &v);
    }
    if (r == 0)
        erase_run(kv);
    return r < 0 && r != -EAGAIN ? r : 0;
}

int kv_reclaim_step(struct kv *kv, size_t max_records)
{
    assert(!kv->in_turn);
    if (kv_reclaim_need(kv) != KV_RECLAIM_STEP)
        return 0;
    if (kv->reclaim.run == NULL)
        begin_next(kv);
    else if (kv->reclaim.run->scan != NULL)
        return scan_some(kv, max_records);
    else
        settle_run(kv);
    return 0;
}

/* ---- ranges for the engine ---- */

static void visit_log(struct erased range, uint64_t bytes, kv_range_visitor visit, void *user)
{
    uint8_t from[KV_BATCH_KEY_BYTES], to[KV_BATCH_KEY_BYTES];

    kv_batch_key(from, range.after.revision, range.after.index + 1);
    kv_batch_key(to, range.last.revision, range.last.index);
    visit(user, bytes_of(from, sizeof(from)), bytes_of(to, sizeof(to)), bytes);
}

uint64_t kv_reclaim_unmerged_bytes(const struct kv *kv)
{
    return kv->reclaim.unmerged_bytes;
}

bool kv_reclaim_is_written(const struct kv *kv)
{
    return kv_has_written(kv, kv->reclaim.tables_sequence);
}

void kv_reclaim_take_erased(struct kv *kv, kv_range_visitor visit, void *user)
{
    struct kv_reclaim *r = &kv->reclaim;
    struct erased range;

    if (r->goal == KV_RECLAIM_ALL && r->has_unknown_deletes) {
        r->has_unknown_deletes = false;
        kv_reclaim_visit_all(kv, visit, user);
    } else {
        if (r->tables_from.len > 0)
            visit(user, buf_bytes(&r->tables_from), buf_bytes(&r->tables_to), 0);
        for (size_t at = 0; at < r->erased.len; at += sizeof(range)) {
            memcpy(&range, r->erased.data + at, sizeof(range));
            visit_log(range, 0, visit, user);
        }
    }
    buf_clear(&r->tables_from);
    buf_clear(&r->tables_to);
    buf_clear(&r->erased);
    r->unmerged_bytes = 0;
}

void kv_reclaim_visit_all(const struct kv *kv, kv_range_visitor visit, void *user)
{
    const struct kv_extents *x = &kv->extents;

    visit(user, KV_META_KEY(""), KV_META_KEY("\xff"), kv_tables_bytes(kv));
    for (size_t i = 0; i < x->count; i++) {
        struct erased range = {kv_extents_start(x, i), x->list[i].end};

        if (i + 1 == x->count)
            range.last = (struct kv_position){kv->revision, kv->applied_index + 1};
        visit_log(range, x->list[i].version_bytes + x->list[i].batch_bytes, visit, user);
    }
}
