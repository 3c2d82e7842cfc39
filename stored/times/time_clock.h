/*
 * The cluster's clock: the median of the voters' wall clocks, so that a minority of wrong clocks has
 * no effect. A clock is given as its offset from this member's uptime, which changes only when the
 * clock is set. The caller reads the clocks.
 */
#ifndef CONCLAVE_STORED_TIMES_TIME_CLOCK_H
#define CONCLAVE_STORED_TIMES_TIME_CLOCK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Clocks that differ by less are the same. It covers the error of comparing them. */
enum { TIME_CLOCK_SAME_MS = 250 };

struct time_clock {
    int64_t own_ms;    /* this host's clock; the caller keeps it current */
    int64_t agreed_ms; /* the median, once it is confirmed */
    bool is_confirmed; /* A majority of several voters has had one time. */
};

int64_t time_clock_offset_ms(const struct time_clock *c);
/* For the leader. `offsets_ms` has the `count` clocks that it knows, its own included, and room for
 * all voters. It is sorted. A voter that has not reported counts for the present time. */
void time_clock_vote(struct time_clock *c, int64_t *offsets_ms, size_t count, size_t voter_count);

#endif
