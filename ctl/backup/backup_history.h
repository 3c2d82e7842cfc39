/* Whether two snapshot files are of one cluster, and of one history. A file records neither, and a cluster
 * that is wiped and bootstrapped again can have the same IDs as before, so the comparison uses the
 * incarnations that the servers have reported, and the contents. */
#ifndef CONCLAVE_CTL_BACKUP_HISTORY_H
#define CONCLAVE_CTL_BACKUP_HISTORY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/client/incarnation.h"

struct backup_fact;
struct snapshot_file;

/* A zeroed one is unknown: it continues no history, and none continues it. */
struct backup_history {
    bool is_known, has_keys;
    struct incarnation incarnation;
    int64_t revision, compact_revision;
    uint64_t raft_index;
    struct backup_fact *facts;
    size_t fact_count, fact_capacity;
};

/* Whether `older` has members, and `newer` has never had one of them. The files need not be verified. */
bool backup_is_of_other_cluster(const struct snapshot_file *older,
                                const struct snapshot_file *newer);

/* Reads a file that has passed bbolt_check. A failure leaves the history unknown. */
struct backup_history backup_history_of(const struct snapshot_file *file,
                                        struct incarnation incarnation);
/* The same for a file that has passed backup_file_open, without filling the page cache. */
struct backup_history backup_history_read(const char *path, struct incarnation incarnation);
/* Whether writes and compactions can have turned `older` into `newer`, and there is evidence that they have. */
bool backup_history_continues(const struct backup_history *newer,
                              const struct backup_history *older);
void backup_history_fini(struct backup_history *h);

#endif
