/*
 * Proves that the entries which another member has committed are part of this member's history, even
 * after the log has dropped them (forks.md, "Proofs"). forks.c keeps one struct proof for each member,
 * and exchanges the records with its claims. These rules use no clock, file or connection.
 */
#ifndef CONCLAVE_RAFTD_LOGS_PROOF_H
#define CONCLAVE_RAFTD_LOGS_PROOF_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/wire/wire.h"
#include "raftd/core/raft.h"

enum {
    /* A member commits for up to a second after its last claim. */
    PROOF_CHECKSUMS_MAX = 1 << 18,
    /* These travel with every claim while the member is down. */
    PROOF_PASSED_ON_MAX = 2048,
};

/* What the sender knows of one member. Its record on itself asks for a proof. */
struct proof_record {
    raft_id id;
    raft_index through, first;
    struct bytes checksums; /* u32 each, of the sender's committed entries from `first` on */
};

struct proof { /* all zero: nothing is known */
    /* What that member has committed up to this index is in this member's history. */
    raft_index through;
    /* Of own committed entries from `first` on, at one of which that member's may end. */
    struct buf checksums;
    raft_index first;
    raft_index claimed; /* its commit index */
    bool is_current;    /* A claim was proven, and the contact has been unbroken since. */
    /* The other direction: the own commit index when the contact began, and that member's `through`. */
    raft_index needed, granted;
};

void proof_fini(struct proof *p);

void proof_record_encode(struct buf *b, const struct proof_record *m);
bool proof_record_read(struct wire_reader *r, struct proof_record *ret); /* false at the end */
/* Returns an all-zero record if there is none. */
struct proof_record proof_record_find(struct bytes records, raft_id id);
/* Borrows from `p`. */
struct proof_record proof_record_of(const struct proof *p, raft_id id, bool with_checksums);

/* Takes the checksum of an entry that this member has committed. */
void proof_note_entry(struct proof *p, raft_index index, uint32_t checksum);
/* After a gap in the contact, either member may be in another history. */
void proof_note_gap(struct proof *p);
/* `is_continued`: the own log continues that of the claim. `asked` is the member's record on itself. */
void proof_check(struct proof *p, bool is_continued, const struct proof_record *asked,
                 raft_index own_commit);
/* Follows a current member's claim as far as this member has committed. Returns whether `through` grew. */
bool proof_follow(struct proof *p, raft_index own_commit);
/* Takes a third member's record, which counts as far as that member's own history is proven. */
void proof_inherit(struct proof *p, const struct proof_record *m, const struct proof *giver);
/* This member's own history is being replaced. */
void proof_withdraw(struct proof *p);

/* Whether that member has yet to prove that it has this member's committed entries. */
static inline bool proof_is_owed(const struct proof *p)
{
    return p->granted < p->needed;
}

#endif
