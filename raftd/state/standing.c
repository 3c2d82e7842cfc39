/* Follows the disk, the lag and the quorum over time, and then takes the first state that applies. */
#include "raftd/state/standing.h"

#include <assert.h>
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"

enum {
    AWAY_TIMEOUTS = 2, /* A leader that exists is heard, or one is elected, within this time. */
    SLOW_FACTOR = 4,  /* Equal disks differ by up to 2, because a write waits for the one before. */
    SLOW_MS_MIN = 50, /* A faster write is never worth another leader. */
    SLOW_TIMEOUTS = 2, /* spent waiting for slow writes, none of which is long enough by itself */
    RETURN_TICKS = 2,
    HUNG_REQUEST_TIMEOUTS = 2, /* A stored that works may wait for several slow syncs in a row. */
};

static void follow_disk(struct standing *s, const struct standing_facts *f)
{
    bool is_slower = f->disk_ms >= SLOW_MS_MIN && f->disk_ms / SLOW_FACTOR > f->quorum_disk_ms;

    if (SIM_BUG(RESIGN_BLINDLY)) {
        s->disk_is_slow = f->disk_busy_ms >= f->election_ms * 4 / 5;
        return;
    }
    if (!is_slower) {
        s->slow_ms = 0;
        s->disk_is_slow = false;
    } else if (f->is_overtaken && f->disk_busy_ms != 0) {
        s->slow_ms += MIN(f->now_ms - s->updated_ms, f->heartbeat_ms);
        s->disk_is_slow = s->disk_is_slow || f->disk_busy_ms >= f->election_ms * 3 / 5 ||
                          s->slow_ms >= SLOW_TIMEOUTS * f->election_ms;
    }
}

/* A round lasts until this member has applied what the leader had applied at its beginning. A
 * member lags from a round that is overdue until one that is not (Raft thesis 4.2.1). */
static void follow_leader(struct standing *s, const struct standing_facts *f)
{
    uint64_t round_ms = f->request_timeout_ms - f->election_ms;

    if (f->now_ms - s->quorum_ms >= AWAY_TIMEOUTS * f->election_ms) {
        s->was_away = true;
        s->goal_index = 0;
    }
    if (!f->has_quorum)
        return;
    s->quorum_ms = f->now_ms;
    if (s->goal_index != 0 && f->applied_index >= s->goal_index) {
        s->is_lagging = s->is_lagging && f->now_ms > s->goal_due_ms;
        s->goal_index = 0;
    }
    if (s->goal_index == 0 && f->applied_index >= f->leader_applied_index) {
        s->is_lagging = false;
        s->was_away = s->was_away && f->leader_applied_index == 0;
    } else if (s->goal_index == 0) {
        s->goal_index = f->leader_applied_index;
        s->goal_due_ms = f->now_ms + (s->was_away ? RETURN_TICKS * f->heartbeat_ms : round_ms);
        s->was_away = false;
    } else if (f->now_ms > s->goal_due_ms) {
        s->is_lagging = true;
    }
}

/* Heartbeats can arrive while entries do not. On such a link the leader may also be lost for moments,
 * which count neither way. Nor does a transfer, which may yet fail. */
static void follow_supply(struct standing *s, const struct standing_facts *f)
{
    if (!s->is_lagging || f->keyspace_is_stalled || f->applied_index != s->applied_index)
        s->supplied_ms = f->now_ms;
    else if (!f->has_quorum || f->receives_snapshot)
        s->supplied_ms += f->now_ms - s->updated_ms;
    s->applied_index = f->applied_index;
}

static bool is_alone(const struct standing *s, const struct standing_facts *f)
{
    return f->now_ms - s->quorum_ms >= AWAY_TIMEOUTS * f->election_ms;
}

static enum member_state state_once_served(const struct standing *s, const struct standing_facts *f)
{
    /* Without writes nothing lags, but reads at a stalled stored time out all the same. */
    bool stalls_alone = f->other_is_healthy && f->now_ms - s->unstalled_ms >= f->request_timeout_ms;
    bool is_behind = f->has_quorum && (s->is_lagging || f->receives_snapshot || stalls_alone);
    bool disk_hangs = f->disk_busy_ms >= f->request_timeout_ms;
    uint64_t hung_ms = HUNG_REQUEST_TIMEOUTS * f->request_timeout_ms;
    bool stored_hangs = f->now_ms - s->unstalled_ms >= hung_ms;

