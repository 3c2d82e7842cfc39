/*
 * Decides which of the revoked keys that a peer sends are taken. A removed member may send any to one
 * that has missed its removal, but cannot be its leader or make it one. So a follower believes only its
 * leader, and a leader the members of its table. The keys of other senders wait without effect.
 *
 * A leader that was stalled may have missed a removal too. So it passes a key on only once a quorum has
 * followed it after the key came, which a read round or the commit of a later entry shows. It cannot
 * be elected again without that removal in its log, and drops the keys that no remaining member has sent
 * when the removal arrives, or at the latest before it leads.
 *
 * A member leaves Raft before its key is revoked, so the key of a member that the table still has is
 * held back until its removal arrives. It takes effect before stored gets the removal, so that it sees
 * no later entry.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_REVOCATIONS_H
#define CONCLAVE_RAFTD_MEMBERS_REVOCATIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct held_key;
struct key_sender;
struct peers;
struct raft;
struct raft_entry;
struct raft_ready;
struct raftd_members;
struct raftd_self;
struct withheld_keys;

struct revocations {
    const struct raftd_self *self;
    const struct raftd_members *members;
    struct peers *peers;
    struct key_sender *senders;
    size_t sender_count;
    struct held_key *held;
    size_t held_count;
    struct withheld_keys *withheld; /* the oldest first */
    size_t withheld_count;
    uint64_t read_count;
    uint64_t sent_index; /* as of the last review; a commit beyond it needs later responses */
    uint64_t *leaving;   /* members whose removal has arrived, but may not be in the table yet */
    size_t leaving_count;
    uint64_t proposed; /* the member that the log's pending change removes, or 0 */
    uint64_t leader;
    bool leads;
    bool is_purge_due; /* a removal has arrived, and keys of that member may have been taken */
    bool cannot_read;  /* as last logged */
};

void revocations_fini(struct revocations *v);
/* Returns as peers_revoked_take does. */
int revocations_hear(struct revocations *v, uint64_t from, struct bytes keys);
/* To be called after the table or the leader may have changed, before entries are appended or
 * delivered. After a negative errno, none may be delivered. */
int revocations_review(struct revocations *v, struct raft *raft);
/* To be called before the messages of a ready are sent. */
void revocations_note_ready(struct revocations *v, const struct raft *raft,
                            const struct raft_ready *rd);
/* To be called before stored gets a committed entry, or activates a snapshot with that removal. */
void revocations_note_entry(struct revocations *v, const struct raft_entry *e);
void revocations_note_removal(struct revocations *v, uint64_t id);

#endif
