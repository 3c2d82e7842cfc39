/*
 * Slowness costs latency, never progress. During a slow phase:
 *   - the leader and the term change only for a reason, and then within slow_election_bound;
 *   - a leader hands over only to a better member, and does so if one is clearly better;
 *   - no removal is accepted that leaves no quorum or no intact keyspace;
 *   - under one leader no request fails, and each completes within slow_write_bound;
 *   - a read index waits for neither entries nor disks;
 *   - an entry that is in transit is not sent again.
 * The bounds follow from the injected delays alone.
 */
#include <inttypes.h>
#include "tests/sim/sim.h"

/* What the simulator's ordinary delays and a saturated link add to a round trip. */
enum { JITTER_US = 110 * MS };
enum { HANDOVERS_MAX = 12 }; /* Each incident may cause one for the disk and one for priority. */

static uint64_t round_trip(const struct sim *s)
{
    return s->slow.round_trip_us + JITTER_US;
}

/* The slowest member's clock is slower by a fifth. */
static uint64_t by_any_clock(uint32_t ms)
{
    return (uint64_t)ms * MS * 6 / 5;
}

/* To the leader and back, and from there to a quorum and back. */
uint64_t slow_read_index_bound(const struct sim *s)
{
    return 2 * round_trip(s);
}

/* A write may wait behind all bulk writes on its way to the leader, and again on its way to a
 * follower, where a full window waits for the next heartbeat. The ring of readies, the fsync in
 * progress and its own take one fsync each, and a full pipeline one more. */
uint64_t slow_write_bound(const struct sim *s)
{
    const struct sim_slow *w = &s->slow;
    uint64_t bytes = (uint64_t)w->bulk_writers * BULK_BYTES * BULK_SCALE * 11 / 10;
    uint64_t queue = w->lane_bytes_per_s != 0 ? bytes * SECOND / w->lane_bytes_per_s : 0;

    return 2 * queue + 4 * w->fsync_max_us + 3 * (round_trip(s) + by_any_clock(s->heartbeat_ms));
}

/* A round has a timeout, pre-votes, votes, and two fsyncs that each wait for an earlier one. Votes
 * split by chance, so four rounds are allowed. Without pre-vote the timeouts have to grow first. */
uint64_t slow_election_bound(const struct sim *s)
{
    uint64_t round =
        2 * by_any_clock(s->election_ms) + 2 * round_trip(s) + 4 * s->slow.fsync_max_us;

    return (s->no_pre_vote ? 12 : 4) * round;
}

void progress_disturb(struct sim *s)
{
    s->slow.leader = 0;
    s->slow.disturbed_at = s->now;
    s->slow.judged_from = UINT64_MAX;
}

static bool all_follow(const struct sim *s, raft_id leader, raft_term term)
{
    for (uint32_t i = 0; i < s->model.conf.voter_count; i++) {
        const struct sim_node *n = &s->nodes[s->model.conf.voters[i]];

        if (n->state == NODE_UP &&
            (raft_leader(n->raft) != leader || raft_get_term(n->raft) != term))
            return false;
    }
    return true;
}

void progress_check_leader(struct sim *s)
{
    struct sim_slow *w = &s->slow;
    raft_id leader = sim_leader(s);
    uint64_t bound = slow_election_bound(s) + (s->removal != 0 ? slow_write_bound(s) : 0);

    if (w->leader != 0) {
        CHECK(s, all_follow(s, w->leader, w->term),
              "leader %" PRIu64 " of term %" PRIu64 " was given up without a reason", w->leader,
              w->term);
        return;
    }
    CHECK(s, s->now <= w->disturbed_at + bound, "no leader after %" PRIu64 " ms", bound / MS);
    /* A transfer may still take effect after it was given up. */
    if (leader == 0 || s->model.removed[leader] || disk_is_removing(s) ||
        s->now < w->disturbed_at + by_any_clock(s->election_ms) + 2 * round_trip(s) ||
        !all_follow(s, leader, raft_get_term(s->nodes[leader].raft)))
        return;
    w->leader = leader;
    w->term = raft_get_term(s->nodes[leader].raft);
    /* A new leader first has to replicate what its predecessor left. */
    w->judged_from = s->now + (w->began ? slow_write_bound(s) : 0);
    TRACE(s, "slow: all follow %" PRIu64 "; requests count from %" PRIu64 " ms", leader,
          w->judged_from / MS);
}

