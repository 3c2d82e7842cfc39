/*
 * Deletes the keys of a large lease in steps, while later entries are executed.
 *
 * The lease's entry takes its revision at once. From then on its keys count as deleted, although the
 * index still shows them. Three rules keep the delay invisible:
 *
 * - A request calls kv_ending_reach before it looks at keys, which deletes those keys early. Their
 *   sub-revisions follow the order of all the keys, so the steps correct them later.
 * - Nothing goes to the engine meanwhile. The deletions and all later turns leave as one batch, so a
 *   crash keeps all of it or nothing, and raftd's log has the entries.
 * - The observer hears of later changes only after the deletions. They are read back from the batch.
 *
 * Records, answers and hashes are exactly those of a lease that ends in one go.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/lease_table/lease_order.h"

enum {
    FINISH_KEYS = 4096,       /* per step when nobody else runs: a run stays in the cache */
    RECORDS_BYTES = 32 << 20, /* malloc maps such a block, and then grows it without a copy */
    /* These limits bound how long the engine and the watchers wait. */
    BEGUN_MAX = 4,
    HELD_BYTES_MAX = 64 << 20,
};

struct ending {
    struct list node;
    int64_t lease;
    struct kv_writer writer;
    size_t batch_at; /* the changes before this place in kv->batch are older */
    struct lease_keys keys;
    struct lease_order *order;
};

static struct ending *oldest(const struct kv *kv)
{
    return LIST_ENTRY(kv->endings.queue.next, struct ending, node);
}

static void ending_free(struct ending *ending)
{
    list_remove(&ending->node);
    lease_order_free(ending->order);
    lease_keys_fini(&ending->keys);
    free(ending);
}

bool kv_is_ending(const struct kv *kv)
{
    return !list_empty(&kv->endings.queue);
}

bool kv_ending_is_full(const struct kv *kv)
{
    return kv_is_ending(kv) &&
           (kv->endings.begun_count >= BEGUN_MAX || kv->batch.len >= HELD_BYTES_MAX);
}

int64_t kv_settled_revision(const struct kv *kv)
{
    return kv_is_ending(kv) ? kv->endings.settled : kv->revision;
}

bool kv_ending_affects(const struct kv *kv, int64_t revision)
{
    return kv_is_ending(kv) && oldest(kv)->writer.main <= revision;
}

void kv_ending_begin(struct kv *kv, struct kv_writer *w, int64_t lease, struct lease_keys *keys)
{
    struct kv_endings *all = &kv->endings;
    struct ending *ending = xmalloc(sizeof(*ending));

    assert(w->sub == 0);
    if (!kv_is_ending(kv)) {
        all->observed = kv->batch.len;
        all->begun_count = 0;
        all->settled = w->main - 1;
        buf_reserve(&all->records, keys->count > FINISH_KEYS ? RECORDS_BYTES : 1);
    }
    *ending =
        (struct ending){.lease = lease, .writer = *w, .batch_at = kv->batch.len, .keys = *keys};
    ending->order = lease_order_new(&ending->keys);
    list_push_back(&all->queue, &ending->node);
    all->begun_count++;
    all->keys_left += keys->count;
    kv->delete_total += keys->count;
    w->sub = (uint32_t)keys->count;
    *keys = (struct lease_keys){0};
}

/* ---- the index ---- */

static void delete_entry(struct kv *kv, const struct ending *ending, struct kv_entry *e)
{
    kv_cache_superseded(&kv->cache, e->mod_revision, e->mod_sub, e->size);
    kv_index_delete(&kv->index, e, ending->writer.main, ending->writer.sub);
    kv->endings.keys_left--;
}

static void delete_if_ended(struct kv *kv, struct kv_entry *e)
{
    LIST_FOREACH(it, &kv->endings.queue) {
        const struct ending *ending = LIST_ENTRY(it, struct ending, node);

        /* The id alone proves nothing: it can be granted again, and an imported key can name a
         * lease to which it was never attached. */
        if (e->lease == ending->lease && e->mod_revision < ending->writer.main &&
            lease_keys_has(&ending->keys, kv_entry_key(e)))
            delete_entry(kv, ending, e);
    }
}

