/*
 * The engine's log, divided into extents of a few megabytes. Each knows the digest of the versions
 * that were written to it, and how much of it is garbage.
 *
 * A digest is the sum of the versions' hashes, taken when they are applied. It is therefore
 * independent of the disk, and erasing versions subtracts from it. Batch records are not covered:
 * those that a start needs form a chain, and the others are garbage.
 *
 * A checkpoint ends an extent and stores all extents before it. A start rebuilds the later ones
 * while it replays them. A stored extent changes only together with its records (kv_reclaim.c).
 */
#ifndef CONCLAVE_STORED_KV_EXTENT_H
#define CONCLAVE_STORED_KV_EXTENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct kv_engine;

enum {
    KV_EXTENT_BYTES = 4 << 20,
    KV_EXTENT_RECORDS = 16 << 10,
    KV_RECORD_OVERHEAD_BYTES = 16, /* its key and framing in a LevelDB table */
};

/* The position of a batch record, whether or not there is one. It follows its revision's versions. */
struct kv_position {
    int64_t revision;
    uint64_t index;
};

static inline int kv_position_cmp(struct kv_position a, struct kv_position b)
{
    if (a.revision != b.revision)
        return a.revision < b.revision ? -1 : 1;
    return a.index < b.index ? -1 : a.index > b.index;
}

/* All sizes include KV_RECORD_OVERHEAD_BYTES. */
struct kv_extent {
    struct kv_position end; /* inclusive */
    uint64_t digest, version_count;
    uint64_t version_bytes, batch_bytes;
    /* Of version_bytes, what compaction has dropped from the index. Never too low. */
    uint64_t dead_put_bytes, dead_deletion_bytes;
    int64_t erased_revision; /* no put that a compaction up to here dropped is left in it */
    bool is_stored;
    bool is_chosen; /* for reclaiming */
};

struct kv_extents {
    struct kv_extent *list; /* ascending; the last one is open, and ends nowhere */
    size_t count, cap;
    uint64_t bytes_max;
    /* Sums of hashes. The engine's versions have the digest added - erased, once it has written the
     * batch of erased_sequence. */
    uint64_t added, erased, erased_sequence;
};

void kv_extents_init(struct kv_extents *x, uint64_t bytes_max);
void kv_extents_fini(struct kv_extents *x);

static inline struct kv_extent *kv_extents_open(const struct kv_extents *x)
{
    return &x->list[x->count - 1];
}
/* The position after which extent i begins. */
struct kv_position kv_extents_start(const struct kv_extents *x, size_t i);
/* The first extent that ends at or after the position. */
size_t kv_extents_find(const struct kv_extents *x, struct kv_position at);

uint64_t kv_version_hash(int64_t main, uint32_t sub, struct bytes record);
void kv_extent_count_version(struct kv_extent *e, uint64_t hash, size_t record_bytes);
bool kv_extent_is_full(const struct kv_extents *x, const struct kv_extent *e);
void kv_extent_join(struct kv_extent *e, const struct kv_extent *next);

/* Both add to the open extent, in the engine's order. */
void kv_extents_add_version(struct kv_extents *x, int64_t main, uint32_t sub, struct bytes record);
void kv_extents_add_batch(struct kv_extents *x, size_t record_bytes);
/* Ends the open extent here, unless the one before it ends here already. */
void kv_extents_seal(struct kv_extents *x, struct kv_position at);
void kv_extents_seal_if_full(struct kv_extents *x, struct kv_position at);
/* Appends a complete extent while the open one is empty. */
void kv_extents_append(struct kv_extents *x, const struct kv_extent *e);
/* Replaces `count` extents from `first` on with at most as many. */
void kv_extents_replace(struct kv_extents *x, size_t first, size_t count,
                        const struct kv_extent *with, size_t with_count);

/* A version has left the index. `compacted`: the revision of the last complete compaction. */
void kv_extents_note_dead(struct kv_extents *x, int64_t main, size_t record_bytes, bool is_delete,
                          int64_t compacted);

/* ---- in the engine ---- */

void kv_extents_put(struct kv_extents *x, size_t i, struct buf *batch);
void kv_extents_delete(struct kv_position end, struct buf *batch);
/* Appends the stored extents that continue each other from the start of the log up to `last`.
 * `stale` gets deletes of all others. Returns 0 or a negative errno. */
int kv_extents_load(struct kv_extents *x, struct kv_engine *engine, struct kv_position last,
                    struct buf *stale);

/* The garbage of all extents is one record, which every checkpoint rewrites. A later record is valid
 * for an earlier checkpoint too, because garbage counts until it is durably erased. */
struct kv_garbage_head {
    uint64_t index;    /* of a checkpoint, */
    int64_t compacted; /* whose file has nothing that a compaction up to this revision drops */
};
void kv_extents_put_garbage(const struct kv_extents *x, struct kv_garbage_head head,
                            struct buf *batch);
/* Adds the garbage to the extents that are sealed. Returns 0, -ENOENT or another negative errno. */
int kv_extents_load_garbage(struct kv_extents *x, struct kv_engine *engine,
                            struct kv_garbage_head *ret_head);

#endif
