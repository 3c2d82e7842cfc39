/*
 * Makes the keys of a bulk delete (kv_bulk_delete.h) look deleted before the steps have reached
 * them. Reads and counts skip those keys, and a write deletes its key from the index early.
 */
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_bulk_delete_internal.h"

#include "lib/util/macros.h"

/* ---- the index ---- */

#define FOREACH_ENDING(ending, kv)                                                                 \
    for (struct ending *ending = oldest(kv); &ending->node != &(kv)->endings.queue;                \
         ending = LIST_ENTRY(ending->node.next, struct ending, node))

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
