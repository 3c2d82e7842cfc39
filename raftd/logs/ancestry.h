/* Keeps member/predecessors true while the log changes. */
#ifndef CONCLAVE_RAFTD_LOGS_ANCESTRY_H
#define CONCLAVE_RAFTD_LOGS_ANCESTRY_H

#include <pthread.h>
#include <stdatomic.h>
#include "lib/datadir/predecessors.h"

struct disk;
struct peers;
struct raft;
struct raft_ready;
struct raftd_self;

struct ancestry {
    const struct raftd_self *self;
    const struct disk *disk;
    struct predecessors predecessors;
    bool is_handed_over;     /* `to_write` is that list. */
    uint64_t handed_over_ms; /* the last time */
    pthread_mutex_t lock;    /* for `to_write` */
    struct predecessors to_write;
    pthread_mutex_t file_lock;
    atomic_bool has_failed; /* the last write */
};

/* Borrows both, and reads the file. */
void ancestry_init(struct ancestry *a, const struct raftd_self *self, const struct disk *disk);
/* Returns whether ancestry_write must precede the ready's write. Blocks only for a snapshot, which is
 * activated before that write, and has just been stored on the same disk. */
bool ancestry_note_ready(struct ancestry *a, const struct raft *raft, const struct peers *peers,
                         const struct raft_ready *rd);
/* Blocks, so it is for the log's thread. */
void ancestry_write(void *ancestry);

#endif
