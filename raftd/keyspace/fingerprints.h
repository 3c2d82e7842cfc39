/*
 * The rule that makes members converge on state that the chain hash does not cover: the count of
 * lease grants, the index of the v2 API, permissions, and the members' client URLs.
 *
 * Release 0.1.0 gave each member its own count when it migrated from etcd. A member with a higher
 * count than the leader skips expiries, and then refuses writes that the leader has acknowledged.
 * Such members can be the majority. So where the counts differ, the highest v2 index wins: that
 * member has applied the most changes. Only then does the size of a group count.
 *
 * All members judge the same fingerprints, those of every voter as of one entry, and so choose the
 * same reference.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_FINGERPRINTS_H
#define CONCLAVE_RAFTD_KEYSPACE_FINGERPRINTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/raftd_stored.h"

struct fingerprint_report {
    uint64_t member_id;
    bool is_copy; /* It adds nothing to the size of a group. */
    struct proto_fingerprint told;
};

struct fingerprint_verdict {
    uint64_t reference; /* the voter whose keyspace should replace the own one; 0: none */
    bool is_next;       /* Voters are repaired one at a time, and no other one comes first. */
    bool is_confirmed;  /* by all voters, or by a majority without the copies */
    bool is_disputed;   /* Voters differ, and none can overrule another. */
    bool counts_differ;
};

/* `own` may be that of a learner. Returns false unless all fingerprints are of the same entry and
 * chain. */
bool fingerprints_judge(const struct fingerprint_report *voters, size_t count,
                        const struct fingerprint_report *own, struct fingerprint_verdict *ret);

#endif
