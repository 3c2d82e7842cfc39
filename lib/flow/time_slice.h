/*
 * Counts what some work has used of the current iteration of the event loop. The caller compares the
 * count with its limit, and leaves the remaining work for the next iteration, so that other clients
 * and timers are not held up.
 *
 * The unit is the caller's: nanoseconds, or a cost that stands for them where reading the clock
 * would be too expensive. The count resets itself, so an idle slice costs nothing.
 */
#ifndef CONCLAVE_FLOW_TIME_SLICE_H
#define CONCLAVE_FLOW_TIME_SLICE_H

#include <stdint.h>

/* All zero at first. */
struct time_slice {
    uint64_t iteration, used;
};

/* `iteration` is the loop_turn_count. */
static inline uint64_t time_slice_used(struct time_slice *s, uint64_t iteration)
{
    if (s->iteration != iteration)
        *s = (struct time_slice){.iteration = iteration};
    return s->used;
}

/* Returns what has been used, including `amount`. */
static inline uint64_t time_slice_charge(struct time_slice *s, uint64_t iteration, uint64_t amount)
{
    s->used = time_slice_used(s, iteration) + amount;
    return s->used;
}

#endif
