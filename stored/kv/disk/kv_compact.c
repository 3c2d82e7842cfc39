/*
 * Removes history from the index. The compact revision moves when its entry is applied; this walk
 * over all keys follows in slices, and goes no further than the oldest pin.
 *
 * The dropped versions stay in the engine as garbage of their extents, until kv_reclaim.c erases
 * them. The walk begins only when the state that it compacts is durable: a crash of the host may lose
 * the batches that made a version obsolete and yet keep a later one that erases it.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    VERSIONS_PER_KEY = 16, /* dropped while a slice looks at one key */
    FINISH_KEYS = 4096,
};

struct drop {
    struct kv *kv;
    const struct kv_entry *entry;
};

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

    kv_hash_note_compaction(kv);
    if (c->is_walking || limit <= c->removed)
        return;
    c->is_walking = true;
    c->target = limit;
    c->wait_index = kv->applied_index + (kv->in_turn ? 1 : 0);
    buf_clear(&c->cursor);
}

void kv_unpin(struct kv *kv, struct kv_pin *pin)
{
    bool held_back = !list_empty(&pin->node) && pin->revision < kv->compact_revision;

    list_remove(&pin->node);
    if (held_back) /* Waking looks at all pins. */
        kv_compact_wake(kv);
}

bool kv_compact_needs_sync(const struct kv *kv)
{
    return kv->compact.is_walking && kv->durable_index < kv->compact.wait_index;
}

bool kv_compact_pending(const struct kv *kv)
{
    return kv->compact.is_walking && !kv_is_ending(kv) && !kv_compact_needs_sync(kv) &&
           kv->compact.holds == 0;
}

bool kv_compact_unfinished(const struct kv *kv)
{
    return kv->compact.is_walking;
}

bool kv_compact_awaits_pin(const struct kv *kv, int64_t revision)
{
    LIST_FOREACH(node, &kv->pins) {
        const struct kv_pin *pin = LIST_ENTRY(node, struct kv_pin, node);

        if (pin->is_brief && pin->revision < revision)
            return true;
    }
    return false;
}

int64_t kv_compact_finished_revision(const struct kv *kv)
{
    return kv->compact.removed;
}

static void on_dropped(void *user, struct kv_cell version)
{
    const struct drop *drop = user;
    struct kv *kv = drop->kv;
    bool is_delete = version.size == KV_CELL_DELETED;
    size_t size = version.size;

    if (is_delete)
        size = kv_record_size(
            &(struct kv_record){.key = kv_entry_key(drop->entry), .is_delete = true});
    else
        kv->compact.dropped++;
    kv_extents_note_dead(&kv->extents, version.main, size, is_delete, kv->compact.removed);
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
        if (kv_index_compact_entry(&kv->index, e, to, on_dropped, &(struct drop){kv, e}))
            gone[gone_count++] = e;
        if (to == c->target)
            kv_index_iter_next_with_history(&it);
    }
    buf_clear(&c->cursor);
    if (e != NULL)
        buf_append_bytes(&c->cursor, kv_entry_key(e));
    for (size_t i = 0; i < gone_count; i++)
        kv_index_remove(&kv->index, gone[i]);
    if (e != NULL)
        return;
    c->is_walking = false;
    c->removed = c->target;
    kv_compact_wake(kv); /* a later one may have been asked for meanwhile */
}

void kv_compact_step(struct kv *kv, size_t max_keys)
{
    assert(!kv->in_turn);
    if (kv_compact_pending(kv))
        walk(kv, max_keys);
}

void kv_compact_finish(struct kv *kv)
{
    kv_compact_wake(kv);
    while (kv_compact_pending(kv))
        walk(kv, FINISH_KEYS);
}
