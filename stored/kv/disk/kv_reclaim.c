/*
 * Erases runs of adjacent chosen extents (kv_reclaim_plan.c chooses them), several in one batch:
 *
 *     NEXT -> SCAN a run (verify the digest, ask the index about each version) -> ERASE (the batch)
 *       ^------------ until the batch is full ---'                                  |
 *       '-------------------------- when the batch is durable ----------------------'
 *
 * The batch has the deletes, the new digests and the checkpoint's mark, so a crash keeps all of it or
 * nothing. Only extents before the checkpoint in place are touched, so a start never misses a record
 * that it has to replay.
 *
 * The record of a deletion must outlive the puts of its key, or a start without a checkpoint would
 * revive the key. Which garbage belongs to which key is not known, so a deletion goes only when no
 * put that was dropped with it or before it is left in any earlier extent.
 */
#include "stored/kv/disk/kv_reclaim.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/disk/kv_scan.h"

enum {
    RUN_EXTENTS_MAX = 16,
    /* LevelDB needs about 30 ms for so many deletes, and later entries queue up behind them. */
    RUN_RECORDS_MAX = 2 * KV_EXTENT_RECORDS,
    /* Each batch costs a merge through all levels, and a large store has a longer queue. */
    LARGE_BATCH_RUNS = 8,
    BATCH_ERASED_BYTES_MAX = 256 << 20,
    BATCH_RECORD_BYTES = 64, /* at least */
};

/* One extent of the run. */
struct part {
    struct kv_extent before; /* when the scan began */
    struct kv_extent after;  /* its dead bytes are those that the scan found and left */
};

struct kv_reclaim_run {
    struct list node;
    struct kv_position start;
    struct kv_position placed;
    int64_t compacted;       /* the index had dropped everything up to here */
    int64_t deletions_below; /* the dead ones of lower revisions may go */
    struct kv_scan *scan;    /* NULL: it has ended */
    struct part parts[RUN_EXTENTS_MAX];
    size_t part_count, at;
    uint64_t erased_digest, erased_bytes, placed_batch_bytes;
};

/* A range whose deletes have been handed over. */
struct erased {
    struct kv_position after, last;
};

static struct kv_reclaim_run *run_of(const struct list *node)
{
    return LIST_ENTRY(node, struct kv_reclaim_run, node);
}

static struct kv_reclaim_run *last_run(const struct kv *kv)
{
    return list_empty(&kv->reclaim.runs) ? NULL : run_of(kv->reclaim.runs.prev);
}

static struct kv_scan *scan_of(const struct kv *kv)
{
    return last_run(kv) != NULL ? last_run(kv)->scan : NULL;
}

static void drop_runs(struct kv *kv)
{
    struct kv_reclaim *r = &kv->reclaim;
    struct list *node;

    while ((node = list_pop_front(&r->runs)) != NULL) {
        kv_scan_free(run_of(node)->scan);
        free(run_of(node));
    }
    buf_fini(&r->batch);
    r->batch_deletes = r->batch_erased_bytes = 0;
    r->stage = KV_RECLAIM_SCANNING;
}

void kv_reclaim_cancel(struct kv *kv)
{
    kv->reclaim.in_round = false;
    drop_runs(kv);
}

void kv_reclaim_hold(struct kv *kv, struct kv_hold *hold)
{
    list_push_back(&kv->reclaim.holds, &hold->node);
    if (kv->reclaim.stage != KV_RECLAIM_HANDED_OVER)
        drop_runs(kv);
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
    if (scan_of(kv) != NULL)
        return kv_scan_waits(scan_of(kv)) ? KV_RECLAIM_WAIT : KV_RECLAIM_STEP;
    if (r->stage == KV_RECLAIM_SCANNED && r->is_merging)
        return KV_RECLAIM_WAIT;
    return kv->durable_sequence < kv->extents.erased_sequence ? KV_RECLAIM_SYNC : KV_RECLAIM_STEP;
}

void kv_reclaim_set_merging(struct kv *kv, bool is_merging)
{
    kv->reclaim.is_merging = is_merging;
}

