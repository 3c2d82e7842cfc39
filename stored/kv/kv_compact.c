/*
 * Removing history. The compact revision moves when the entry is applied; this file lets memory
 * and disk follow. See enum kv_compact_phase for the phases:
 *
 *     IDLE -> WALK -> (SWEEP, once after a restart) -> ERASE -> WAIT_DURABLE -> IDLE, "compacted"
 *              ^------------- a further compaction does not wait ---------'
 *
 * The walk meets versions in the order of their keys, but they are deleted in the engine's order.
 * Otherwise every new table of LevelDB would overlap all others, and their merges would stop writes.
 *
 * It goes no further than the oldest pin, and begins when the state it compacts is durable. The
 * marker is written only when the deletes are durable, so after any crash either the marker says
 * done and it is done, or it is done again.
 *
 * The record of a deletion goes later than the versions it deleted: only when those are durably
 * gone, and when the checkpoint that a start would use is of that revision or newer. Otherwise a
 * start could find the key (in the log, or in the checkpoint) and not its deletion, and it would
 * live again. Until then the record is out of the index and on the list `deletions`.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv_engine.h"
#include "stored/kv/kv_scan.h"

enum { VERSIONS_PER_KEY = 16 }; /* dropped while a slice looks at one key */
enum { RECORDS_PER_KEY = 4 };   /* swept or erased in the time of one key */
enum { SPAN_BITS = 6 };

/* The listed versions of 2^SPAN_BITS consecutive revisions. */
struct span {
    struct buf versions; /* each: the low bits of main as u8, then sub as u32 */
    size_t erased_bytes;
};

static void span_free(struct span *span)
{
    buf_fini(&span->versions);
    free(span);
}

void kv_compact_fini(struct kv_compact *c)
{
    struct omap_iter it = omap_seek(&c->listed, 0);
    uint64_t high;
    void *span;

    while (omap_next(&it, &high, &span))
        span_free(span);
    kv_scan_free(c->scan);
    omap_fini(&c->listed);
    buf_fini(&c->cursor);
    buf_fini(&c->batch);
    free(c->deletions);
}

int64_t kv_compact_limit(const struct kv *kv)
{
    int64_t limit = kv->compact_revision;

    LIST_FOREACH(node, &kv->pins)
        limit = MIN(limit, LIST_ENTRY(node, struct kv_pin, node)->revision);
    return limit;
}

void kv_compact_wake(struct kv *kv)
{
    struct kv_compact *c = &kv->compact;
    int64_t limit = kv_compact_limit(kv);

    if ((c->phase != KV_COMPACT_IDLE && c->phase != KV_COMPACT_WAIT_DURABLE) || limit <= c->removed)
        return;
    c->phase = KV_COMPACT_WALK;
    c->target = limit;
    /* A crash of the host may lose the batches that made a version obsolete and yet keep the later
     * one that deletes it: then the state that is left would miss it. */
    c->wait_index = kv->applied_index + (kv->in_turn ? 1 : 0);
    buf_clear(&c->cursor);
}

bool kv_compact_needs_sync(const struct kv *kv)
{
    return kv->compact.phase == KV_COMPACT_WALK && kv->durable_index < kv->compact.wait_index;
}

bool kv_compact_pending(const struct kv *kv)
{
    const struct kv_compact *c = &kv->compact;

    if (kv_is_ending(kv))
        return false;
    switch (c->phase) {
    case KV_COMPACT_IDLE:
        return c->deletion_count > 0 && c->oldest_deletion <= kv->placed_revision &&
               kv->durable_sequence >= c->last_sequence;
    case KV_COMPACT_WAIT_DURABLE:
        return kv->durable_sequence >= c->last_sequence;
    case KV_COMPACT_WALK:
        return !kv_compact_needs_sync(kv) && c->holds == 0;
    case KV_COMPACT_SWEEP:
        return !kv_scan_waits(c->scan);
    case KV_COMPACT_ERASE:
        break;
    }
    return true;
}

bool kv_compact_unfinished(const struct kv *kv)
{
    return kv->compact.phase != KV_COMPACT_IDLE && kv->compact.phase != KV_COMPACT_WAIT_DURABLE;
}

