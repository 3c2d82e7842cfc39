/* Keeps member/predecessors true while the log changes. */
#ifndef CONCLAVE_RAFTD_LOGS_ANCESTRY_H
#define CONCLAVE_RAFTD_LOGS_ANCESTRY_H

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
    uint64_t retry_ms; /* after a failed write */
    bool is_written;   /* The file has the list and this process. */
};

/* Borrows both, and reads the file. */
void ancestry_init(struct ancestry *a, const struct raftd_self *self, const struct disk *disk);
/* Precedes the ready's write. Blocks at each new leader. */
void ancestry_note_ready(struct ancestry *a, const struct raft *raft, const struct peers *peers,
                         const struct raft_ready *rd);

#endif
