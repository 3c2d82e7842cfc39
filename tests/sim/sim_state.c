/*
 * A member's state and its hand-overs of leadership, by the real raftd/state/standing.c and
 * successor.c, and membership changes by the real raftd/members/reconfig.c. This file gathers their
 * facts as raftd does. Members learn of each other's state only from reports over the network.
 */
#include <assert.h>
#include <inttypes.h>
#include "raftd/members/reconfig.h"
#include "raftd/members/table.h"
#include "tests/sim/sim.h"

enum {
    REPORTS_PER_TIMEOUT = 3,
    SYNC_MEMORY_TIMEOUTS = 5,
    HOLD_BACK_TIMEOUTS = 2,
};

/* ---- what it knows of the others ---- */

static bool hears(const struct sim *s, const struct sim_node *n, raft_id id)
{
    uint64_t at = n->view.heard_at[id];

    return at != 0 && (s->now - at) / MS < standing_silence_ms(s->election_ms);
}

void state_on_report(struct sim *s, struct sim_node *n, raft_id from, const struct sim_report *m)
{
    n->view.reports[from] = *m;
    n->view.heard_at[from] = s->now;
}

/* The other voters that it hears and that can vote. */
static size_t list_voters(const struct sim *s, const struct sim_node *n, raft_id *ret)
{
    const struct raft_conf *conf = raft_get_conf(n->raft);
    size_t count = 0;

    for (uint32_t i = 0; i < conf->voter_count; i++) {
        raft_id id = conf->voters[i];

        if (id != n->id && hears(s, n, id) && n->view.reports[id].state != MEMBER_REPAIRING_WAL)
            ret[count++] = id;
    }
    return count;
}

static size_t quorum_of(const struct sim_node *n)
{
    return raft_get_conf(n->raft)->voter_count / 2 + 1;
}

static bool hears_quorum(const struct sim *s, const struct sim_node *n)
{
    raft_id ids[SIM_NODES];

    return list_voters(s, n, ids) + 1 >= quorum_of(n);
}

static uint64_t quorum_disk_ms(const struct sim *s, const struct sim_node *n)
{
    raft_id ids[SIM_NODES];
    size_t count = list_voters(s, n, ids);
    uint64_t best = UINT64_MAX;

    for (size_t i = 0; i < count; i++) {
        uint64_t ms = n->view.reports[ids[i]].disk_ms;
        size_t as_fast = 0;

        for (size_t k = 0; k < count; k++)
            as_fast += n->view.reports[ids[k]].disk_ms <= ms;
        if (as_fast >= quorum_of(n))
            best = MIN(best, ms);
    }
    return best;
}

/* ---- its own state ---- */

void state_opened(struct sim_node *n)
{
    struct raft_status rs;

    raft_get_status(n->raft, &rs);
    n->view = (struct node_view){.served_index = rs.last_index};
}

void state_on_synced(struct sim *s, struct sim_node *n)
{
    n->view.sync_us = s->now - n->busy_since;
    n->view.synced_at = s->now;
}

static struct standing_facts gather(struct sim *s, struct sim_node *n, const struct raft_status *rs)
{
    const struct node_view *v = &n->view;
    bool remembers = (s->now - v->synced_at) / MS < SYNC_MEMORY_TIMEOUTS * s->election_ms;
    struct standing_facts f = {
        .now_ms = s->now / MS + 1,
        .heartbeat_ms = s->heartbeat_ms,
        .election_ms = s->election_ms,
        .request_timeout_ms = sim_request_timeout_ms(s),
        .has_lost_keyspace = n->lacks_state,
        .has_keyspace = n->sm != NULL,
        .receives_snapshot = n->activating,
        .is_named = rs->is_voter || rs->is_learner,
        .is_learner = rs->is_learner,
        .applied_index = rs->applied_index,
        .served_index = v->served_index,
        .start_index = node_reads_start_index(s, n),
        .disk_busy_ms = n->disk_busy ? (s->now - n->busy_since) / MS : 0,
        .quorum_disk_ms = quorum_disk_ms(s, n),
        .is_overtaken = rs->state != RAFT_LEADER || rs->commit_index > rs->stored_index,
    };

    f.disk_ms = MAX(f.disk_busy_ms, remembers ? v->sync_us / MS : 0);
    if (rs->leader == n->id) {
        f.has_quorum = hears_quorum(s, n);
        f.leader_applied_index = f.applied_index;
    } else if (rs->leader != 0) {
        f.has_quorum = hears(s, n, rs->leader) && v->reports[rs->leader].hears_you;
        f.leader_applied_index = v->reports[rs->leader].applied_index;
    }
    return f;
}

