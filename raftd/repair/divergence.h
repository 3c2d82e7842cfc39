/*
 * Starts the repair of a keyspace that a majority contradicts, and disarms this member's CORRUPT
 * alarm after any repair. It raises that alarm while chains differ and no majority decides.
 */
#ifndef CONCLAVE_RAFTD_REPAIR_DIVERGENCE_H
#define CONCLAVE_RAFTD_REPAIR_DIVERGENCE_H

#include <stddef.h>

struct comparison;
struct condition;
struct consensus;
struct differences;
struct divergence;
struct hashes;
struct proposer;
struct raft_entry;
struct raftd_members;
struct raftd_self;
struct refetch;
struct repair_history;
struct stored_link;

struct divergence_args {
    const struct raftd_self *self;
    const struct raftd_members *members;
    struct stored_link *stored;
    const struct consensus *consensus;
    struct hashes *hashes;
    struct differences *differences;
    struct proposer *proposer;
    const struct comparison *comparison;
    struct repair_history *history;
    struct condition *condition;
    struct refetch *refetch;
};

struct divergence *divergence_new(const struct divergence_args *args);
void divergence_free(struct divergence *d);
void divergence_on_committed(struct divergence *d, struct raft_entry *const *entries, size_t count);
void divergence_tick(struct divergence *d);

#endif