    if (f->is_removed)
        return MEMBER_REMOVED;
    if (f->is_said_removed && is_alone(s, f))
        return MEMBER_CATCHING_UP;
    /* stored also stalls while it takes in a snapshot, which ends the lag. */
    if (is_behind && (disk_hangs || (stored_hangs && !f->receives_snapshot)))
        return MEMBER_HUNG;
    if (f->now_ms - s->supplied_ms >= hung_ms && !f->receives_snapshot && !is_alone(s, f))
        return MEMBER_HUNG;
    if (is_behind)
        return MEMBER_LAGGING;
    if (f->now_ms - s->included_ms >= AWAY_TIMEOUTS * f->election_ms)
        return MEMBER_CUT_OFF;
    if (!f->has_keyspace || f->keyspace_is_stalled || disk_hangs)
        return MEMBER_STALLED;
    if (!f->has_quorum)
        return MEMBER_NO_QUORUM;
    if (f->keyspace_differs)
        return f->other_is_healthy ? MEMBER_DIFFERING : MEMBER_DISPUTED;
    if (f->disk_is_full)
        return MEMBER_DISK_FULL;
    if (f->is_learner)
        return MEMBER_LEARNER;
    if (f->is_leaving)
        return MEMBER_LEAVING;
    return s->disk_is_slow ? MEMBER_SLOW : MEMBER_SERVING;
}

/* A read index covers all that any member has served. Without a quorum the member's own record has
 * to do, but not before a leader has had the time to show how old that state is. */
static enum member_state state_after_start(const struct standing *s, const struct standing_facts *f)
{
    if (f->start_index != 0 && f->applied_index >= f->start_index)
        return state_once_served(s, f);
    if (f->applied_index < f->served_index)
        return is_alone(s, f) ? MEMBER_IN_DOUBT : MEMBER_REPLAYING;
    return is_alone(s, f) ? state_once_served(s, f) : MEMBER_CATCHING_UP;
}

static enum member_state decide(const struct standing *s, const struct standing_facts *f)
{
    if (f->has_lost_log)
        return MEMBER_REPAIRING_WAL;
    if (f->has_lost_keyspace)
        return MEMBER_REPAIRING_KEYSPACE;
    /* Requests wait for a stored that restarts quickly. It admits none until it has replayed. */
    if (s->has_served && f->now_ms - s->keyspace_ms < f->election_ms)
        return state_once_served(s, f);
    if (!f->has_keyspace)
        return MEMBER_STARTING;
    if (f->applied_index < f->replay_index)
        return MEMBER_REPLAYING;
    if (f->awaits_comparison)
        return is_alone(s, f) ? MEMBER_IN_DOUBT : MEMBER_JOINING;
    if (f->keyspace_has_served)
        return state_once_served(s, f);
    return f->is_named ? state_after_start(s, f) : MEMBER_JOINING;
}

enum member_state standing_update(struct standing *s, const struct standing_facts *f)
{
    assert(f->now_ms >= s->updated_ms);
    assert(f->request_timeout_ms > f->election_ms);
    if (s->updated_ms == 0 || (!s->has_served && !f->has_keyspace))
        s->quorum_ms = s->included_ms = f->now_ms;
    /* A pause of this process shows nothing about the others. */
    if (f->has_quorum || !(f->misses_quorum || f->other_is_healthy) ||
        f->now_ms - s->updated_ms >= f->election_ms)
        s->included_ms = f->now_ms;
    if (f->has_keyspace && f->applied_index >= f->replay_index)
        s->keyspace_ms = f->now_ms;
    if (s->updated_ms == 0 || !f->keyspace_is_stalled)
        s->unstalled_ms = f->now_ms;
    follow_disk(s, f);
    follow_leader(s, f);
    follow_supply(s, f);
    s->state = decide(s, f);
    s->leads = member_rules(s->state)->leads;
    if (!f->has_keyspace || f->keyspace_is_stalled || f->disk_is_full || f->keyspace_differs)
        s->leads = MIN(s->leads, MEMBER_LEADS_LAST);
    s->has_served = s->has_served || member_serves_all(s->state);
    s->updated_ms = f->now_ms;
    return s->state;
}
