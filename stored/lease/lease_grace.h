/*
 * The grace period: the time after an outage in which clients reconnect and no lease expires.
 *
 * It never changes a deadline, and postpones an expiry by at most its length, counted from the
 * deadline. Grace periods therefore do not add up, although no member knows of the others'.
 * All times are readings of the lease clock.
 */
#ifndef CONCLAVE_STORED_LEASE_GRACE_H
#define CONCLAVE_STORED_LEASE_GRACE_H

#include <stdint.h>
#include "lib/util/macros.h"

/* gRPC first reconnects after a second, and later after about 0.6 of the time that has passed. */
enum { LEASE_GRACE_MIN_MS = 2000, LEASE_GRACE_MAX_MS = 10000 };

struct lease_grace {
    uint64_t until_ms, length_ms;
};

static inline void lease_grace_give(struct lease_grace *g, uint64_t clock_ms, uint64_t outage_ms)
{
    uint64_t length_ms = MIN(LEASE_GRACE_MIN_MS + outage_ms, (uint64_t)LEASE_GRACE_MAX_MS);

    g->length_ms = clock_ms < g->until_ms ? MAX(g->length_ms, length_ms) : length_ms;
    g->until_ms = MAX(g->until_ms, clock_ms + length_ms);
}

/* When a lease with that deadline expires. */
static inline uint64_t lease_grace_end_ms(const struct lease_grace *g, uint64_t due_ms)
{
    return MAX(due_ms, MIN(g->until_ms, due_ms + g->length_ms));
}

#endif
