/*
 * The latest grants and ends of clients' leases, which no watch shows, for the archive. Members agree
 * on the changes, but not on their times, or on how far back the journal reaches. A zeroed journal is
 * that of a new keyspace.
 */
#ifndef CONCLAVE_STORED_LEASE_JOURNAL_H
#define CONCLAVE_STORED_LEASE_JOURNAL_H

#include "lib/etcd/lease_change.h"

enum { LEASE_JOURNAL_MAX = 1 << 17, LEASE_JOURNAL_SAVED_MAX = 1 << 13 };

struct lease_journal {
    struct lease_change start; /* The journal has all changes after this index and revision. */
    uint64_t start_sequence;   /* lease_table_sequence then; UINT64_MAX: unknown */
    struct lease_change *ring;
    size_t capacity, first, count;
    /* Times are monotonic, and this makes them the cluster's. Those from a checkpoint are already. */
    int64_t offset_ms;
    uint64_t checkpoint_index;
    bool is_incomplete; /* while the table is loaded: it has to begin again */
};

void lease_journal_fini(struct lease_journal *j);
/* Forgets all changes. */
void lease_journal_begin(struct lease_journal *j, uint64_t index, int64_t revision,
                         uint64_t sequence);
/* A full journal drops the changes of its oldest entry. */
void lease_journal_add(struct lease_journal *j, const struct lease_change *c);
/* Gives these times to the changes that have none. */
void lease_journal_date(struct lease_journal *j, int64_t earliest_ms, int64_t latest_ms,
                        int64_t offset_ms);
/* Encodes a change or the start, with times of the cluster's clock. */
void lease_journal_put(const struct lease_journal *j, const struct lease_change *c, uint32_t field,
                       struct buf *out);

/* For a checkpoint: the latest changes up to its entry. */
void lease_journal_save(const struct lease_journal *j, uint64_t index, struct buf *out);
/* Extends a journal that has just begun into the past, if the saved one reaches its start. */
void lease_journal_load(struct lease_journal *j, struct bytes saved);

/* The position of the first change of a later entry, or `count`. */
size_t lease_journal_seek(const struct lease_journal *j, uint64_t after_index);
static inline struct lease_change *lease_journal_at(const struct lease_journal *j, size_t position)
{
    return &j->ring[(j->first + position) & (j->capacity - 1)];
}

#endif
