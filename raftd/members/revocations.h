/*
 * Decides which of the revoked keys that a peer sends are taken. A member leaves Raft before its key is
 * revoked, so the key of a member that the table still has is held back until the removal is applied.
 * A removed host can therefore not revoke a current member through one that has missed its removal.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_REVOCATIONS_H
#define CONCLAVE_RAFTD_MEMBERS_REVOCATIONS_H

#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct held_key;
struct peers;
struct raftd_members;
struct raftd_self;

struct revocations {
    const struct raftd_self *self;
    const struct raftd_members *members;
    struct peers *peers;
    struct held_key *held;
    size_t held_count;
};

void revocations_fini(struct revocations *v);
/* Returns as peers_revoked_take does. */
int revocations_hear(struct revocations *v, uint64_t from, struct bytes keys);
/* To be called after the table or the leader may have changed, before entries are delivered. */
void revocations_review(struct revocations *v, uint64_t leader);

#endif