/* Physically gone here means: the deletes were handed over. */
int64_t kv_compact_finished_revision(const struct kv *kv)
{
    return kv->compact.removed;
}

static void keep_deletion(struct kv_compact *c, int64_t main, uint32_t sub)
{
    if (c->deletion_count == c->deletion_cap) {
        c->deletion_cap = c->deletion_cap * 2 + 64;
        c->deletions = xreallocarray(c->deletions, c->deletion_cap, sizeof(c->deletions[0]));
    }
    if (c->deletion_count == 0 || main < c->oldest_deletion)
        c->oldest_deletion = main;
    c->deletions[c->deletion_count++] = (struct kv_revision){main, sub};
}

static void drop_record(struct kv_compact *c, int64_t main, uint32_t sub, bool is_delete)
{
    uint8_t key[KV_RECORD_KEY_BYTES];

    if (is_delete) {
        keep_deletion(c, main, sub);
        return;
    }
    kv_record_key(key, main, sub);
    kv_batch_delete(&c->batch, bytes_of(key, sizeof(key)));
    c->dropped++;
}

static void list_record(void *user, int64_t main, uint32_t sub, bool is_delete)
{
    struct kv_compact *c = user;
    struct span *span;

    if (c->needs_sweep && main <= c->sweep_max)
        return; /* The sweep finds it. */
    if (is_delete) {
        keep_deletion(c, main, sub);
        return;
    }
    span = omap_get(&c->listed, (uint64_t)main >> SPAN_BITS);
    if (span == NULL) {
        span = xcalloc(1, sizeof(*span));
        omap_add(&c->listed, (uint64_t)main >> SPAN_BITS, span);
    }
    wire_put_u8(&span->versions, main & ((1 << SPAN_BITS) - 1));
    wire_put_u32(&span->versions, sub);
}

/* Some of the records of deletions that nothing needs any more: a round over all, in slices. */
static void release_deletions(struct kv *kv, size_t max)
{
    struct kv_compact *c = &kv->compact;
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;

    if (c->deletion_at == 0)
        c->oldest_kept = INT64_MAX;
    for (; c->deletion_at < c->deletion_count && max > 0; max--) {
        struct kv_revision d = c->deletions[c->deletion_at];
        uint8_t key[KV_RECORD_KEY_BYTES];

        if (d.main > kv->placed_revision) {
            c->oldest_kept = MIN(c->oldest_kept, d.main);
            c->deletion_at++;
            continue;
        }
        c->deletions[c->deletion_at] = c->deletions[--c->deletion_count];
        kv_record_key(key, d.main, d.sub);
        kv_batch_delete(&batch, bytes_of(key, sizeof(key)));
    }
    if (c->deletion_at == c->deletion_count) {
        c->oldest_deletion = c->oldest_kept;
        c->deletion_at = 0;
    }
    if (batch.len > 0)
        kv_hand_over(kv, &batch);
    if (c->deletion_count == 0) {
        free(c->deletions);
        c->deletions = NULL;
        c->deletion_cap = 0;
    }
}

static void hand_over_deletes(struct kv *kv)
{
    if (kv->compact.batch.len > 0)
        kv->compact.last_sequence = kv_hand_over(kv, &kv->compact.batch);
}

static void erase(struct kv *kv, size_t max_versions)
{
    struct kv_compact *c = &kv->compact;
    struct omap_iter it = omap_seek(&c->listed, 0);
    uint64_t high;
    void *value;

    while (max_versions > 0 && omap_next(&it, &high, &value)) {
        struct span *span = value;
        struct wire_reader r = wire_reader(buf_bytes(&span->versions));

        for (r.pos += span->erased_bytes; r.pos < r.end && max_versions > 0; max_versions--) {
            int64_t main = (int64_t)(high << SPAN_BITS | wire_get_u8(&r));

            drop_record(c, main, wire_get_u32(&r), false);
        }
        span->erased_bytes = (size_t)(r.pos - span->versions.data);
        if (r.pos == r.end)
            span_free(omap_remove(&c->listed, high));
        it = omap_seek(&c->listed, 0);
    }
    hand_over_deletes(kv);
    if (c->listed.count > 0)
        return;
    buf_fini(&c->cursor);
    c->phase = KV_COMPACT_WAIT_DURABLE;
    c->removed = c->target;
    kv_compact_wake(kv); /* a later one may have been asked for meanwhile */
}

