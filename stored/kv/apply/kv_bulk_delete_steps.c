/*
 * Keeps the queue of bulk deletes (kv_bulk_delete.h), and deletes their keys in steps, oldest bulk
 * delete first.
 *
 * Sub-revisions follow the order of all the deleted keys. A key that a write has deleted early
 * therefore gets its final sub-revision when a step reaches it.
 *
 * The observer must see changes in revision order. Changes that were applied after a bulk delete
 * began are therefore read back from the batch, and reported after its deletions.
 */
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_bulk_delete_internal.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/lease_table/lease_order.h"

enum {
    FINISH_KEYS = 4096, /* per step when nobody else runs: a run stays in the cache */
    QUEUED_MAX = 256,   /* Each write compares its key with all of them. */
    /* These limits bound how long the engine and the watchers wait. */
    BEGUN_MAX = 4, /* in multiples of the keys of the largest entry */
    HELD_BYTES_MAX = 64 << 20,
};

static void ending_free(struct kv *kv, struct ending *ending)
{
    kv->endings.queued_count--;
    list_remove(&ending->node);
    lease_order_free(ending->order);
    lease_keys_fini(&ending->keys);
    free(ending);
}

bool kv_is_ending(const struct kv *kv)
{
    return !list_empty(&kv->endings.queue);
}

bool kv_ending_has_room(const struct kv *kv)
{
    return kv->endings.queued_count < QUEUED_MAX;
}

bool kv_ending_is_full(const struct kv *kv)
{
    const struct kv_endings *all = &kv->endings;

    return kv_is_ending(kv) &&
           (all->is_awaited || !kv_ending_has_room(kv) ||
            all->begun_keys >= BEGUN_MAX * all->largest_keys || kv->batch.len >= HELD_BYTES_MAX);
}

int64_t kv_settled_revision(const struct kv *kv)
{
    return kv_is_ending(kv) ? kv->endings.settled : kv->revision;
}

static struct ending *begin(struct kv *kv, struct kv_writer *w, uint64_t count, size_t to_len)
{
    struct kv_endings *all = &kv->endings;
    struct ending *ending = xmalloc(sizeof(*ending) + to_len);

    assert(count > 0);
    if (!kv_is_ending(kv)) {
        all->observed = kv->batch.len;
        all->begun_keys = all->largest_keys = 0;
        all->is_awaited = false;
        all->settled = w->main - 1;
    }
    *ending = (struct ending){.first = {w->main, w->sub}, .sub = w->sub, .batch_at = kv->batch.len};
    ending->end_sub = w->sub += (uint32_t)count;
    list_push_back(&all->queue, &ending->node);
    all->queued_count++;
    all->begun_keys += count;
    all->largest_keys = MAX(all->largest_keys, (uint64_t)w->sub);
    all->keys_left += count;
    return ending;
}

void kv_ending_begin_lease(struct kv *kv, struct kv_writer *w, int64_t lease,
                           struct lease_keys *keys)
{
    struct ending *ending = begin(kv, w, keys->count, 0);

    kv->delete_total += keys->count;
    ending->lease = lease;
    ending->keys = *keys;
    ending->order = lease_order_new(&ending->keys);
    *keys = (struct lease_keys){0};
}

void kv_ending_begin_range(struct kv *kv, struct kv_writer *w, const struct kv_entry *first,
                           const struct kv_bounds *bounds, uint64_t count)
{
    struct ending *ending = begin(kv, w, count, bounds->to.len);

    if (bounds->has_to)
        memcpy(ending->to, bounds->to.data, bounds->to.len);
    ending->bounds = (struct kv_bounds){.from = kv_entry_key(first),
                                        .to = bytes_of(ending->to, bounds->to.len),
                                        .has_to = bounds->has_to};
}

/* ---- the steps ---- */

