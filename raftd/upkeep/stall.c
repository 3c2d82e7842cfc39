/*
 * A busy stored shows progress by its applied index. An idle one is pinged with a repeated ROLE,
 * which it acknowledges. A leader pings often enough that the interval and the limit together stay
 * below an election timeout. Followers ping once per timeout, and an only voter never does.
 */
#include "raftd/upkeep/stall.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/links/stored_link.h"
#include "raftd/requests/role.h"
#include "raftd/self.h"

enum { LOG_TIMEOUTS = 2 }; /* a shorter stall is not logged */

struct stall {
    struct stall_args args;
    uint64_t ticks;
    enum stall_kind kind;
    uint64_t applied_index; /* at the last tick */
    bool had_backlog;       /* likewise */
    uint64_t quiet_ticks;   /* since the last ping or progress */
};

struct stall *stall_new(const struct stall_args *args)
{
    struct stall *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    return s;
}

void stall_free(struct stall *s)
{
    free(s);
}

uint64_t stall_limit_ticks(const struct stall *s)
{
    return self_election_ticks(s->args.self) * 3 / 5;
}

static void ping_if_due(struct stall *s)
{
    uint64_t interval = consensus_is_leader(s->args.consensus) ? stall_limit_ticks(s) / 2
                                                               : self_election_ticks(s->args.self);

    if (++s->quiet_ticks < interval || consensus_status(s->args.consensus)->sole_voter)
        return;
    s->quiet_ticks = 0;
    role_ping(s->args.role);
}

static void count_tick(struct stall *s, bool stalled)
{
    uint64_t logged_ticks = LOG_TIMEOUTS * self_election_ticks(s->args.self);

    if (!stalled && s->ticks >= logged_ticks)
        log_info("stored makes progress again after %" PRIu64 " ms",
                 s->ticks * s->args.self->conf->heartbeat_ms);
    s->ticks = stalled ? s->ticks + 1 : 0;
    if (s->ticks == logged_ticks)
        log_warn("stored makes no progress");
}

void stall_tick(struct stall *s)
{
    uint64_t applied = feed_applied_index(s->args.feed);
    bool up = stored_link_is_up(s->args.stored), silent = role_awaits_ack(s->args.role);
    bool progress = applied != s->applied_index;

    count_tick(s, !up || (!progress && (silent || s->had_backlog)));
    s->kind = !up ? STALL_MISSING : silent ? STALL_SILENT : STALL_BLOCKED;
    s->applied_index = applied;
    s->had_backlog = consensus_status(s->args.consensus)->delivered_index > applied;
    if (progress)
        s->quiet_ticks = 0;
    else if (up && !silent)
        ping_if_due(s);
}

uint64_t stall_ticks(const struct stall *s)
{
    return s->ticks;
}

enum stall_kind stall_kind(const struct stall *s)
{
    return s->kind;
}

/* A recovery counts at once, because a leader may hand over before the next tick. */
bool stall_is_fault(const struct stall *s)
{
    if (!stored_link_is_up(s->args.stored))
        return true;
    return s->ticks >= stall_limit_ticks(s) && s->kind != STALL_MISSING &&
           feed_applied_index(s->args.feed) == s->applied_index &&
           (s->had_backlog || role_awaits_ack(s->args.role));
}
