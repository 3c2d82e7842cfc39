/*
 * Deletes the keys of a large range or lease in steps, while later entries are executed.
 *
 * The entry takes its revision at once. From then on its keys count as deleted, although the index
 * still shows them. These rules keep the delay invisible:
 *
 * - A reader asks kv_version_at, which hides those keys. A write calls kv_ending_reach, which deletes
 *   its key early. Sub-revisions follow the order of all the keys, so the steps correct them later.
 * - No batch record goes to the engine meanwhile. The deletions go ahead in pieces, which a start
 *   removes as long as no batch record follows them. All turns then leave as one batch, behind a
 *   fence. So a crash keeps all of it or nothing, and raftd's log has the entries.
 * - The observer hears of later changes only after the deletions. They are read back from the batch.
 *
 * Records, answers and hashes are exactly those of a deletion in one go.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/lease_table/lease_order.h"

enum {
    FINISH_KEYS = 4096, /* per step when nobody else runs: a run stays in the cache */
    PIECE_KEYS = 8,     /* in multiples of keys_at_once */
    PIECE_BYTES = 1 << 20,
    QUEUED_MAX = 256, /* Each write compares its key with all of them. */
    /* These limits bound how long the engine and the watchers wait. */
    BEGUN_MAX = 4, /* in multiples of the keys of the largest entry */
    HELD_BYTES_MAX = 64 << 20,
};

struct ending {
    struct list node;
    struct kv_revision first; /* of its deletions */
    uint32_t sub, end_sub;    /* of the next one, and after the last one */
    size_t batch_at;          /* the changes before this place in kv->batch are older */
    /* of a lease */
    int64_t lease;
    struct lease_keys keys;
    struct lease_order *order; /* NULL: it is of a range */
    /* of a range: what is left of it. `from` is an entry's key, which stays because compaction waits. */
    struct kv_bounds bounds;
    uint8_t to[];
};

#define FOREACH_ENDING(ending, kv)                                                                 \
    for (struct ending *ending = oldest(kv); &ending->node != &(kv)->endings.queue;                \
         ending = LIST_ENTRY(ending->node.next, struct ending, node))

static struct ending *oldest(const struct kv *kv)
{
    return LIST_ENTRY(kv->endings.queue.next, struct ending, node);
}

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

/* ---- the index ---- */

static bool precedes(int64_t main, uint32_t sub, struct kv_revision at)
{
    return main < at.main || (main == at.main && sub < at.sub);
}

static bool is_in_range(const struct ending *ending, struct bytes key)
{
    return ending->order == NULL && bytes_cmp(key, ending->bounds.from) >= 0 &&
           !kv_bounds_past(&ending->bounds, key);
}

/* The ending that has yet to delete this key, or NULL. */
static const struct ending *owner_of(const struct kv *kv, const struct kv_entry *e)
{
    if (kv->endings.keys_left == 0 || !kv_entry_is_live(e))
        return NULL;
    FOREACH_ENDING(ending, kv)
    {
        /* A lease's id alone proves nothing: it can be granted again, and an imported key can name a
         * lease to which it was never attached. */
        if (precedes(e->mod_revision, e->mod_sub, ending->first) &&
            (is_in_range(ending, kv_entry_key(e)) ||
             (e->lease == ending->lease && lease_keys_has(&ending->keys, kv_entry_key(e)))))
            return ending;
    }
    return NULL;
}

bool kv_ending_hides(const struct kv *kv, const struct kv_entry *e, struct kv_revision at)
{
    const struct ending *ending = owner_of(kv, e);

    return ending != NULL && precedes(ending->first.main, ending->first.sub, at);
}

static bool overlaps(const struct ending *ending, const struct kv_bounds *b)
{
    return is_in_range(ending, b->from) ||
           (ending->order == NULL && bytes_cmp(ending->bounds.from, b->from) >= 0 &&
            !kv_bounds_past(b, ending->bounds.from));
}

bool kv_ending_touches(const struct kv *kv, const struct kv_bounds *b)
{
    if (LIKELY(kv->endings.keys_left == 0))
        return false;
    FOREACH_ENDING(ending, kv)
    {
        if (ending->order != NULL || overlaps(ending, b))
            return true;
    }
    return false;
}

