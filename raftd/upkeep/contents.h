/*
 * The rule that finds members whose keyspace differs from that of the others.
 *
 * A CONTENTS entry makes each member report a hash of its keyspace as of that entry. Only answers
 * to the same entry are compared. So no member is accused because it is slow, was restarted,
 * received a snapshot, or removes history at another time.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_CONTENTS_H
#define CONCLAVE_RAFTD_UPKEEP_CONTENTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/raftd_stored.h"

struct contents_answer {
    uint64_t member_id;
    struct proto_contents told; /* the member's newest report */
    bool is_up;                 /* connected */
    bool is_odd;                /* the verdict */
};

bool contents_answered(const struct contents_answer *a, uint64_t index);
/* Judges the answers to the entry at `index`, or returns false if answers are still awaited.
 * With `late`, only members that are reading are awaited. The hash of more than half of the
 * members is right; members that are down and have not answered do not count. Without such a
 * majority all members that answered are odd, unless a connected member may answer next time. */
bool contents_judge(struct contents_answer *list, size_t count, uint64_t index, bool late);

#endif
