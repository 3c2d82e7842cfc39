/*
 * The decisions of a repair, without a clock or a connection, so that the simulator runs them as
 * raftd does. raftd/repair/README.md has the argument for their safety.
 */
#ifndef CONCLAVE_RAFTD_LOGS_REPAIR_RULES_H
#define CONCLAVE_RAFTD_LOGS_REPAIR_RULES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "raftd/core/raft.h"
#include "raftd/wal/wal.h"

struct log_claim;

/* ---- a lost keyspace ---- */

enum repair_verdict {
    REPAIR_STATE_TOO_OLD,
    REPAIR_STATE_AHEAD, /* The log has to catch up first. */
    REPAIR_STATE_FITS,
};

/* The lowest applied index of a keyspace that may replace this member's. */
raft_index repair_state_index_min(const struct raft *raft);
enum repair_verdict repair_judge_state(const struct raft *raft, raft_index applied_index);

/* ---- a lost log ---- */

/* The entries that a leader has appended for members without a log. All zero: none. */
struct rejoin_fences {
    struct rejoin_fence {
        raft_id member;
        uint64_t process;
        raft_term term;
        raft_index index;
    } list[RAFT_MEMBERS_MAX];
    unsigned int next;
};

struct rejoin_grant {
    uint64_t process; /* of the member that asked */
    raft_term term;
    raft_index index;     /* committed, and of that term */
    struct bytes members; /* as of that index */
};

/* Takes a request, which the member repeats. Appends an entry for the first one of a process, and
 * returns true with all of `ret` but the members once that entry is applied. */
bool rejoin_request(struct rejoin_fences *fences, struct raft *raft, raft_id member,
                    uint64_t process, struct rejoin_grant *ret);
void rejoin_grant_encode(struct buf *b, const struct rejoin_grant *grant);
int rejoin_grant_decode(struct bytes body, struct rejoin_grant *ret); /* 0 or -EBADMSG */

/* Whether a new log can succeed the one that `known` describes. `known` is all zero if no member
 * has a note on it. */
bool rejoin_can_succeed(const struct log_claim *known);
/* Creates and closes the log that succeeds the lost one. Returns as wal_create does. */
int rejoin_create_log(struct wal_options options, const struct wal_metadata *owner, raft_id leader,
                      const struct rejoin_grant *grant, const struct log_claim *known,
                      struct wal_error *err);

#endif