static void delete_entry(struct kv *kv, const struct ending *ending, struct kv_entry *e,
                         uint32_t sub)
{
    kv_cache_superseded(&kv->cache, e->mod_revision, e->mod_sub, e->size);
    if (e->lease != ending->lease)
        lease_table_detach(&kv->leases, e->lease, kv_entry_key(e));
    kv_checkpoint_note_lease(kv, e);
    kv_index_delete(&kv->index, e, ending->first.main, sub);
    kv->endings.keys_left--;
}

void kv_ending_reach_entry(struct kv *kv, struct kv_entry *e)
{
    const struct ending *ending = owner_of(kv, e);

    if (ending != NULL)
        delete_entry(kv, ending, e, ending->first.sub);
}

void kv_ending_reach(struct kv *kv, struct bytes key)
{
    struct kv_entry *e = kv->endings.keys_left > 0 ? kv_index_find(&kv->index, key) : NULL;

    if (UNLIKELY(e != NULL))
        kv_ending_reach_entry(kv, e);
}

/* ---- counting for another deletion ---- */

struct put {
    const struct kv_entry *entry;
    struct kv_revision at;
};

void kv_ending_note_put(struct kv *kv, const struct kv_entry *e)
{
    FOREACH_ENDING(ending, kv)
    {
        if (is_in_range(ending, kv_entry_key(e))) {
            buf_append(&kv->endings.puts, &(struct put){e, {e->mod_revision, e->mod_sub}},
                       sizeof(struct put));
            return;
        }
    }
}

/* Within the range of an ending, only keys that were put since can be live. */
static uint64_t count_puts(const struct kv *kv, struct kv_writer *w, const struct ending *ending,
                           const struct kv_bounds *b)
{
    const struct put *puts = (const void *)kv->endings.puts.data;
    uint64_t count = 0;

    for (size_t i = 0; i < kv->endings.puts.len / sizeof(*puts); i++, w->counted++) {
        const struct kv_entry *e = puts[i].entry;

        count += e->mod_revision == puts[i].at.main && e->mod_sub == puts[i].at.sub &&
                 is_in_range(ending, kv_entry_key(e)) && bytes_cmp(kv_entry_key(e), b->from) >= 0 &&
                 !kv_bounds_past(b, kv_entry_key(e)) && owner_of(kv, e) == NULL;
    }
    return count;
}

static uint64_t count_by_walk(const struct kv *kv, struct kv_writer *w, const struct kv_bounds *b)
{
    struct kv_index_iter it;
    const struct kv_entry *e;
    uint64_t count = 0;

    for (kv_index_seek(&kv->index, b->from, &it);
         (e = kv_index_iter_get(&it)) != NULL && !kv_bounds_past(b, kv_entry_key(e));
         kv_index_iter_next(&it), w->counted++)
        count += kv_entry_is_live(e) && owner_of(kv, e) == NULL;
    return count;
}

static uint64_t count_live(const struct kv *kv, struct kv_writer *w, struct kv_bounds b)
{
    if (b.has_to && bytes_cmp(b.from, b.to) >= 0)
        return 0;
    if (!kv_ending_touches(kv, &b))
        return kv_count_live(kv, &b);
    FOREACH_ENDING(ending, kv)
    {
        struct kv_bounds below = {.from = b.from, .to = ending->bounds.from, .has_to = true};
        struct kv_bounds above = {.from = ending->bounds.to, .to = b.to, .has_to = b.has_to};

        if (!b.is_single && overlaps(ending, &b))
            return count_live(kv, w, below) + count_puts(kv, w, ending, &b) +
                   (ending->bounds.has_to ? count_live(kv, w, above) : 0);
    }
    return count_by_walk(kv, w, &b); /* The keys of a lease can be anywhere. */
}

uint64_t kv_ending_count(struct kv *kv, struct kv_writer *w, struct kv_bounds b)
{
    if (w->counted > kv->index.entry_count) /* That is cheaper than a txn's further walks. */
        kv_ending_finish(kv);
    return count_live(kv, w, b);
}

