/*
 * Transfers leadership from a member whose stored is stalled to one whose stored has just shown
 * progress. Such a leader still commits entries, but serves no keep-alive and sends no snapshot.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_SUCCESSION_H
#define CONCLAVE_RAFTD_UPKEEP_SUCCESSION_H

#include <stddef.h>
#include <stdint.h>

struct consensus;
struct feed;
struct hashes;
struct peers;
struct raft_entry;
struct raftd_self;
struct stall;
struct succession;

struct succession_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    struct feed *feed;
    struct hashes *hashes;
    struct stall *stall;
};

struct succession *succession_new(const struct succession_args *args);
void succession_free(struct succession *s);

/* On every member: looks for a probe among the entries that are delivered to stored. */
void succession_on_committed(struct succession *s, struct raft_entry *const *entries, size_t count);
/* Announces the applied index once it has reached a probe. To be called in each turn. */
void succession_answer_probe(struct succession *s);

/* On the leader: takes another member's applied index. */
void succession_on_peer_applied(struct succession *s, uint64_t id, uint64_t applied_index);
/* To be called after stall_tick. */
void succession_tick(struct succession *s);
uint64_t succession_handover_count(const struct succession *s);

#endif
