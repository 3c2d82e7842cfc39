/*
 * Decides this member's state (lib/proto/member_state.h) from facts. It is the only place that
 * does, and it has no clock or link of its own, so the simulator runs it too. README.md describes
 * the rules.
 */
#ifndef CONCLAVE_RAFTD_STATE_STANDING_H
#define CONCLAVE_RAFTD_STATE_STANDING_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/member_state.h"

struct standing_facts {
    uint64_t now_ms;
    uint64_t heartbeat_ms, election_ms, request_timeout_ms;

    bool has_lost_log, has_lost_keyspace;
    bool has_keyspace;        /* The core runs, and stored is connected. */
    bool keyspace_is_stalled; /* stored is connected, but makes no progress. */
    bool keyspace_has_served; /* This stored process serves everything. */
    bool receives_snapshot;
    bool awaits_comparison; /* No majority has confirmed the migrated or restored keyspace yet. */
    bool keyspace_differs;  /* from another member's, so that it refuses linearizable requests */

    bool is_named; /* The keyspace lists this member with the name that it published. */
    bool is_learner, is_removed;
    bool is_said_removed; /* A peer has reported its removal, which it is yet to believe. */
    bool is_leaving;      /* It is being stopped, or has handed over to be removed. */

    uint64_t applied_index;
    uint64_t replay_index; /* the commit index when this stored connected */
    uint64_t served_index; /* no earlier raftd process served a later entry */
    uint64_t start_index;  /* a read index that this process requested; 0: none yet */

    bool has_quorum;       /* It hears a leader that hears it, or leads a quorum. */
    bool other_is_healthy; /* It hears a voter that reports a healthy state. */
    bool misses_quorum;    /* The voters that it neither hears nor knows to be down are one. */
    uint64_t leader_applied_index; /* as the leader last reported it; 0: unknown */

    uint64_t disk_busy_ms; /* for how long the WAL write in flight has lasted */
    uint64_t disk_ms;      /* that, or the duration of a recent write if it was longer */
    /* What the slowest member of the fastest quorum without this one reports as its disk_ms.
     * UINT64_MAX: there is no such quorum. */
    uint64_t quorum_disk_ms;
    bool disk_is_full; /* that of the keyspace or of the WAL */
    bool is_overtaken; /* Others have stored what this disk is still writing. */
};

/* All zero at the start of a process. The fields are for reading. */
struct standing {
    enum member_state state;
    enum member_leads leads; /* as the state says, but at best last without a working stored */
    bool has_served;         /* This process has been in a state that serves everything. */
    bool disk_is_slow;       /* much slower than a quorum's */
    bool is_lagging;
    uint64_t updated_ms;
    uint64_t keyspace_ms;   /* when stored was last connected and had replayed the log */
    uint64_t unstalled_ms;  /* when stored was last not stalled */
    uint64_t supplied_ms;   /* when it last did not lag for lack of entries to apply */
    uint64_t applied_index; /* at the last update */
    uint64_t quorum_ms;     /* when there last was a quorum, or the core started */
    uint64_t included_ms;   /* when the others last could not have had a quorum without it */
    uint64_t slow_ms;       /* spent behind a faster quorum since the last fast write */
    uint64_t goal_index, goal_due_ms; /* the current round of following the leader; 0: none */
    bool was_away;                    /* The next round is the first after an absence. */
};

/* To be called at each tick, and whenever the facts may have changed. */
enum member_state standing_update(struct standing *s, const struct standing_facts *f);

/* The silence after which a leader, or a quorum, no longer counts for has_quorum. With a tick and
 * the way to a proxy, that stays within an election timeout. */
static inline uint64_t standing_silence_ms(uint64_t election_ms)
{
    return election_ms * 7 / 10;
}

#endif