void kv_reclaim_set_paced(struct kv *kv, bool is_paced)
{
    kv->reclaim.is_paced = is_paced;
}

void kv_reclaim_forbid_holds(struct kv *kv, bool forbids)
{
    kv->reclaim.forbids_holds = forbids;
}

/* ---- beginning a run ---- */

/* The puts of the batch's earlier runs go together with the deletions. */
static int64_t deletions_below(const struct kv *kv, size_t first)
{
    const struct kv_reclaim_run *before = last_run(kv);

    if (before == NULL)
        return kv_reclaim_deletions_below(kv, kv->compact.removed, 0, first);
    return kv_reclaim_deletions_below(
        kv, before->deletions_below,
        kv_extents_find(&kv->extents, before->parts[before->part_count - 1].before.end) + 1, first);
}

static void begin_run(struct kv *kv, size_t first)
{
    struct kv_reclaim_run *run = xcalloc(1, sizeof(*run));
    struct kv_extents *x = &kv->extents;
    uint64_t digest = 0, records = 0;

    run->start = kv_extents_start(x, first);
    run->placed = kv->placed;
    run->compacted = kv->compact.removed;
    run->deletions_below = deletions_below(kv, first);
    for (struct kv_extent *e = &x->list[first];
         e->is_chosen && run->part_count < RUN_EXTENTS_MAX && records < RUN_RECORDS_MAX; e++) {
        assert(!kv_reclaim_is_held(kv, (size_t)(e - x->list)));
        e->is_chosen = false;
        run->parts[run->part_count++] = (struct part){.before = *e, .after.end = e->end};
        digest += e->digest;
        records += e->version_count + e->batch_bytes / BATCH_RECORD_BYTES;
    }
    list_push_back(&kv->reclaim.runs, &run->node);
    run->scan = kv_scan_new(
        &(struct kv_scan_args){.engine = kv->engine,
                               .after = run->start,
                               .last = run->parts[run->part_count - 1].before.end,
                               .detail = KV_SCAN_KEYS,
                               .digest = digest,
                               .pace = kv->reclaim.is_paced ? &kv->reclaim.pace : NULL});
}

static bool is_batch_full(const struct kv *kv)
{
    const struct kv_reclaim *r = &kv->reclaim;
    uint64_t runs = kv->engine->is_large ? LARGE_BATCH_RUNS : 1;

    return r->batch_deletes >= runs * RUN_RECORDS_MAX / 2 ||
           r->batch_erased_bytes >= BATCH_ERASED_BYTES_MAX;
}

static void begin_next(struct kv *kv)
{
    if (!kv->reclaim.is_planned) {
        kv_reclaim_choose(kv, kv->reclaim.goal);
        kv->reclaim.pays = list_empty(&kv->reclaim.holds);
    }
    kv->reclaim.is_planned = true;
    for (size_t i = 0; i < kv->extents.count && !is_batch_full(kv); i++) {
        if (kv->extents.list[i].is_chosen) {
            begin_run(kv, i);
            return;
        }
    }
    if (last_run(kv) != NULL) {
        kv->reclaim.stage = KV_RECLAIM_SCANNED;
        return;
    }
    kv->reclaim.in_round = false;
    kv->reclaim.is_owed = kv->reclaim.is_owed && !kv->reclaim.pays;
}

/* ---- scanning ---- */

static void add_delete(struct kv *kv, struct bytes key, const struct kv_scanned *v)
{
    kv_batch_delete(&kv->reclaim.batch, key);
    kv->reclaim.batch_deletes++;
    kv->reclaim.batch_erased_bytes += v->size + KV_RECORD_OVERHEAD_BYTES;
    last_run(kv)->erased_bytes += v->size + KV_RECORD_OVERHEAD_BYTES;
}

static void take_batch_record(struct kv *kv, struct kv_extent *after, const struct kv_scanned *v)
{
    struct kv_reclaim_run *run = last_run(kv);
    uint64_t bytes = v->size + KV_RECORD_OVERHEAD_BYTES;
    uint8_t key[KV_BATCH_KEY_BYTES];

    if (v->index >= run->placed.index) { /* A start continues from the checkpoint's own. */
        after->batch_bytes += bytes;
        run->placed_batch_bytes = bytes;
        return;
    }
    kv_batch_key(key, v->main, v->index);
    add_delete(kv, bytes_of(key, sizeof(key)), v);
}

