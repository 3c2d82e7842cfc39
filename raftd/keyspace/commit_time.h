/*
 * A time before which the next entries for stored were not committed. With it, stored tells a new
 * write from one that it replays or gets late (stored/times/README.md). Times are the loop's, and 0
 * is unknown. Begin with zeros.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_COMMIT_TIME_H
#define CONCLAVE_RAFTD_KEYSPACE_COMMIT_TIME_H

#include <stdbool.h>
#include <stdint.h>

struct commit_bound {
    uint64_t ms;                  /* for all entries that are not delivered yet */
    uint64_t next_index, next_ms; /* a later one, for the entries above that index */
};

struct commit_time {
    struct commit_bound led, followed;
    uint64_t led_term, led_commit_index;
    uint64_t heard_ms, steady_since_ms;
};

struct commit_time_state {
    uint64_t now_ms, term, last_index, commit_index;
    uint64_t sent_index; /* of the last entry that stored was sent */
};

/* A message of the leader with this commit index is about to be stepped. */
void commit_time_follow(struct commit_time *c, const struct commit_time_state *s,
                        uint64_t leader_commit_index);
/* This member leads, and may have advanced the commit index. */
void commit_time_lead(struct commit_time *c, const struct commit_time_state *s);
/* For the entry after `sent_index`, which is of this term, and for all later ones. */
uint64_t commit_time_bound_ms(struct commit_time *c, uint64_t sent_index, uint64_t entry_term);

#endif