bool progress_is_intact(const struct sim *s, raft_id id)
{
    const struct sim_node *n = &s->nodes[id];

    return n->state == NODE_UP && !n->lacks_state && !s->model.removed[id];
}

void progress_check_handover(struct sim *s, const struct sim_node *from, const struct sim_node *to)
{
    if (!s->slow.on)
        return;
    CHECK(s, to->fsync_us < from->fsync_us / 2 || to->priority > from->priority,
          "leader %" PRIu64 " hands over to %" PRIu64 ", which is no better", from->id, to->id);
    CHECK(s, ++s->slow.handover_count <= HANDOVERS_MAX, "leadership never comes to rest");
    progress_disturb(s);
}

/* Behind a saturated link no follower keeps up, and the leader's disk is not what writes wait for. */
void progress_check_choice(struct sim *s)
{
    const struct sim_slow *w = &s->slow;
    const struct sim_node *leader = &s->nodes[w->leader];
    uint32_t fast = 0;

    if (w->bulk_writers != 0 && w->lane_bytes_per_s != 0)
        return;
    for (raft_id id = 1; id < s->next_node; id++) {
        const struct sim_node *n = &s->nodes[id];

        if (!progress_is_intact(s, id) || n->fsync_us != 0)
            continue;
        fast++;
        CHECK(s, n->priority <= leader->priority,
              "leader %" PRIu64 " does not give way to the priority of %" PRIu64, leader->id, id);
    }
    CHECK(s, fast <= s->model.conf.voter_count / 2 || leader->fsync_us < 2 * round_trip(s),
          "leader %" PRIu64 " stays in office with its slow disk", leader->id);
}

void progress_check_removal(struct sim *s, raft_id id, int outcome)
{
    uint32_t rest = s->model.conf.voter_count - 1, voting = 0, intact = 0;

    for (uint32_t i = 0; i <= rest; i++) {
        raft_id other = s->model.conf.voters[i];

        voting += other != id && s->nodes[other].state == NODE_UP;
        intact += other != id && progress_is_intact(s, other);
    }
    CHECK(s, outcome != 0 || (voting > rest / 2 && intact != 0),
          "the removal of %" PRIu64 " leaves %u voters, of which %u can vote and %u are intact", id,
          rest, voting, intact);
    CHECK(s, outcome == 0 || progress_is_intact(s, id),
          "member %" PRIu64 " is under repair and cannot be removed", id);
}

static bool is_judged(const struct sim *s, const struct sim_op *op)
{
    return slow_is_active(s) && s->slow.leader != 0 && op->invoked >= s->slow.judged_from &&
           (op->bulk || (op->client >= 0 && op->client < SIM_CLIENTS));
}

/* failure: NULL if the request succeeded. A client gives up at slow_write_bound. */
void progress_check_ended(struct sim *s, const struct sim_op *op, const char *failure)
{
    if (!is_judged(s, op))
        return;
    CHECK(s, failure == NULL,
          "%s op %" PRIu64 " at node %" PRIu64 " failed after %" PRIu64 " ms: %s",
          op_name(op->kind), op->id, op->origin, (s->now - op->invoked) / MS, failure);
    s->slow.judged_count++;
}

void progress_check_read_index(struct sim *s, const struct sim_op *op)
{
    CHECK(s, !is_judged(s, op) || s->now - op->invoked <= slow_read_index_bound(s),
          "the read index of op %" PRIu64 " at node %" PRIu64 " took %" PRIu64 " ms", op->id,
          op->origin, (s->now - op->invoked) / MS);
}

void progress_check_append(struct sim *s, const struct raft_msg *m)
{
    struct slow_link *l = &s->links[m->from][m->to];

    /* A member that is removed gets one more probe, so that it may learn of that. */
    if (!slow_is_active(s) || m->entry_count == 0 || s->model.removed[m->to])
        return;
    CHECK(s, l->term != m->term || l->index != m->log_index,
          "node %" PRIu64 " sends node %" PRIu64 " entry %" PRIu64 " again", m->from, m->to,
          m->log_index + 1);
    l->term = m->term;
    l->index = m->log_index;
}
