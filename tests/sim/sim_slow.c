/*
 * The conditions of a slow run, and its course: the phase begins, the cluster settles and works for
 * a while, there is an incident, and it settles and works again. sim_progress.c has the checks.
 */
#include <inttypes.h>
#include "tests/sim/sim.h"

enum {
    QUEUE_US = 50 * MS,  /* A saturated link delays even the control lane by this much. */
    BULK_PER_SECOND = 8, /* at most, so that the slowest disk can keep up */
    FSYNC_MAX_US = 2 * SECOND,
    ROUND_TRIP_MAX_MS = 600,
};

/* Half of the draws are the worst case. */
static uint64_t draw_up_to(struct sim *s, uint64_t lo, uint64_t hi)
{
    return sim_chance(s, 500) ? hi : sim_between(s, lo, hi);
}

void slow_draw(struct sim *s)
{
    struct sim_slow *w = &s->slow;

    w->on = true;
    if (sim_chance(s, 650))
        w->fsync_max_us = draw_up_to(s, 200 * MS, FSYNC_MAX_US);
    if (sim_chance(s, 350)) { /* with the settings that docs/sizing.md asks for */
        s->heartbeat_ms = (uint32_t)draw_up_to(s, 100, ROUND_TRIP_MAX_MS);
        s->election_ms = 10 * s->heartbeat_ms;
        w->round_trip_us = (uint64_t)s->heartbeat_ms * MS;
    }
    if (sim_chance(s, 600))
        w->bulk_writers = (uint32_t)draw_up_to(s, 1, 40);
    w->incident = (enum slow_incident)prng_below(&s->prng, INCIDENT_REMOVE);
    w->from = sim_chance(s, 250) ? 0 : 4 * (uint64_t)s->election_ms * MS;

    s->churn = s->members = s->auth = s->tree = s->disks = s->repairs = false;
    s->leases = sim_chance(s, 500);
    s->loss_pm = s->dup_pm = s->entries_lag_us = 0;
    s->no_pre_vote = sim_chance(s, 150);
    s->log_keep = 3000;
    s->think_ms = (uint32_t)sim_between(s, 30, 300);
    s->append_bytes = (1 << 20) / BULK_SCALE;
    s->inflight = 256;
    s->inflight_bytes = (16 << 20) / BULK_SCALE;
    s->uncommitted_bytes = (64 << 20) / BULK_SCALE;
    s->readies_max = 64;
    s->chaos_end = s->end = UINT64_MAX; /* slow_step decides */
}

void slow_start(struct sim *s)
{
    uint64_t mbit = sim_chance(s, 500) ? 20 : 250;

    /* A member's link is shared by its connections. */
    if (sim_chance(s, 600))
        s->slow.lane_bytes_per_s = mbit * 1000000 / 8 / (s->next_node - 2);
    sim_post(s, s->slow.from, EV_SLOW, 0);
}

bool slow_is_active(const struct sim *s)
{
    return s->slow.began && !s->calm;
}

uint64_t sim_transmit(struct sim *s, raft_id from, raft_id to, bool control, uint64_t bytes)
{
    const struct sim_slow *w = &s->slow;
    struct slow_link *l = &s->links[from][to];
    uint64_t at = s->now + sim_between(s, 50, 1500);

    if (slow_is_active(s) && w->lane_bytes_per_s != 0) {
        if (!control) {
            l->idle_at = MAX(l->idle_at, s->now) + bytes * SECOND / w->lane_bytes_per_s;
            at += l->idle_at - s->now;
        } else if (l->idle_at > s->now) {
            at += sim_between(s, 0, QUEUE_US);
        }
    }
    if (slow_is_active(s))
        at += w->round_trip_us / 2;
    l->arrives_at[control] = MAX(l->arrives_at[control], at);
    return l->arrives_at[control] - s->now;
}

/* ---- bulk writes ---- */

void slow_write_bulk(struct sim *s)
{
    struct sim_op *op;

    if (s->calm)
        return;
    op = op_new(s, OP_PUT);
    op->key = (uint32_t)prng_below(&s->prng, SIM_KEYS);
    op->value_bytes = BULK_BYTES;
    op->bulk = true;
    client_submit(s, op, client_pick_node(s));
}

void slow_bulk_ended(struct sim *s, const struct sim_op *op)
{
    uint64_t at = op->invoked + (uint64_t)s->slow.bulk_writers * SECOND / BULK_PER_SECOND;

    sim_post(s, MAX(at, s->now + 1) - s->now, EV_BULK, 0);
}

/* ---- the course of the phase ---- */

