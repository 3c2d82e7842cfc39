/*
 * One queued bulk delete, as the three kv_bulk_delete_*.c files see it. The functions that run for
 * every deleted key are inline.
 */
#ifndef CONCLAVE_STORED_KV_APPLY_KV_BULK_DELETE_INTERNAL_H
#define CONCLAVE_STORED_KV_APPLY_KV_BULK_DELETE_INTERNAL_H

#include "stored/kv/kv_internal.h"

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

static inline struct ending *oldest(const struct kv *kv)
{
    return LIST_ENTRY(kv->endings.queue.next, struct ending, node);
}

static inline bool precedes(int64_t main, uint32_t sub, struct kv_revision at)
{
    return main < at.main || (main == at.main && sub < at.sub);
}

static inline void delete_entry(struct kv *kv, const struct ending *ending, struct kv_entry *e,
                                uint32_t sub)
{
    kv_cache_superseded(&kv->cache, e->mod_revision, e->mod_sub, e->size);
    if (e->lease != ending->lease)
        lease_table_detach(&kv->leases, e->lease, kv_entry_key(e));
    kv_checkpoint_note_lease(kv, e);
    kv_index_delete(&kv->index, e, ending->first.main, sub);
    kv->endings.keys_left--;
}

/* kv_bulk_delete_steps.c */
void kv_bulk_delete_observe(struct kv *kv, size_t end);

/* kv_bulk_delete_engine.c */
bool kv_bulk_delete_has_piece(const struct kv *kv);
void kv_bulk_delete_write_piece(struct kv *kv);
void kv_bulk_delete_release_batch(struct kv *kv);

#endif