static void walk(struct kv *kv, size_t max_keys)
{
    struct kv_compact *c = &kv->compact;
    CLEANUP(freep) struct kv_entry **gone = xreallocarray(NULL, max_keys + 1, sizeof(*gone));
    uint32_t versions_max =
        VERSIONS_PER_KEY * (uint32_t)MIN(max_keys, (size_t)UINT32_MAX / VERSIONS_PER_KEY);
    size_t gone_count = 0, looked = 0;
    struct kv_index_iter it;
    struct kv_entry *e;

    if (c->cursor.len > 0)
        kv_index_seek(&kv->index, buf_bytes(&c->cursor), &it);
    else
        kv_index_first(&kv->index, &it);
    while ((e = kv_index_iter_get(&it)) != NULL && looked < max_keys) {
        /* a key with a long history counts for what it drops, and may take several slices */
        uint32_t versions = e->history != NULL ? e->history->count : 0;
        int64_t to = kv_entry_compact_part(e, c->target, versions_max);

        looked += 1 + versions / VERSIONS_PER_KEY;
        if (kv_index_compact_entry(&kv->index, e, to, list_record, c))
            gone[gone_count++] = e;
        if (to == c->target)
            kv_index_iter_next(&it);
    }
    if (e != NULL) {
        buf_clear(&c->cursor);
        buf_append_bytes(&c->cursor, kv_entry_key(e));
    } else if (c->needs_sweep) {
        c->scan = kv_scan_new(kv->engine, MIN(c->target, c->sweep_max));
        c->phase = KV_COMPACT_SWEEP;
    } else {
        c->phase = KV_COMPACT_ERASE;
    }
    for (size_t i = 0; i < gone_count; i++)
        kv_index_remove(&kv->index, gone[i]);
}

static int sweep(struct kv *kv, size_t max_records)
{
    struct kv_compact *c = &kv->compact;
    struct kv_scanned v;
    int r = 1;

    while (max_records-- > 0 && (r = kv_scan_next(c->scan, &v)) == 1) {
        const struct kv_entry *e = NULL;
        struct kv_record record;

        if (kv_record_decode(v.record, &record) == 0)
            e = kv_index_find(&kv->index, record.key);
        if (e == NULL || !kv_entry_has(e, v.main, v.sub))
            drop_record(c, v.main, v.sub, record.is_delete);
    }
    if (r == -EAGAIN)
        c->unspent_keys = max_records / RECORDS_PER_KEY;
    else if (r < 0)
        return r;
    if (r == 0) {
        kv_scan_free(TAKE(c->scan));
        c->needs_sweep = false;
        c->phase = KV_COMPACT_ERASE;
    }
    hand_over_deletes(kv);
    return 0;
}

static void write_marker(struct kv *kv)
{
    struct kv_compact *c = &kv->compact;
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;
    CLEANUP(buf_fini) struct buf value = BUF_INIT;

    wire_put_u64(&value, (uint64_t)c->target);
    kv_batch_put(&batch, KV_META_COMPACTED, buf_bytes(&value));
    kv_hand_over(kv, &batch);
    c->done = c->target;
    c->phase = KV_COMPACT_IDLE;
    kv_compact_wake(kv);
}

size_t kv_compact_unspent_keys(const struct kv *kv)
{
    return kv->compact.unspent_keys;
}

int kv_compact_step(struct kv *kv, size_t max_keys)
{
    assert(!kv->in_turn);
    kv->compact.unspent_keys = 0;
    if (!kv_compact_pending(kv))
        return 0;
    switch (kv->compact.phase) {
    case KV_COMPACT_WALK:
        walk(kv, max_keys);
        break;
    case KV_COMPACT_SWEEP:
        return sweep(kv, max_keys * RECORDS_PER_KEY);
    case KV_COMPACT_ERASE:
        erase(kv, max_keys * RECORDS_PER_KEY);
        break;
    case KV_COMPACT_WAIT_DURABLE:
        write_marker(kv);
        break;
    case KV_COMPACT_IDLE:
        release_deletions(kv, MAX(max_keys, 1000u));
        break;
    }
    return 0;
}
