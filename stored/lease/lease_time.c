/* Proves and drops the primary lessor's time. lease_time.h has the rules. */
#include "stored/lease/lease_time.h"

#include <assert.h>

#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"

void lease_time_start(struct lease_time *t, const struct lease_clock *noted, uint64_t now_ms)
{
    uint64_t age_ms = lease_clock_age_ms(noted, now_ms);

    /* One millisecond counts, so that the other members note the time of this primary's first
     * entry. With an older note they would subtract this outage from v2 TTLs a second time. */
    *t = (struct lease_time){.proven_ms = noted->seen_ms + 1,
                             .lost_ms = age_ms - MIN(age_ms, UINT64_C(1)),
                             .grace = noted->grace,
                             .proven_at_ms = now_ms,
                             .running_since_ms = now_ms};
    if (SIM_BUG(LEASE_RUNS_ON)) {
        t->proven_ms += t->lost_ms;
        t->lost_ms = 0;
    }
    lease_grace_give(&t->grace, t->proven_ms, t->lost_ms);
}

void lease_time_skip(struct lease_time *t, uint64_t now_ms)
{
    t->proven_at_ms = now_ms;
    t->proposed_ms = t->tick_due_ms = t->outage_ms = 0;
    t->grace = (struct lease_grace){0};
}

static void prove(struct lease_time *t)
{
    uint64_t until_ms =
        t->proposed_ms != 0 ? MIN(t->confirmed_ms, t->proposed_ms) : t->confirmed_ms;

    if (until_ms <= t->proven_at_ms)
        return;
    t->proven_ms += until_ms - t->proven_at_ms;
    t->proven_at_ms = until_ms;
    t->outage_ms = 0;
}

static bool is_overdue(uint64_t since_ms, uint64_t timeout_ms, uint64_t now_ms)
{
    return since_ms != 0 && now_ms > since_ms + timeout_ms;
}

/* A cluster that is late with every read index still accepts keep-alives. Some time counts for each,
 * or no lease would expire while that lasts. */
void lease_time_check(struct lease_time *t, uint64_t now_ms)
{
    uint64_t election_ms = t->election_ms;
    bool stalled = is_overdue(t->tick_due_ms, election_ms / 2, now_ms);
    bool commits =
        !is_overdue(t->proposed_ms, MAX((uint64_t)LEASE_COMMIT_TIMEOUT_MS, election_ms), now_ms);
    uint64_t drop_ms;

    assert(now_ms >= t->proven_at_ms);
    if ((commits && !stalled && !is_overdue(t->asked_ms, election_ms, now_ms)) ||
        SIM_BUG(LEASE_RUNS_ON))
        return;
    drop_ms = now_ms - t->proven_at_ms;
    if (t->slow && commits)
        drop_ms -= MIN(drop_ms, election_ms / 2);
    t->proven_at_ms += drop_ms;
    t->lost_ms += drop_ms;
    t->outage_ms += drop_ms;
    t->running_since_ms = now_ms;
    t->dropped = true;
    if (stalled)
        t->tick_due_ms = 0;
    lease_grace_give(&t->grace, t->proven_ms, t->outage_ms);
}

void lease_time_expect(struct lease_time *t, uint64_t tick_due_ms, uint64_t election_ms)
{
    t->tick_due_ms = tick_due_ms;
    t->election_ms = election_ms;
}

void lease_time_asked(struct lease_time *t, uint64_t now_ms)
{
    if (t->asked_ms == 0)
        t->asked_ms = now_ms;
}

void lease_time_confirmed(struct lease_time *t, uint64_t requested_ms, uint64_t now_ms)
{
    assert(requested_ms <= now_ms);
    t->confirmed_ms = t->slow && t->dropped ? now_ms : requested_ms;
    t->slow = t->dropped;
    t->dropped = false;
    t->asked_ms = 0;
    prove(t);
}

void lease_time_proposed(struct lease_time *t, uint64_t now_ms)
{
    if (t->proposed_ms == 0)
        t->proposed_ms = now_ms;
}

void lease_time_applied(struct lease_time *t)
{
    t->proposed_ms = 0;
    prove(t);
}

uint64_t lease_time_interval_ms(const struct lease_time *t, uint64_t now_ms)
{
    uint64_t share_ms = (now_ms - MIN(now_ms, t->running_since_ms)) / LEASE_CLOCK_SHARE;

    if (t->proposed_ms != 0) /* More entries would only queue up. */
        return LEASE_CLOCK_MS;
    return MIN(MAX(share_ms, (uint64_t)LEASE_CLOCK_MIN_MS), (uint64_t)LEASE_CLOCK_MS);
}
