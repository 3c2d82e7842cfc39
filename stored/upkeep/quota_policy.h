/* The thresholds of the quota, as pure functions of the usage. stored/upkeep/README.md states them. */
#ifndef CONCLAVE_STORED_UPKEEP_QUOTA_POLICY_H
#define CONCLAVE_STORED_UPKEEP_QUOTA_POLICY_H

#include <stdbool.h>
#include <stdint.h>

/* All in bytes. */
struct quota_usage {
    uint64_t quota; /* 0: no limit */
    uint64_t used;
    uint64_t live; /* the part of `used` that no compaction frees */
};

bool quota_exceeds_percent(const struct quota_usage *u, unsigned int percent);
/* Whether so much is free that the NOSPACE alarm has no cause. */
bool quota_has_room(const struct quota_usage *u);
/* The free bytes that quota_has_room requires. */
uint64_t quota_room_bytes(const struct quota_usage *u);
/* Whether a compaction can leave `free_bytes` free, and is worth its cost. */
bool quota_compaction_helps(const struct quota_usage *u, uint64_t free_bytes);
/* The bytes of history to drop now, or 0. `free_bytes` is what a waiting write or an active alarm
 * needs. Followers act later than the leader, so that usually only one member proposes. */
uint64_t quota_bytes_to_compact(const struct quota_usage *u, uint64_t free_bytes, bool is_leader);

#endif