/* Tells the observer of the changes in kv->batch up to `end`. Turns only put. */
void kv_bulk_delete_observe(struct kv *kv, size_t end)
{
    size_t from = kv->endings.observed;
    struct wire_reader r;

    kv->endings.observed = end;
    if (kv->observer == NULL || from == end)
        return;
    r = wire_reader(bytes_of(kv->batch.data + from, end - from));
    while (r.pos < r.end) {
        struct bytes key, record;
        int64_t main;
        uint32_t sub;

        (void)wire_get_u8(&r);
        key = wire_get_bytes(&r);
        record = wire_get_bytes(&r);
        assert(!r.bad);
        if (kv_record_key_parse(key, &main, &sub))
            kv_observe(kv, main, sub, record);
    }
}

static void delete_key(struct kv *kv, struct ending *ending, struct kv_entry *e,
                       struct buf *scratch)
{
    const struct kv_record record = {.key = kv_entry_key(e), .is_delete = true};
    struct kv_revision at = {ending->first.main, ending->sub++};
    size_t size = kv_record_size(&record);
    uint8_t place[KV_RECORD_KEY_BYTES];

    assert(at.sub < ending->end_sub); /* Later changes of the revision have the next ones. */
    if (precedes(e->mod_revision, e->mod_sub, ending->first))
        delete_entry(kv, ending, e, at.sub);
    else
        kv_entry_set_sub(e, at.main, ending->first.sub, at.sub);
    kv_record_encode(&record, buf_reserve(scratch, size));
    kv_record_key(place, at.main, at.sub);
    kv_batch_put(&kv->endings.records, bytes_of(place, sizeof(place)),
                 bytes_of(scratch->data, size));
    kv->endings.record_count++;
    kv_extents_add_version(&kv->extents, at.main, at.sub, bytes_of(scratch->data, size));
    if (kv->observer != NULL)
        kv_observe(kv, at.main, at.sub, bytes_of(scratch->data, size));
}

static void delete_of_lease(struct kv *kv, struct ending *ending, size_t max_keys,
                            struct buf *scratch)
{
    struct bytes key;

    /* Sorting a key costs about a quarter of deleting it. */
    if (lease_order_sort(ending->order, 4 * max_keys))
        return;
    for (; max_keys > 0 && lease_order_next(ending->order, &key); max_keys--)
        delete_key(kv, ending, kv_index_find(&kv->index, key), scratch);
}

/* All older endings are complete, so the index tells which keys were live before this one. */
static void delete_of_range(struct kv *kv, struct ending *ending, size_t max_keys,
                            struct buf *scratch)
{
    struct kv_index_iter it;
    struct kv_version v;

    for (kv_index_seek(&kv->index, ending->bounds.from, &it); ending->sub < ending->end_sub;
         kv_index_iter_next(&it)) {
        struct kv_entry *e = kv_index_iter_get(&it);

        assert(e != NULL);
        ending->bounds.from = kv_entry_key(e);
        if (max_keys-- == 0)
            return;
        assert(!kv_bounds_past(&ending->bounds, kv_entry_key(e)));
        if (kv_entry_at_sub(e, ending->first.main, ending->first.sub, &v))
            delete_key(kv, ending, e, scratch);
    }
}

void kv_ending_step(struct kv *kv, size_t max_keys)
{
    CLEANUP(buf_fini) struct buf scratch = BUF_INIT;
    struct ending *ending;

    if (!kv_is_ending(kv))
        return;
    if (kv_bulk_delete_has_piece(kv))
        kv_bulk_delete_write_piece(kv);
    ending = oldest(kv);
    kv_bulk_delete_observe(kv, ending->batch_at);
    if (ending->order != NULL)
        delete_of_lease(kv, ending, max_keys, &scratch);
    else
        delete_of_range(kv, ending, max_keys, &scratch);
    if (ending->sub == ending->end_sub)
        ending_free(kv, ending);
    if (!kv_is_ending(kv))
        kv_bulk_delete_release_batch(kv);
}

void kv_ending_finish(struct kv *kv)
{
    while (kv_is_ending(kv))
        kv_ending_step(kv, FINISH_KEYS);
}

void kv_ending_drop(struct kv *kv)
{
    while (kv_is_ending(kv))
        ending_free(kv, oldest(kv));
    buf_fini(&kv->endings.records);
    buf_fini(&kv->endings.puts);
}