static void take_version(struct kv *kv, struct kv_extent *after, const struct kv_scanned *v)
{
    struct kv_reclaim_run *run = last_run(kv);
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
    add_delete(kv, bytes_of(key, sizeof(key)), v);
    run->erased_digest += v->hash;
}

static void take_record(struct kv *kv, const struct kv_scanned *v)
{
    struct kv_reclaim_run *run = last_run(kv);

    while (kv_position_cmp(run->parts[run->at].after.end, (struct kv_position){v->main, v->index}) <
           0)
        run->at++;
    if (v->is_batch)
        take_batch_record(kv, &run->parts[run->at].after, v);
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
static size_t replace_extents(struct kv *kv, const struct kv_reclaim_run *run, size_t first)
{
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
        kv_extents_delete(left[count - 1].end, &kv->reclaim.batch);
        left[count - 1] = joined;
    }
    kv_extents_replace(x, first, run->part_count, left, count);
    return count;
}

static void erase_run(struct kv *kv, const struct kv_reclaim_run *run)
{
    struct kv_extents *x = &kv->extents;
    size_t first = kv_extents_find(x, run->parts[0].before.end);
    size_t count = replace_extents(kv, run, first);

    if (run->placed.index == kv->placed.index && run->placed_batch_bytes > 0)
        kv->reclaim.placed_batch_bytes = run->placed_batch_bytes;
    if (run->erased_bytes == 0 && count == run->part_count)
        return;
    for (size_t i = first; i < first + count; i++)
        kv_extents_put(x, i, &kv->reclaim.batch);
    x->erased += run->erased_digest;
    if (run->erased_bytes > 0)
        note_erased(&kv->reclaim, (struct erased){run->start, x->list[first + count - 1].end},
                    run->erased_bytes);
}

static void erase_runs(struct kv *kv)
{
    struct kv_reclaim *r = &kv->reclaim;

    LIST_FOREACH(it, &r->runs)
        erase_run(kv, run_of(it));
    r->stage = KV_RECLAIM_HANDED_OVER;
    if (r->batch.len == 0)
        return;
    kv_checkpoint_put_mark(kv, &r->batch);
    kv->extents.erased_sequence = kv_hand_over_apart(kv, &r->batch);
}

/* The deletes are durable. What was dropped since the scan began may have been left. */
static void settle_run(struct kv *kv, const struct kv_reclaim_run *run)
{
    for (size_t i = 0; i < run->part_count; i++) {
        const struct part *p = &run->parts[i];
        struct kv_extent *e = &kv->extents.list[kv_extents_find(&kv->extents, p->after.end)];

        e->dead_put_bytes -= p->before.dead_put_bytes;
        e->dead_deletion_bytes += p->after.dead_deletion_bytes - p->before.dead_deletion_bytes;
        e->erased_revision = run->compacted;
    }
}

static int scan_some(struct kv *kv, size_t max_records)
{
    struct kv_scan *scan = scan_of(kv);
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
        kv_scan_free(TAKE(last_run(kv)->scan));
    return r < 0 && r != -EAGAIN ? r : 0;
}

int kv_reclaim_step(struct kv *kv, size_t max_records)
{
    assert(!kv->in_turn);
    if (kv_reclaim_need(kv) != KV_RECLAIM_STEP)
        return 0;
    if (scan_of(kv) != NULL)
        return scan_some(kv, max_records);
    switch (kv->reclaim.stage) {
    case KV_RECLAIM_SCANNING:
        begin_next(kv);
        break;
    case KV_RECLAIM_SCANNED:
        erase_runs(kv);
        break;
    case KV_RECLAIM_HANDED_OVER:
        LIST_FOREACH(it, &kv->reclaim.runs)
            settle_run(kv, run_of(it));
        drop_runs(kv);
        break;
    }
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