/* ---- leases of keys that a range's ending has yet to delete ---- */

bool kv_ending_has_detached(const struct kv *kv, struct bytes key)
{
    FOREACH_ENDING(ending, kv)
    {
        if (is_in_range(ending, key))
            return owner_of(kv, kv_index_find(&kv->index, key)) != NULL;
    }
    return false;
}

struct lease_search {
    struct kv *kv;
    struct buf found; /* struct bytes */
};

static bool note_detached(void *user, struct bytes key)
{
    struct lease_search *search = user;

    if (kv_ending_has_detached(search->kv, key))
        buf_append(&search->found, &key, sizeof(key));
    return search->found.len / sizeof(key) <= search->kv->endings.keys_at_once;
}

bool kv_ending_reach_lease(struct kv *kv, const struct lease *l)
{
    struct lease_search search = {.kv = kv};
    size_t count;

    FOREACH_ENDING(ending, kv)
    {
        if (ending->order == NULL) {
            lease_keys_each(&l->keys, note_detached, &search);
            break;
        }
    }
    count = search.found.len / sizeof(struct bytes);
    for (size_t i = 0; i < count; i++)
        kv_ending_reach(kv, ((const struct bytes *)(void *)search.found.data)[i]);
    buf_fini(&search.found);
    kv->endings.is_awaited = kv->endings.is_awaited || count > kv->endings.keys_at_once;
    return count <= kv->endings.keys_at_once;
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

/* ---- the engine ---- */

static bool has_piece(const struct kv *kv)
{
    return kv->endings.records.len >= PIECE_BYTES ||
           kv->endings.record_count / PIECE_KEYS >= kv->endings.keys_at_once;
}

bool kv_ending_waits(const struct kv *kv)
{
    return has_piece(kv) && kv->written_sequence + 1 < kv->sequence;
}

static void write_piece(struct kv *kv)
{
    struct kv_endings *all = &kv->endings;

    if (all->first_piece == 0)
        all->first_piece = kv->sequence;
    all->after_pieces = UINT64_MAX;
    all->record_count = 0;
    kv->engine->ops->write(kv->engine, kv->sequence++, &all->records);
    kv_on_written(kv, kv->engine->ops->written(kv->engine));
}

void kv_ending_before_batch(struct kv *kv)
{
    kv_ending_finish(kv);
    if (LIKELY(kv->endings.after_pieces != UINT64_MAX))
        return;
    kv->engine->ops->fence(kv->engine);
    kv->endings.after_pieces = kv->sequence;
}

/* The puts of a held batch were cached under sequences that pieces have taken since. */
uint64_t kv_ending_puts_written(struct kv *kv, uint64_t sequence)
{
    if (sequence >= kv->endings.after_pieces)
        kv->endings.first_piece = 0;
    return kv->endings.first_piece != 0 ? MIN(sequence, kv->endings.first_piece - 1) : sequence;
}

/* No key occurs twice in the batch, so its order does not matter. */
static void release_batch(struct kv *kv)
{
    assert(kv->endings.keys_left == 0);
    observe_batch(kv, kv->batch.len);
    buf_append_bytes(&kv->batch, buf_bytes(&kv->endings.records));
    buf_fini(&kv->endings.records);
    buf_fini(&kv->endings.puts);
    kv->endings.record_count = 0;
    if (!kv->in_turn)
        kv_hand_over(kv, &kv->batch);
}

void kv_ending_step(struct kv *kv, size_t max_keys)
{
    CLEANUP(buf_fini) struct buf scratch = BUF_INIT;
    struct ending *ending;

    if (!kv_is_ending(kv))
        return;
    if (has_piece(kv))
        write_piece(kv);
    ending = oldest(kv);
    observe_batch(kv, ending->batch_at);
    if (ending->order != NULL)
        delete_of_lease(kv, ending, max_keys, &scratch);
    else
        delete_of_range(kv, ending, max_keys, &scratch);
    if (ending->sub == ending->end_sub)
        ending_free(kv, ending);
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
        ending_free(kv, oldest(kv));
    buf_fini(&kv->endings.records);
    buf_fini(&kv->endings.puts);
}
