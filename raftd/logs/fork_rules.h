/*
 * The rules by which two members find out that their logs cannot be of one Raft history, and which of
 * them stops (forks.md, "A fork"). They use no clock, file or connection, so the simulator checks
 * that they hold for every legal history.
 */
#ifndef CONCLAVE_RAFTD_LOGS_FORK_RULES_H
#define CONCLAVE_RAFTD_LOGS_FORK_RULES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "raftd/core/raft.h"

struct raftd_members;
struct wal;

enum { FORK_TERMS_MAX = 16 };

/* A member's log and member table at one moment. A claim stays true, so an old one can be judged too. */
struct fork_claim {
    raft_index last, commit;
    raft_term committed_by; /* All up to `commit` was committed in this term or an earlier one. */
    size_t term_count;
    struct fork_term {
        raft_index first; /* of the entries that the log still has */
        raft_term term;
        /* Its last entry with data, which tells two leaders of the term apart. Index 0: none. */
        struct fork_sample {
            raft_index index;
            uint32_t checksum;
        } sample;
    } terms[FORK_TERMS_MAX];         /* the newest first */
    raft_index table_from, table_to; /* The table is that of each index in this range. */
    size_t removed_count;
    raft_id *removed; /* ascending */
};

struct fork_log {
    const struct raft *raft; /* NULL: the core has not started */
    struct wal *wal;         /* NULL: only the entries in memory are compared */
};

/* Without a core these read the WAL, and the status has only the term and the log's indexes. */
void fork_log_get_status(const struct fork_log *log, struct raft_status *ret);
int fork_log_term(const struct fork_log *log, raft_index index, raft_term *ret);
uint32_t fork_entry_checksum(raft_term term, struct bytes data);
/* Appends the checksums of the few entries that end with `last`, and returns the index of the first. */
raft_index fork_log_put_checksums(const struct fork_log *log, raft_index last, struct buf *out);

void fork_claim_fini(struct fork_claim *c);
/* These fill an all-zero claim: one of the first two, and the third. `earlier` is an earlier claim
 * of the same log, or all zero. It saves reading the samples again. */
void fork_claim_set_log(struct fork_claim *c, const struct fork_log *log, raft_term committed_by,
                        const struct fork_claim *earlier);
void fork_claim_set_applied(struct fork_claim *c, raft_index index, raft_term term);
void fork_claim_set_table(struct fork_claim *c, const struct raftd_members *members,
                          raft_index from, raft_index to);
void fork_claim_encode(struct buf *b, const struct fork_claim *c);
/* 0 or -EBADMSG. *ret needs fork_claim_fini in both cases. */
int fork_claim_decode(struct bytes in, struct fork_claim *ret);

bool fork_claim_has_removed(const struct fork_claim *c, raft_id id);
bool fork_lacks_a_removal(const struct fork_claim *c, const struct fork_claim *of);
/* Each of these two proves that no Raft history has both claims. `own` describes `log`. */
bool fork_contradicts_a_commit(const struct fork_claim *own, const struct fork_claim *theirs);
bool fork_has_two_leaders_in_a_term(const struct fork_log *log, const struct fork_claim *own,
                                    const struct fork_claim *theirs);
/* Whether `log` continues the log of a claim that proves no fork. False if either lacks its end. */
bool fork_log_continues(const struct fork_log *log, const struct fork_claim *theirs);
/* Raft joins two logs blindly if they meet only at the last compacted entry of one, because nothing but its
 * term can be compared. Returns that index, or else 0. */
raft_index fork_find_blind_join(const struct fork_claim *own, const struct fork_claim *theirs);

/* Whether a fork that nothing proves may lie between two member tables. It needs a removal, and two
 * sides that have chosen their voters apart. */
bool fork_is_possible(raft_id self, const struct raftd_members *own,
                      const struct raftd_members *theirs);
/* Why the keyspace is kept then. */
#define FORK_IS_POSSIBLE_TEXT                                                                      \
    "the voters have changed while this member was behind. " FORK_ADVICE_TEXT
#define FORK_ADVICE_TEXT                                                                           \
    "If removed members have run with old data meanwhile, it may have writes that the cluster "    \
    "lacks (docs/reference/diverged-data.md). Otherwise delete it with conclave clean"
/* Why the keyspace is kept if the leader does not vouch for this member. */
#define ROLLBACK_IS_POSSIBLE_TEXT                                                                  \
    "other members may have restarted while this one was behind. If they were rolled back, "       \
    "it may have writes that the cluster lacks (docs/reference/diverged-data.md). Otherwise delete it with conclave clean"

/* A member whose log is proven to be of another history. */
struct fork_peer {
    raft_id id;
    const struct fork_claim *claim;
};
/* Whether the member `self`, whose configuration is `conf`, has to stop serving. */
bool fork_must_stop(raft_id self, const struct raft_conf *conf, const struct fork_claim *own,
                    const struct fork_peer *forked, size_t count);

#endif
