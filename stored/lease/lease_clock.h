/*
 * What every member notes about the lease clock (lease_table.h), in case it becomes the primary
 * lessor: the table's value, when it first saw that value, and the grace period that is running.
 * An outage shows as time that passed here but not on the lease clock. All zero: nothing noted.
 */
#ifndef CONCLAVE_STORED_LEASE_CLOCK_H
#define CONCLAVE_STORED_LEASE_CLOCK_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/sim_bug.h"
#include "stored/lease/lease_grace.h"
#include "stored/lease_table/lease_table.h"

enum { LEASE_CLOCK_JITTER_MS = 500 }; /* in the time that entries take to be applied */

struct lease_clock {
    uint64_t seen_ms;
    uint64_t at_ms; /* monotonic */
    bool has_leases;
    /* This process has seen a primary in office. Until then it may have started after an outage of
     * any length. */
    bool informed;
    struct lease_grace grace;
    /* The outages of this grace period. The noted entry may have waited through them. */
    uint64_t doubt_ms;
};

/* At least this much time has passed since the noted value was proposed. */
static inline uint64_t lease_clock_age_ms(const struct lease_clock *c, uint64_t monotonic_ms)
{
    return monotonic_ms > c->at_ms ? monotonic_ms - c->at_ms : 0;
}

/* monotonic_ms: read after the table may have changed. An earlier reading could be from before the
 * entry was proposed, and the age would be too high. */
static inline void lease_clock_note(struct lease_clock *c, const struct lease_table *t,
                                    uint64_t monotonic_ms)
{
    uint64_t age_ms = lease_clock_age_ms(c, monotonic_ms);
    uint64_t step_ms = t->clock_ms - MIN(t->clock_ms, c->seen_ms);
    bool was_out = step_ms > 0 && age_ms > step_ms + LEASE_CLOCK_JITTER_MS;

    if (!c->has_leases || t->clock_ms >= c->grace.until_ms)
        c->doubt_ms = 0;
    if (c->has_leases && was_out)
        c->doubt_ms += age_ms - step_ms;
    if (!c->has_leases) /* No entry moves the clock without leases, and that is no outage. */
        c->grace = (struct lease_grace){0};
    else if (was_out)
        lease_grace_give(&c->grace, t->clock_ms, age_ms - step_ms);
    if (!c->has_leases || (c->seen_ms != t->clock_ms && !SIM_BUG(LEASE_CLOCK_AHEAD)))
        c->at_ms = monotonic_ms + 1; /* It is rounded down. */
    c->seen_ms = t->clock_ms;
    c->has_leases = lease_table_count(t) > 0;
    if (!c->informed && c->has_leases)
        lease_grace_give(&c->grace, t->clock_ms, LEASE_GRACE_MAX_MS);
}

#endif
