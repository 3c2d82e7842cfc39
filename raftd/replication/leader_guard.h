/*
 * Takes a follower's precautions against a leader that may be of another history, where nothing proves
 * a fork (logs/forks.md, "A rollback of a majority").
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_LEADER_GUARD_H
#define CONCLAVE_RAFTD_REPLICATION_LEADER_GUARD_H

#include <stdbool.h>
#include <stdint.h>

struct consensus;
struct disk;
struct feed;
struct forks;
struct hashes;
struct leader_guard;
struct raft_msg;
struct raftd_self;
struct stored_link;

struct leader_guard_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct disk *disk;
    const struct forks *forks;
    const struct feed *feed;
    const struct hashes *hashes;
    struct stored_link *stored;
    /* Whether the keyspace is that member's, or is replaced or compared before it serves. */
    bool (*is_keyspace_safe)(void *user, uint64_t leader);
    bool (*has_source)(void *user); /* Whether a repair could fetch another member's keyspace. */
    void *user;
};

struct leader_guard *leader_guard_new(const struct leader_guard_args *args);
void leader_guard_free(struct leader_guard *g);

/* To be called before the core gets a message. It blocks for a precaution, and returns false if that has
 * failed or is incomplete. The message must then be dropped. */
bool leader_guard_admits(struct leader_guard *g, const struct raft_msg *m);

#endif