bool kv_ending_try_reach(struct kv *kv, struct bytes key, struct bytes range_end)
{
    struct kv_bounds bounds;
    struct kv_index_iter it;
    struct kv_entry *e;
    size_t looked = 0;

    if (LIKELY(kv->endings.keys_left == 0))
        return true;
    bounds = kv_bounds(key, range_end);
    for (kv_index_seek(&kv->index, key, &it);
         (e = kv_index_iter_get(&it)) != NULL && !kv_bounds_past(&bounds, kv_entry_key(e));
         kv_index_iter_next(&it)) {
        if (looked++ == kv->endings.keys_at_once)
            return false;
        delete_if_ended(kv, e);
    }
    return true;
}

void kv_ending_reach(struct kv *kv, struct bytes key, struct bytes range_end)
{
    if (!kv_ending_try_reach(kv, key, range_end))
        kv_ending_finish(kv);
}

/* ---- the steps ---- */

/* Tells the observer of the changes in kv->batch up to `end`. Turns only put. */
static void observe_batch(struct kv *kv, size_t end)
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

static void delete_key(struct kv *kv, struct ending *ending, struct bytes key, struct buf *scratch)
{
    const struct kv_record record = {.key = key, .is_delete = true};
    struct kv_entry *e = kv_index_find(&kv->index, key);
    struct kv_writer *w = &ending->writer;
    size_t size = kv_record_size(&record);
    uint8_t place[KV_RECORD_KEY_BYTES];

    assert(e != NULL);
    if (e->mod_revision < w->main)
        delete_entry(kv, ending, e);
    else
        kv_entry_set_sub(e, w->main, w->sub);
    kv_record_encode(&record, buf_reserve(scratch, size));
    kv_record_key(place, w->main, w->sub);
    kv_batch_put(&kv->endings.records, bytes_of(place, sizeof(place)),
                 bytes_of(scratch->data, size));
    kv_extents_add_version(&kv->extents, w->main, w->sub, bytes_of(scratch->data, size));
    if (kv->observer != NULL)
        kv_observe(kv, w->main, w->sub, bytes_of(scratch->data, size));
    w->sub++;
}

static void delete_some(struct kv *kv, struct ending *ending, size_t max_keys)
{
    CLEANUP(buf_fini) struct buf scratch = BUF_INIT;
    struct bytes key;

    observe_batch(kv, ending->batch_at);
    for (; max_keys > 0; max_keys--) {
        if (!lease_order_next(ending->order, &key)) {
            ending_free(ending);
            return;
        }
        delete_key(kv, ending, key, &scratch);
    }
}

/* No key occurs twice in the batch, so its order does not matter. */
static void release_batch(struct kv *kv)
{
    assert(kv->endings.keys_left == 0);
    observe_batch(kv, kv->batch.len);
    buf_append_bytes(&kv->endings.records, buf_bytes(&kv->batch));
    buf_fini(&kv->batch);
    kv->batch = kv->endings.records;
    kv->endings.records = BUF_INIT;
    if (!kv->in_turn)
        kv_hand_over(kv, &kv->batch);
}

void kv_ending_step(struct kv *kv, size_t max_keys)
{
    struct ending *ending;

    if (!kv_is_ending(kv))
        return;
    ending = oldest(kv);
    /* Sorting a key costs about a quarter of deleting it. */
    if (!lease_order_sort(ending->order, 4 * max_keys))
        delete_some(kv, ending, max_keys);
    if (!kv_is_ending(kv))
        release_batch(kv);
}

void kv_ending_finish(struct kv *kv)
{
    while (kv_is_ending(kv))
        kv_ending_step(kv, FINISH_KEYS);
}

void kv_ending_drop(struct kv *kv)
{
    while (kv_is_ending(kv))
        ending_free(oldest(kv));
    buf_fini(&kv->endings.records);
}
