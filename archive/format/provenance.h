/*
 * Which raftd processes have had a revision. Its keys and its time can repeat on a disk that was rolled
 * back or cloned, and its values must not be revealed. But such a disk descends from none of these
 * processes, or only up to an earlier entry.
 */
#ifndef CONCLAVE_ARCHIVE_FORMAT_PROVENANCE_H
#define CONCLAVE_ARCHIVE_FORMAT_PROVENANCE_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/datadir/predecessors.h"

/* The random numbers of the raftds of a member and of its leader. Any other one may lag. */
struct processes {
    uint64_t list[64];
    size_t count;
};

/* Zero in the objects of release 0.3.0. */
struct provenance {
    struct processes processes; /* The first is the writer's. */
    uint64_t index;             /* The Raft entries up to this one have made the revision. */
};

bool processes_have(const struct processes *p, uint64_t process);
bool processes_have_all(const struct processes *p, const struct processes *others);
/* These ignore 0, repeats, and what exceeds the list. */
void processes_add(struct processes *p, uint64_t process);
void processes_prepend(struct processes *p, const struct processes *others);

static inline bool provenance_is_known(const struct provenance *p)
{
    return p->processes.count > 0 && p->index != 0;
}

/* Whether it names one of those whose log has its index. */
bool provenance_vouches(const struct provenance *p, const struct predecessors *earlier);

/* The fields `processes` and `raft_index` of an object. Adding returns the object. */
struct provenance provenance_of_json(const json_t *object);
json_t *provenance_add_to_json(const struct provenance *p, json_t *object);
/* In a segment's receipt: a member's running process and its predecessors. */
struct predecessors ancestors_of_json(const json_t *list);
json_t *ancestors_to_json(uint64_t process, const struct predecessors *earlier);

#endif
