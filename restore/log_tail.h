/*
 * The newest few megabytes of the entries that a follower has applied. They begin the new WAL, so
 * that a member that stopped a little earlier is sent entries, and not the whole keyspace.
 */
#ifndef CONCLAVE_RESTORE_LOG_TAIL_H
#define CONCLAVE_RESTORE_LOG_TAIL_H

#include <stddef.h>
#include "raftd/wal/wal.h"

/* Begin with zeros. */
struct log_tail {
    struct wal_entry *entries; /* those from `first` to before `end` are kept, and own their data */
    size_t first, end, cap;
    size_t bytes;
};

/* Copies the entry, which follows the last one, and drops the oldest ones. */
void log_tail_add(struct log_tail *t, const struct wal_entry *e);
void log_tail_clear(struct log_tail *t);

#endif
