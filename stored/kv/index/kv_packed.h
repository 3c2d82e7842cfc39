/*
 * Entries of the index as a checkpoint stores them: the length of the prefix that a key shares with
 * the key before, the rest of the key, the newest version as varints, and the cells of the history.
 *
 * A start only checks and counts these bytes, a run for each leaf. The index unpacks a run when it
 * first needs the leaf, because making the entries costs several times as much as reading them.
 */
#ifndef CONCLAVE_STORED_KV_PACKED_H
#define CONCLAVE_STORED_KV_PACKED_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct kv_entry;

enum { KV_PACKED_RUN_MAX = 64 };

/* Consecutive entries, with the sums that the index keeps about them. */
struct kv_packed_run {
    struct kv_entry *first; /* unpacked, and owned by the run's user */
    struct bytes rest;      /* borrowed from the input */
    uint32_t crc;           /* of rest, which the kernel may read from the disk again */
    unsigned int count;
    uint64_t live; /* bit i: entry i is live */
    uint64_t live_bytes, record_bytes, memory_bytes;
    bool has_leases;
};

/* Appends an entry and sets last_key to `key`. The first `cells` of its history must follow. */
void kv_packed_put(struct buf *out, struct buf *last_key, struct bytes key,
                   const struct kv_entry *e, uint32_t cells);
/* Some cells of the history as they are stored, borrowed until the entry changes. */
struct bytes kv_packed_cells(const struct kv_entry *e, uint32_t from, uint32_t count);
/* Takes a run off the front of *in, which is not empty, and moves last_key to the run's end. Keys
 * must ascend and no version may lie above `revision`; otherwise the result is -EBADMSG. */
int kv_packed_scan(struct bytes *in, struct buf *last_key, int64_t revision,
                   struct kv_packed_run *ret);
struct kv_packed_place {
    unsigned int slot;
    int64_t create_revision, version;
    uint32_t size, cell_count;
};
/* Finds a key among the entries after the first. */
bool kv_packed_find(const struct kv_packed_run *run, struct bytes key, struct kv_packed_place *ret);
/* Makes all entries of a run. The first one is the run's own. */
void kv_packed_unpack(const struct kv_packed_run *run, struct kv_entry **entries);

#endif
