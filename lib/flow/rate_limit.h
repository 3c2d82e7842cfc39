/*
 * A token bucket whose tokens are time. Work is charged the time that it should take at the allowed
 * rate, and further work waits until that time has passed. The caller converts its bytes to time
 * with each charge, so the rate may change at any moment.
 */
#ifndef CONCLAVE_FLOW_RATE_LIMIT_H
#define CONCLAVE_FLOW_RATE_LIMIT_H

#include <stdint.h>
#include "lib/util/macros.h"

/* All zero at first. */
struct rate_limit {
    uint64_t paid_at_ns; /* when the work so far is paid for */
};

/* Returns the time that has passed unused, after discarding what exceeds `burst_ns`. It has to
 * precede a charge that follows a pause, or the whole pause would pay for new work. */
static inline uint64_t rate_limit_refill(struct rate_limit *l, uint64_t burst_ns, uint64_t now_ns)
{
    l->paid_at_ns = MAX(l->paid_at_ns, now_ns - MIN(burst_ns, now_ns));
    return now_ns - MIN(l->paid_at_ns, now_ns);
}

static inline void rate_limit_charge(struct rate_limit *l, uint64_t ns)
{
    l->paid_at_ns += ns;
}

/* How long further work has to wait. */
static inline uint64_t rate_limit_wait_ns(const struct rate_limit *l, uint64_t now_ns)
{
    return l->paid_at_ns - MIN(now_ns, l->paid_at_ns);
}

#endif
