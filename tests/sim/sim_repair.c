/*
 * Members whose keyspace or WAL becomes corrupt, and what raftd/repair does about it. The decisions
 * are those of raftd/logs/repair_rules.c. The checkers are the usual ones: a repair that forgets a
 * promise shows as a second leader or a lost entry, and one that never ends as a missing member.
 *
 * Only a minority of the voters is under repair at a time, because a majority may hold the only
 * copies of an entry. In a slow run the repair is stuck until the phase ends.
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "tests/sim/sim.h"
#include "tests/sim/sim_sm.h"
#include "tests/unit/wal_disk.h"

/* In `b` of an EV_REPAIR. */
enum step { STEP_CORRUPT, STEP_FETCHED, STEP_ASK, STEP_REQUEST, STEP_GRANT };

static struct event *post(struct sim *s, uint64_t after_us, enum step step, raft_id node)
{
    struct event *e = sim_post(s, after_us, EV_REPAIR, node);

    e->b = step;
    return e;
}

/* Returns NULL if the network loses the message. */
static struct event *send(struct sim *s, raft_id from, raft_id to, enum step step,
                          struct bytes data)
{
    struct event *e;

    if (!sim_connected(s, from, to) || sim_chance(s, s->loss_pm))
        return NULL;
    e = post(s, sim_between(s, 50, sim_chance(s, 200) ? s->delay_max_us : 1500), step, to);
    e->from = from;
    e->data = xmemdup(data.data, data.len);
    e->len = data.len;
    return e;
}

/* ---- the nemesis ---- */

size_t repair_count_voters(const struct sim *s)
{
    size_t count = 0;

    for (raft_id id = 1; id <= SIM_NODES; id++)
        count += (s->nodes[id].lacks_state || s->nodes[id].lacks_log) &&
                 raft_conf_has_voter(&s->model.conf, id);
    return count;
}

/* A member with an older configuration may need the victim's vote, and one without a note on the
 * victim's present log cannot tell it which log to succeed. */
static bool others_are_informed(const struct sim *s, const struct sim_node *victim)
{
    for (uint32_t i = 0; i < s->model.conf.voter_count; i++) {
        const struct sim_node *n = &s->nodes[s->model.conf.voters[i]];
        const struct log_claim *note = known_logs_find(&n->noted, victim->id);

        if (n->state == NODE_UP && raft_get_conf(n->raft)->voter_count < 3)
            return false;
        if (n != victim && (note == NULL || note->to < victim->first_batch))
            return false;
    }
    return true;
}

static void flip_segment_head(void *arg, const char *name)
{
    struct sim_node *n = arg;
    char path[128];
    uint64_t len;

    snprintf(path, sizeof(path), "wal/%s", name);
    if (strstr(name, ".wal") != NULL && !n->lacks_log) {
        wal_disk_data(n->disk, path, &len)[n->life % 64] ^= 1;
        n->lacks_log = true;
    }
}

void repair_corrupt(struct sim *s, struct sim_node *n, bool wal)
{
    const struct wal_io *io = wal_disk_io(n->disk);

    if (!wal) {
        TRACE(s, "nemesis: the keyspace of node %" PRIu64 " is corrupt", n->id);
        n->lacks_state = true;
        node_sm_crash(s, n);
        return;
    }
    TRACE(s, "nemesis: the WAL of node %" PRIu64 " is corrupt", n->id);
    node_crash(s, n, true);
    io->ops->list(io->user, "wal", flip_segment_head, n);
    if (sim_chance(s, 700)) /* while its last messages are still in flight */
        sim_post(s, sim_between(s, 100, 5 * MS), EV_RESTART, n->id);
}

static void corrupt_one(struct sim *s)
{
    struct sim_node *n = &s->nodes[sim_between(s, 1, s->next_node - 1)];

    if (s->calm)
        return;
    post(s, sim_between(s, 50 * MS, SECOND), STEP_CORRUPT, 0);
    if (n->state != NODE_UP || n->sm == NULL || n->activating || disk_is_removing(s) ||
        (repair_count_voters(s) + 1) * 2 >= s->model.conf.voter_count || !others_are_informed(s, n))
        return;
    repair_corrupt(s, n, sim_chance(s, 600));
}

void repair_start(struct sim *s)
{
    post(s, 2 * SECOND, STEP_CORRUPT, 0);
}

/* ---- a lost keyspace ---- */

void repair_conf_at(struct sim *s, raft_index index, struct raft_conf *ret)
{
    struct model model;

    model_init(&model);
    for (raft_index i = 1; i <= index; i++) {
        const struct sim_op *op = s->log[i].conf_op != 0 ? op_get(s, s->log[i].conf_op) : NULL;

        if (op != NULL && op->expected.outcome == OUT_OK)
            model_conf(&model, op->conf_op, op->conf_member);
    }
    *ret = model.conf;
    model_fini(&model);
}

/* The source does not check its index, so that the receiver's rule has to. */
static void fetch(struct sim *s, struct sim_node *n)
{
    struct sim_node *source = &s->nodes[sim_between(s, 1, s->next_node - 1)];
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    struct sm_state st;
    struct event *e;

    if (source->state != NODE_UP || source->sm == NULL || source->activating)
        return;
    sm_snapshot(source->sm, &data, &st);
    e = st.applied != 0 ? send(s, source->id, n->id, STEP_FETCHED, buf_bytes(&data)) : NULL;
    if (e != NULL)
        e->a = st.applied;
}

