/*
 * member/predecessors: the last raftd processes that have run on this disk or led its member, and up to
 * which index it still has the log of each. A copy of the disk cannot show that for what a process did after the copy
 * was made. The log of an own process goes on until its supervisor ends, because clients stay connected
 * while raftd restarts. Reading and writing block.
 */
#ifndef CONCLAVE_DATADIR_PREDECESSORS_H
#define CONCLAVE_DATADIR_PREDECESSORS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define DATA_PREDECESSORS "predecessors"

struct predecessor {
    uint64_t process, supervisor, index;
    uint64_t after; /* The entries up to this one have come from another process, as a snapshot. */
    int64_t started_s; /* Unix time */
};

struct predecessors {
    struct predecessor list[32]; /* newest first */
    size_t count;
    uint64_t supervisor; /* the running one; 0: none */
    uint64_t after;      /* of the running process */
    uint64_t leader;     /* the other member's process whose log this one follows; 0: none */
};

/* `last_index` is that of the log. The list is empty if the file cannot be read. */
void predecessors_read(const char *member_dir, uint64_t last_index, uint64_t supervisor,
                       struct predecessors *ret);
/* The entries after `index` come from that process, or from this one or an unknown one if it is 0.
 * Those that they replace are given up. Returns whether that has changed the list. */
bool predecessors_follow(struct predecessors *p, uint64_t leader, uint64_t index);
/* A snapshot up to `index` replaces the log. Its sender may have another history than all others. */
void predecessors_replace(struct predecessors *p, uint64_t leader, uint64_t index);
/* Adds the running process, to which the next one attributes the whole log. Returns 0 or a negative
 * errno. */
int predecessors_write(const char *member_dir, const struct predecessors *earlier, uint64_t process,
                       bool sync);

#endif
