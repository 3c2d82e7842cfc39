/*
 * raftd's part of the data directory: the folders, the lock that keeps a second raftd out, and the
 * open log. Opening and creating block, and are done before the member takes part.
 */
#ifndef CONCLAVE_RAFTD_CONSENSUS_DISK_H
#define CONCLAVE_RAFTD_CONSENSUS_DISK_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/macros.h"

struct disk;
struct identity;
struct raftd_self;
struct wal;
struct wal_batch;
struct wal_metadata;
struct wal_options;

struct disk_args {
    const struct raftd_self *self;
};

struct disk *disk_new(const struct disk_args *args);
void disk_free(struct disk *d);
/* Opens the log if there is one. Returns 0, or a negative errno after logging the reason. */
int disk_open(struct disk *d);
/* Creates the log with its first entries (NULL: none), or ends the process. `sponsor` is the
 * member whose cluster this one joins, or 0. */
void disk_create_log(struct disk *d, const struct wal_batch *batch, uint64_t sponsor);
/* Ends the process because the WAL is corrupt, from any thread. `text` says what and where. The
 * next process does not open the WAL, and repairs it if it can. */
NORETURN void disk_report_corruption(struct disk *d, const char *text);
/* Returns why disk_open did not open the log that this member had, and its ids; otherwise NULL. */
const char *disk_loss(const struct disk *d, struct wal_metadata *ret_owner);
/* Moves the lost log's segments to a new directory, because those of any earlier repair may be the only
 * copy of some writes. Returns the options for the next log. A failure ends the process. */
struct wal_options disk_set_log_aside(struct disk *d);
/* The lowest applied index from which the log can bring a keyspace up to date. */
uint64_t disk_oldest_usable_index(const struct disk *d);
/* Returns NULL while the member has no log. */
struct wal *disk_wal(const struct disk *d);
/* Valid after disk_open. */
struct identity *disk_identity(const struct disk *d);
const char *disk_member_dir(const struct disk *d);

#endif
