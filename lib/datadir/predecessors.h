/*
 * member/predecessors: the last raftd processes that have stopped cleanly on this disk, and how far each
 * had committed. A disk that names a process has its history up to there, which a copy from before
 * that stop cannot show. Losing the file is safe, so it is not synced. Both functions block.
 */
#ifndef CONCLAVE_DATADIR_PREDECESSORS_H
#define CONCLAVE_DATADIR_PREDECESSORS_H

#include <stddef.h>
#include <stdint.h>

#define DATA_PREDECESSORS "predecessors"

struct predecessor {
    uint64_t process, commit_index;
};

struct predecessors {
    struct predecessor list[32]; /* newest first */
    size_t count;
};

/* The list is empty if the file cannot be read. */
void predecessors_read(const char *member_dir, struct predecessors *ret);
/* Writes `newest` and the earlier ones. Returns 0 or a negative errno. */
int predecessors_write(const char *member_dir, const struct predecessors *earlier,
                       struct predecessor newest);

#endif
