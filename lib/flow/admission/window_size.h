/*
 * The size of a window (window.h): the cost that may be in flight.
 *
 * Over one round trip, the responses multiply the size by the ratio of the target to their latency.
 * They never take it below the floor, because another member's load or a slow disk may cause the
 * latency. Only a probe that finds the window's own requests at fault lowers the floor.
 *
 * Invariant: 0 < floor <= current.
 */
#ifndef CONCLAVE_FLOW_WINDOW_SIZE_H
#define CONCLAVE_FLOW_WINDOW_SIZE_H

#include <stdbool.h>
#include <stdint.h>

struct window_size {
    uint64_t current, floor;
    uint64_t full_floor; /* the floor unless a probe has lowered it */
    uint64_t used_max;   /* the most that was in flight under this load; the caller raises it */
    uint64_t served, served_since_ns; /* the current sample of the throughput */
    uint64_t best_served;             /* the best recent sample, which fades */
};

/* Starts again from the full floor, as for a new load. */
void window_size_reset(struct window_size *s, uint64_t full_floor, uint64_t now_ns);
/* A floor that a probe has lowered stays low. Any other floor follows the new value. */
void window_size_set_full_floor(struct window_size *s, uint64_t full_floor);
void window_size_restore_floor(struct window_size *s);
/* After a probe has shown that only `fitting` meets the target. */
void window_size_cut(struct window_size *s, uint64_t fitting);

struct window_response {
    uint64_t cost, latency_ns, target_ns;
    bool may_grow;
};

void window_size_adjust(struct window_size *s, const struct window_response *r);
void window_size_note_served(struct window_size *s, uint64_t cost, uint64_t now_ns);
/* The cost that the best recent throughput serves within `target_ns`. */
uint64_t window_size_for_throughput(const struct window_size *s, uint64_t target_ns);

#endif
