/*
 * A key with its versions, as the index keeps it.
 *
 * An entry knows its newest version in full (or that it is deleted) and every older version not
 * yet compacted away as one 16-byte cell: revision and record size. create_revision and version of
 * an older one follow from its place: within a generation (creation to deletion) versions rise
 * by one, so counting back from the generation's last version gives them. The cell of a deletion
 * is preceded by a cell that keeps create_revision and last version of the generation it ended.
 *
 * Revisions are (main, sub). Cells ascend. A read at revision R sees the newest version with
 * main <= R. One revision may hold several versions of a key: a txn can delete it, put it, and
 * delete it again.
 */
#ifndef CONCLAVE_STORED_KV_ENTRY_H
#define CONCLAVE_STORED_KV_ENTRY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include "lib/util/bytes.h"

struct kv_cell {
    int64_t main;
    uint32_t sub;
    uint32_t size; /* of the encoded record; or KV_CELL_* */
};
enum {
    KV_CELL_DELETED = 0x80000000u,    /* this revision deleted the key */
    KV_CELL_GENERATION = 0xc0000000u, /* main: create_revision; sub and the rest: last version */
    KV_RECORD_BYTES_MAX = 0x3fffffff,
};

struct kv_history {
    uint32_t count, cap;
    uint32_t generations_end;       /* cells before it belong to ended generations */
    uint32_t found_from, found_end; /* puts of one generation, and the cell that ends it; a hint */
    uint32_t dropped;               /* The allocation begins so many cells before this struct. */
    struct kv_cell cells[];
};

struct kv_entry {
    int64_t create_revision, version; /* of the generation; kept after its deletion */
    int64_t mod_revision, lease;
    uint32_t mod_sub;
    uint32_t size;              /* of the encoded record; KV_CELL_DELETED: not live */
    struct kv_history *history; /* NULL: none */
    uint32_t key_len;
    uint8_t key[];
};

/* The number of bytes with which both keys begin. */
static inline size_t kv_common_prefix(struct bytes a, struct bytes b)
{
    size_t shared = 0, most = a.len < b.len ? a.len : b.len;

    while (shared + 8 <= most && memcmp(a.data + shared, b.data + shared, 8) == 0)
        shared += 8;
    while (shared < most && a.data[shared] == b.data[shared])
        shared++;
    return shared;
}

static inline struct bytes kv_entry_key(const struct kv_entry *e)
{
    return (struct bytes){e->key, e->key_len};
}
static inline bool kv_entry_is_live(const struct kv_entry *e)
{
    return e->size != KV_CELL_DELETED;
}

/* One version of a key. */
struct kv_version {
    int64_t main, create_revision, version;
    uint32_t sub, size;
};

static inline struct kv_version kv_entry_newest(const struct kv_entry *e)
{
    return (struct kv_version){.main = e->mod_revision,
                               .sub = e->mod_sub,
                               .create_revision = e->create_revision,
                               .version = e->version,
                               .size = e->size};
}

/* The memory of an entry whose history has room for so many cells. */
static inline size_t kv_entry_bytes_for(size_t key_len, size_t cells)
{
    enum { ALLOCATOR_BYTES = 8 };
    size_t bytes = sizeof(struct kv_entry) + key_len + ALLOCATOR_BYTES;

    if (cells > 0)
        bytes += sizeof(struct kv_history) + cells * sizeof(struct kv_cell) + ALLOCATOR_BYTES;
    return bytes;
}

static inline size_t kv_entry_memory_bytes(const struct kv_entry *e)
{
    return kv_entry_bytes_for(e->key_len,
                              e->history != NULL ? e->history->dropped + e->history->cap : 0);
}

struct kv_entry *kv_entry_new(struct bytes key);
void kv_entry_free(struct kv_entry *e);
/* Loading. cells: struct kv_cell, aligned or not. */
void kv_entry_set_history(struct kv_entry *e, const void *cells, uint32_t count);
/* Gives the history room for exactly so many more cells. */
void kv_entry_reserve(struct kv_entry *e, uint32_t more);
/* The newest version becomes history; what is newer is the caller's to set. */
void kv_entry_push_newest(struct kv_entry *e);
/* Corrects the sub-revision of a deletion. */
void kv_entry_set_sub(struct kv_entry *e, int64_t main, uint32_t old_sub, uint32_t sub);

/* The version that a read sees before the change (main, sub); false: not live then. */
bool kv_entry_at_sub(const struct kv_entry *e, int64_t main, uint32_t sub, struct kv_version *ret);
/* The same after all changes of a revision. */
static inline bool kv_entry_at(const struct kv_entry *e, int64_t revision, struct kv_version *ret)
{
    return kv_entry_at_sub(e, revision, UINT32_MAX, ret);
}
/* An entry whose newest version is above `revision`, as it was at `revision`: all of *ret but key
 * and history (the lease is not known: 0), and how many cells were its history then. False: no
 * version existed. */
bool kv_entry_before(const struct kv_entry *e, int64_t revision, struct kv_entry *ret,
                     uint32_t *ret_cells);
/* Versions from (from, from_sub) through revision `to`, deletions (size KV_CELL_DELETED) included,
 * ascending; at most max. How many. */
size_t kv_entry_versions(const struct kv_entry *e, int64_t from, uint32_t from_sub, int64_t to,
                         struct kv_cell *ret, size_t max);
/* Is (main, sub) a version of this key, a deletion included, that is not compacted away? */
bool kv_entry_has(const struct kv_entry *e, int64_t main, uint32_t sub);

/* The highest revision <= `revision` at which kv_entry_compact drops about `max` versions at most. */
int64_t kv_entry_compact_part(const struct kv_entry *e, int64_t revision, uint32_t max);
/* Drops what compaction at `revision` removes and calls `dropped` for each version of it, the
 * deletions included; their records took *ret_record_bytes. All versions of `revision` itself stay,
 * because a watch may start there. True: nothing is left, remove the entry. */
typedef void (*kv_entry_dropped)(void *user, struct kv_cell version);
bool kv_entry_compact(struct kv_entry *e, int64_t revision, kv_entry_dropped dropped, void *user,
                      uint64_t *ret_record_bytes);

#endif