static void report(struct sim *s, struct sim_node *n, struct sim_report own)
{
    struct sim_report *told = &n->view.reports[n->id];
    bool due = (s->now - n->view.told_at) / MS + s->heartbeat_ms / 2 >=
               s->election_ms / REPORTS_PER_TIMEOUT;

    if (!due && own.state == told->state && own.is_steady == told->is_steady &&
        own.disk_ms <= told->disk_ms + told->disk_ms / 4 + 20)
        return;
    *told = own;
    n->view.told_at = s->now;
    for (raft_id id = 1; id < s->next_node; id++) {
        const struct raft_conf *conf = raft_get_conf(n->raft);

        if (id == n->id || !(raft_conf_has_voter(conf, id) || raft_conf_has_learner(conf, id)))
            continue;
        own.hears_you = hears(s, n, id);
        sim_send(s, n->id, id, bytes_of(&own, sizeof(own)),
                 (struct sim_route){.control = true, .is_report = true});
    }
}

/* ---- leadership ---- */

static void seek_better(struct sim *s, struct sim_node *n, const struct raft_status *rs)
{
    struct node_view *v = &n->view;
    struct successor_candidate list[SIM_NODES];
    raft_id ids[SIM_NODES], to;
    size_t count = list_voters(s, n, ids);

    for (size_t i = 0; i < count; i++) {
        struct raft_progress p = {0};

        raft_get_progress(n->raft, ids[i], &p);
        list[i] = (struct successor_candidate){.id = ids[i],
                                               .state = v->reports[ids[i]].state,
                                               .priority = s->nodes[ids[i]].priority,
                                               .match_index = p.match_index,
                                               .is_steady = v->reports[ids[i]].is_steady,
                                               .disk_ms = v->reports[ids[i]].disk_ms};
    }
    if (v->search_term != rs->term)
        v->search = (struct successor_search){0};
    v->search_term = rs->term;
    to = successor_search_tick(&v->search,
                               &(struct successor_view){.now_ms = s->now / MS + 1,
                                                        .election_ms = s->election_ms,
                                                        .last_index = rs->last_index,
                                                        .priority = n->priority,
                                                        .disk_is_slow = v->standing.disk_is_slow,
                                                        .disk_ms = v->reports[n->id].disk_ms,
                                                        .candidates = list,
                                                        .candidate_count = count});
    if (to == 0)
        return;
    TRACE(s, "node %" PRIu64 " hands over to %" PRIu64 " for its %s", n->id, to,
          v->standing.disk_is_slow ? "disk" : "priority");
    progress_check_handover(s, n, &s->nodes[to]);
    raft_transfer_leader(n->raft, to);
}

void state_tick(struct sim *s, struct sim_node *n)
{
    struct node_view *v = &n->view;
    struct standing_facts f;
    struct raft_status rs;
    enum member_state state;

    raft_get_status(n->raft, &rs);
    f = gather(s, n, &rs);
    state = standing_update(&v->standing, &f);
    if (state != v->reports[n->id].state)
        TRACE(s, "node %" PRIu64 " is %s", n->id, member_rules(state)->name);
    steadiness_update(&v->steadiness,
                      &(struct steadiness_facts){.now_ms = f.now_ms,
                                                 .election_ms = f.election_ms,
                                                 .state = state,
                                                 .disk_ms = f.disk_ms,
                                                 .reaches_quorum = hears_quorum(s, n)});
    report(s, n,
           (struct sim_report){.state = state,
                               .applied_index = f.applied_index,
                               .disk_ms = f.disk_ms,
                               .is_steady = v->steadiness.is_steady});
    v->leaderless_ticks = rs.leader == 0 ? v->leaderless_ticks + 1 : 0;
    raft_hold_back(n->raft,
                   v->standing.leads == MEMBER_LEADS_LAST && !rs.sole_voter &&
                       v->leaderless_ticks < HOLD_BACK_TIMEOUTS * s->election_ms / s->heartbeat_ms);
    raft_set_rank(n->raft, v->standing.disk_is_slow ? 0 : n->priority + 1);
    /* The end of a run needs one leader for a while. */
    if (rs.state == RAFT_LEADER && rs.transferee == 0 && !s->calm)
        seek_better(s, n, &rs);
}

/* ---- reconfiguration ---- */

static bool is_seen(void *user, uint64_t id)
{
    const struct sim_node *n = user;
    uint64_t at = n->view.heard_at[id];

    return at != 0 && (n->sim->now - at) / MS < 2 * n->sim->election_ms;
}

static enum member_state state_of(void *user, uint64_t id)
{
    const struct sim_node *n = user;

    return id == n->id || is_seen(user, id) ? n->view.reports[id].state : MEMBER_STARTING;
}

int state_check_removal(struct sim_node *leader, raft_id id)
{
    const struct raft_conf *conf = raft_get_conf(leader->raft);
    struct raftd_member list[SIM_NODES];
    struct raftd_members members = {list, conf->voter_count};
    struct reconfig_view view = {.members = &members,
                                 .self = leader->id,
                                 .strict = true,
                                 .connected = is_seen,
                                 .seen = is_seen,
                                 .state = state_of,
                                 .user = leader};
    char name[] = "named";

    assert(conf->learner_count == 0);
    for (uint32_t i = 0; i < conf->voter_count; i++)
        list[i] = (struct raftd_member){.id = conf->voters[i], .name = name};
    return reconfig_check(&view,
                          &(struct proto_conf_change){.op = PROTO_CONF_REMOVE, .member.id = id});
}
