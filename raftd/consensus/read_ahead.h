/*
 * Has a worker bring old entries into the page cache before the loop reads them. A member that
 * catches up reads gigabytes that were written up to an hour ago, and neither heartbeats nor
 * clients may wait for the disk meanwhile. A reader gets at most two pieces per iteration of the loop.
 */
#ifndef CONCLAVE_RAFTD_CONSENSUS_READ_AHEAD_H
#define CONCLAVE_RAFTD_CONSENSUS_READ_AHEAD_H

#include <stdint.h>

struct loop;
struct read_ahead;
struct wal;

struct read_ahead_args {
    struct loop *loop;
    void (*on_loaded)(void *user, uint64_t reader); /* for a reader that had to wait */
    void *user;
};

struct read_ahead *read_ahead_new(const struct read_ahead_args *args);
void read_ahead_free(struct read_ahead *a);
/* Returns the index before which `reader`, a member's ID or 0, may read from `index` on. If that is
 * `index` itself, on_loaded follows. */
uint64_t read_ahead_end(struct read_ahead *a, const struct wal *wal, uint64_t reader,
                        uint64_t index);

#endif
