/*
 * Chooses the name that a member publishes, so that no two members get the same one.
 *
 * The entry that sets a name cannot be refused, because its result must stay the same on replay.
 * Nor can the member exit, because it may be a voter that the quorum needs. So a member whose name
 * is taken appends its ID, and drops that again when the name is free. Members that had the same
 * name before keep it.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_NAMING_H
#define CONCLAVE_RAFTD_MEMBERS_NAMING_H

#include <stdbool.h>
#include <stdint.h>

struct raftd_members;

/* The name for member `id`, which is in the table and is configured as `wanted` (free()).
 * `is_claiming`: it has proposed `wanted` and has not yet seen that it is the only one with it. */
char *naming_choose(const struct raftd_members *members, uint64_t id, const char *wanted,
                    bool is_claiming);

#endif
