/*
 * How the primary lessor runs the lease clock: it counts only time in which the cluster could accept
 * a keep-alive.
 *
 * Time is *proven* up to the request of the last read index that came back in time, and not beyond
 * the proposal of an entry that is still awaited. Only proven time expires a lease or goes into an
 * entry. The time since then is *tentative*, and new deadlines are counted from its end. An outage
 * drops all tentative time, so the part of an outage before it was noticed does not count either.
 *
 * The tentative clock never runs faster than the monotonic one, which every argument named now_ms
 * is a reading of.
 */
#ifndef CONCLAVE_STORED_LEASE_TIME_H
#define CONCLAVE_STORED_LEASE_TIME_H

#include <stdbool.h>
#include <stdint.h>
#include "stored/lease/lease_clock.h"
#include "stored/lease/lease_grace.h"

enum {
    /* Applying no entry for this long is an outage. An entry may wait for two fsyncs of 2 s. */
    LEASE_COMMIT_TIMEOUT_MS = 5000,
    /* The clock is proposed at an eighth of the time since the last outage, within these limits.
     * The next outage drops what was not proposed, so frequent ones drop an eighth at most. */
    LEASE_CLOCK_MIN_MS = 100,
    LEASE_CLOCK_MS = 1000,
    LEASE_CLOCK_SHARE = 8,
};

struct lease_time {
    uint64_t proven_ms; /* of the lease clock */
    uint64_t lost_ms;   /* all time that did not count since the predecessor's last entry */
    uint64_t outage_ms; /* the part of it since time last counted */
    struct lease_grace grace;
    /* The readings below are monotonic. */
    uint64_t proven_at_ms, running_since_ms;
    uint64_t confirmed_ms; /* a quorum was in reach until then */
    uint64_t asked_ms;     /* since when a read index is awaited; 0: none is */
    uint64_t proposed_ms;  /* since when an entry is awaited and none was applied; 0: none is */
    uint64_t tick_due_ms;  /* 0: no tick is expected */
    uint64_t election_ms;
    bool dropped; /* there was an outage since the last read index, */
    bool slow;    /* and one before that read index */
};

/* Continues from the table's clock. The time since then was an outage. */
void lease_time_start(struct lease_time *t, const struct lease_clock *noted, uint64_t now_ms);
/* There were no leases until now, so no time was proven and none is lost. */
void lease_time_skip(struct lease_time *t, uint64_t now_ms);

static inline uint64_t lease_time_tentative_ms(const struct lease_time *t, uint64_t now_ms)
{
    return t->proven_ms + (now_ms - t->proven_at_ms);
}

/* Notices an outage. Call this before tentative time is used or proven. */
void lease_time_check(struct lease_time *t, uint64_t now_ms);
/* The process is stalled if it misses its next tick by half an election timeout. */
void lease_time_expect(struct lease_time *t, uint64_t tick_due_ms, uint64_t election_ms);
void lease_time_asked(struct lease_time *t, uint64_t now_ms);
/* A read index of the primary's term has arrived. */
void lease_time_confirmed(struct lease_time *t, uint64_t requested_ms, uint64_t now_ms);
void lease_time_proposed(struct lease_time *t, uint64_t now_ms);
void lease_time_applied(struct lease_time *t); /* any entry */
/* The time from one LEASE_CLOCK entry to the next. */
uint64_t lease_time_interval_ms(const struct lease_time *t, uint64_t now_ms);

#endif