static void activate_held(struct sim *s, struct sim_node *n)
{
    struct raft_status status;
    struct raft_conf conf;
    struct sm_state st;

    sm_store_free(n->store);
    n->store = TAKE(n->held);
    n->lacks_state = false;
    n->sm = sm_open(s, n->store, n->id);
    n->sm_life++;
    lease_opened(s, n);
    sm_get_state(n->sm, &st);
    sm_get_conf(n->sm, &conf);
    TRACE(s, "node %" PRIu64 " is repaired at %" PRIu64, n->id, st.applied);
    check_chain(s, n, st.applied, st.chain_hash);
    raft_get_status(n->raft, &status);
    if (st.applied > status.applied_index)
        raft_jump(n->raft, st.applied, st.term, &conf);
    CHECK(s, raft_deliver_resume(n->raft, st.applied) == 0,
          "node %" PRIu64 ": the log cannot continue the repaired state at %" PRIu64, n->id,
          st.applied);
    s->repair_count++;
}

void repair_background(struct sim *s, struct sim_node *n)
{
    if (!n->lacks_state || n->activating || slow_is_active(s))
        return;
    if (sim_chance(s, 200)) /* as raftd/upkeep/succession.c does */
        raft_transfer_leader(n->raft, sim_between(s, 1, s->next_node - 1));
    if (n->held == NULL) {
        if (raft_leader(n->raft) != 0)
            fetch(s, n);
        return;
    }
    switch (repair_judge_state(n->raft, n->held_index)) {
    case REPAIR_STATE_TOO_OLD:
        sm_store_free(TAKE(n->held));
        break;
    case REPAIR_STATE_AHEAD:
        break;
    case REPAIR_STATE_FITS:
        activate_held(s, n);
        break;
    }
}

/* ---- a lost log ---- */

void repair_ask_to_rejoin(struct sim *s, struct sim_node *n)
{
    for (raft_id id = 1; id < s->next_node; id++) {
        struct event *e = id != n->id ? send(s, n->id, id, STEP_REQUEST, BYTES_EMPTY) : NULL;

        if (e != NULL)
            e->a = n->life;
    }
    post(s, sim_between(s, 2 * MS, 200 * MS), STEP_ASK, n->id);
}

static void on_request(struct sim *s, struct sim_node *n, const struct event *e)
{
    const struct log_claim *note = known_logs_find(&n->known, e->from);
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    struct rejoin_grant grant;

    state_on_report(s, n, e->from, &(struct sim_report){.state = MEMBER_REPAIRING_WAL});
    if (slow_is_active(s))
        return;
    if (note != NULL && rejoin_request(&n->fences, n->raft, e->from, e->a, &grant)) {
        buf_append(&data, note, sizeof(*note));
        rejoin_grant_encode(&data, &grant);
        send(s, n->id, e->from, STEP_GRANT, buf_bytes(&data));
    }
    node_pump(s, n);
}

static void on_grant(struct sim *s, struct sim_node *n, const struct event *e)
{
    const struct wal_metadata owner = {.cluster_id = SIM_CLUSTER, .member_id = n->id};
    struct rejoin_grant grant;
    struct log_claim note;
    struct wal_error err;

    memcpy(&note, e->data, sizeof(note));
    CHECK(s,
          rejoin_grant_decode(bytes_of(e->data + sizeof(note), e->len - sizeof(note)), &grant) == 0,
          "grant");
    if (grant.process != n->life)
        return;
    TRACE(s, "node %" PRIu64 " rejoins after entry %" PRIu64 " of term %" PRIu64, n->id,
          grant.index, grant.term);
    wal_disk_free(n->disk);
    n->disk = wal_disk_new();
    n->disks++;
    CHECK(s, rejoin_create_log(node_wal_options(n), &owner, e->from, &grant, &note, &err) == 0,
          "node %" PRIu64 ": %s", n->id, err.text);
    n->lacks_log = false;
    n->lacks_state = true;
    node_start(s, n);
    n->first_batch = n->claim.from;
    if (sim_chance(s, 400)) { /* The others have to do without the leader that vouched for it. */
        struct event *strike = sim_post(s, 0, EV_SPLIT, 0);

        strike->a = e->from;
        strike->b = 1;
    }
}

void repair_event(struct sim *s, const struct event *e)
{
    struct sim_node *n = &s->nodes[e->node];

    if (e->node != 0 && e->life != n->life)
        return;
    switch ((enum step)e->b) {
    case STEP_CORRUPT:
        corrupt_one(s);
        break;
    case STEP_FETCHED:
        if (n->state == NODE_UP && n->lacks_state && n->held == NULL) {
            n->held = sm_store_restore(s, bytes_of(e->data, e->len));
            n->held_index = e->a;
            CHECK(s, n->held != NULL, "a fetched state was refused");
        }
        break;
    case STEP_ASK:
        repair_ask_to_rejoin(s, n);
        break;
    case STEP_REQUEST:
        if (n->state == NODE_UP)
            on_request(s, n, e);
        break;
    case STEP_GRANT:
        if (n->lacks_log)
            on_grant(s, n, e);
        break;
    }
}
