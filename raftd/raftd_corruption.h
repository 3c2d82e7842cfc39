/*
 * The rule by which members are found whose keyspace holds something else than the others'.
 *
 * An entry asks, and each member tells a hash of what it held as of that entry (proto_contents).
 * Only answers to the same entry are compared. So nobody is accused because it is slow, was
 * restarted, received its state from another member, or removes history at another time.
 */
#ifndef CONCLAVE_RAFTD_CORRUPTION_H
#define CONCLAVE_RAFTD_CORRUPTION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/raftd_stored.h"

struct contents_answer {
    uint64_t member_id;
    struct proto_contents told; /* the newest */
    bool is_up;                 /* connected */
    bool is_odd;                /* the verdict */
};

/*
 * The verdict on the answers to the entry at index. False: wait, not all have answered. With `late`
 * only those are still waited for that are reading.
 *
 * Right is what more than half of the members hold; those that are down and have not answered do
 * not count. Without such a majority nobody can tell, and all that answered are odd, unless
 * somebody is up who may answer next time.
 */
bool contents_judge(struct contents_answer *list, size_t count, uint64_t index, bool late);

#endif
