/*
 * Reports that a member's process is gone, as raftd derives them from its connections. A killed
 * process is reported to the members that reach its host. Some runs add false reports at all
 * members, which may cause elections but must break no rule. At the end of a run one follower gets
 * false reports all the time, and those must cause no election.
 */
#include "tests/sim/sim.h"

#include <inttypes.h>
#include "lib/util/sim_bug.h"

enum { FLAPPING = 3 * SECOND };

/* The search for other planted mistakes runs without reports, because it ends sooner that way. */
static bool is_off(void)
{
    return sim_bug_active != SIM_BUG_NONE && !SIM_BUG(BELIEVE_GONE);
}

void gone_announce(struct sim *s, raft_id id)
{
    if (is_off())
        return;
    for (raft_id other = 1; other <= SIM_NODES; other++)
        if (other != id && s->nodes[other].state == NODE_UP && sim_connected(s, other, id))
            sim_post(s, sim_between(s, 10 * MS, 13 * MS), EV_GONE, other)->from = id;
}

static bool all_voters_follow(const struct sim *s, raft_id leader)
{
    for (uint32_t i = 0; i < s->model.conf.voter_count; i++) {
        const struct sim_node *n = &s->nodes[s->model.conf.voters[i]];

        if (n->state != NODE_UP || raft_leader(n->raft) != leader)
            return false;
    }
    return true;
}

void gone_tick(struct sim *s, struct sim_node *n)
{
    raft_id leader = raft_leader(n->raft);

    if (n->id == s->flapping)
        CHECK(s, raft_get_term(n->raft) == s->flapping_term,
              "the bad link of node %" PRIu64 " has caused an election", n->id);
    if (is_off() || leader == 0 || leader == n->id)
        return;
    if (s->flapping == 0 && !s->no_pre_vote && s->now + FLAPPING >= s->end &&
        all_voters_follow(s, leader)) {
        s->flapping = n->id;
        s->flapping_term = raft_get_term(n->raft);
    }
    if (n->id == s->flapping || (!s->calm && !s->slow.on && s->seed % 4 == 0 && sim_chance(s, 200)))
        raft_report_gone(n->raft, leader);
}