/* On all members, on the leader, or on any of them. */
static void slow_down_disks(struct sim *s)
{
    uint64_t where = prng_below(&s->prng, 3), max = s->slow.fsync_max_us;

    for (raft_id id = 1; id < s->next_node; id++) {
        if (where == 0 || (where == 1 && id == sim_leader(s)))
            s->nodes[id].fsync_us = max;
        else if (where == 2 && sim_chance(s, 600))
            s->nodes[id].fsync_us = draw_up_to(s, 0, max);
        TRACE(s, "slow: node %" PRIu64 " syncs in %" PRIu64 " ms", id, s->nodes[id].fsync_us / MS);
    }
}

static void begin(struct sim *s)
{
    struct sim_slow *w = &s->slow;

    TRACE(s, "slow: round trip %" PRIu64 " ms, %" PRIu64 " bytes/s per lane, %u bulk writers",
          w->round_trip_us / MS, w->lane_bytes_per_s, w->bulk_writers);
    w->began = true;
    slow_down_disks(s);
    for (uint32_t i = 0; i < w->bulk_writers; i++)
        sim_post(s, sim_between(s, 1, 100 * MS), EV_BULK, 0);
    if (w->leader == 0) /* The first election is part of the phase. */
        progress_disturb(s);
}

static void corrupt_followers(struct sim *s)
{
    uint64_t voters = s->next_node - 1, count = sim_between(s, 1, voters / 2);

    for (uint64_t i = 0; i < count; i++)
        repair_corrupt(s, &s->nodes[1 + (s->slow.leader + i) % voters], sim_chance(s, 500));
}

/* The operator wants any healthy member out. Returns false when the leader has refused them all,
 * and the operator has turned to one under repair. */
static bool remove_one(struct sim *s)
{
    struct sim_node *leader = &s->nodes[s->slow.leader];
    const struct raft_conf *conf = &s->model.conf;
    uint64_t first = prng_below(&s->prng, conf->voter_count);

    for (int intact = 1; intact >= 0; intact--)
        for (uint32_t i = 0; i < conf->voter_count; i++) {
            raft_id id = conf->voters[(first + i) % conf->voter_count];
            int outcome = state_check_removal(leader, id);

            if (progress_is_intact(s, id) != intact)
                continue;
            progress_check_removal(s, id, outcome);
            if (outcome != 0)
                continue;
            progress_disturb(s);
            change_member(s, leader, PROTO_CONF_REMOVE, id);
            return intact;
        }
    return false;
}

/* A removed member exits when the others no longer need it. */
static void end_removed(struct sim *s)
{
    for (raft_id id = 1; id < s->next_node; id++) {
        bool needed = !s->model.removed[id] || s->nodes[id].state == NODE_GONE;

        for (raft_id other = 1; other < s->next_node && !needed; other++)
            needed = progress_is_intact(s, other) &&
                     raft_conf_has_voter(raft_get_conf(s->nodes[other].raft), id);
        if (needed)
            continue;
        node_end(&s->nodes[id]);
        progress_disturb(s);
    }
}

static void cause_incident(struct sim *s)
{
    struct sim_slow *w = &s->slow;
    struct sim_node *leader = &s->nodes[w->leader];
    raft_id other = 1 + (leader->id + prng_below(&s->prng, s->next_node - 2)) % (s->next_node - 1);

    switch (w->incident) {
    case INCIDENT_KILL:
        progress_disturb(s);
        w->killed = leader->id;
        for (raft_id id = 1; id < s->next_node; id++)
            s->cut[leader->id][id] = true; /* What it had queued dies with it. */
        node_crash(s, leader, sim_chance(s, 500));
        break;
    case INCIDENT_TRANSFER:
        TRACE(s, "slow: transfer %" PRIu64 " -> %" PRIu64, leader->id, other);
        progress_disturb(s);
        raft_transfer_leader(leader->raft, other);
        node_pump(s, leader);
        break;
    case INCIDENT_CORRUPT:
        corrupt_followers(s);
        progress_disturb(s);
        w->incident = INCIDENT_REMOVE;
        return;
    case INCIDENT_REMOVE:
        if (remove_one(s))
            return;
        break;
    case INCIDENT_NONE:
        break;
    }
    w->incident = INCIDENT_NONE;
}

void slow_step(struct sim *s)
{
    struct sim_slow *w = &s->slow;
    uint64_t steady_us = slow_write_bound(s) + 5 * (uint64_t)s->election_ms * MS;

    end_removed(s);
    progress_check_leader(s);
    if (!w->began)
        begin(s);
    if (w->leader != 0 && s->now >= w->judged_from + steady_us) {
        progress_check_choice(s);
        if (w->incident == INCIDENT_NONE) {
            CHECK(s, w->judged_count > 0, "no request succeeded in the slow phase");
            s->chaos_end = s->now;
            s->end = s->now + slow_write_bound(s) + 12 * (uint64_t)s->election_ms * MS;
            return;
        }
        cause_incident(s);
    }
    sim_post(s, (uint64_t)s->heartbeat_ms * MS, EV_SLOW, 0);
}
