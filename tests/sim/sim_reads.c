/*
 * A member's linearizable reads. The real raftd/requests/read_rounds.c obtains their read indexes,
 * and they are served once the state machine has applied those.
 */
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "raftd/requests/read_rounds.h"
#include "tests/sim/sim.h"
#include "tests/sim/sim_sm.h"

static struct read_context context(const struct sim *s, const struct sim_node *n)
{
    return (struct read_context){
        .raft = n->raft, .now_ms = s->now / MS, .timeout_ms = sim_request_timeout_ms(s)};
}

/* A read's request has the ID of its operation. */
static void on_read_index(void *user, uint64_t id, const struct proto_barrier_index *m)
{
    struct sim_node *n = user;
    struct sim *s = n->sim;

    if (lease_read_index(n, id, m))
        return;
    for (size_t i = 0; i < n->read_count; i++) {
        if (n->reads[i].op != id)
            continue;
        if (m->outcome == OUT_OK) {
            n->reads[i].index = m->index;
            progress_check_read_index(s, op_get(s, id));
        } else {
            n->reads[i] = n->reads[--n->read_count];
            op_refuse(s, op_get(s, id), outcome_name(m->outcome));
        }
        return;
    }
}

void node_reads_open(struct sim_node *n)
{
    n->rounds = read_rounds_new(&(struct read_rounds_args){.respond = on_read_index, .user = n});
}

void node_reads_drop(struct sim_node *n)
{
    read_rounds_clear(n->rounds);
    n->read_count = 0;
}

void node_reads_close(struct sim_node *n)
{
    read_rounds_free(TAKE(n->rounds));
    n->read_count = 0;
}

void node_ask_read_index(struct sim_node *n, uint64_t id)
{
    read_rounds_add(n->rounds, id);
}

raft_index node_reads_start_index(struct sim *s, struct sim_node *n)
{
    struct read_context c = context(s, n);

    return read_rounds_start_index(n->rounds, &c);
}

void node_reads_submit(struct sim *s, struct sim_node *n, struct sim_op *op)
{
    if (n->sm == NULL) {
        op_refuse(s, op, "no state machine");
        return;
    }
    VEC_ADD(n->reads, n->read_count, n->read_cap) = (struct waiting_read){.op = op->id};
    node_ask_read_index(n, op->id);
}

void node_reads_flush(struct sim *s, struct sim_node *n)
{
    struct read_context c = context(s, n);

    read_rounds_flush(n->rounds, &c);
}

void node_reads_poll(struct sim *s, struct sim_node *n)
{
    struct read_context c = context(s, n);

    read_rounds_poll(n->rounds, &c);
}

void node_reads_on_ready(struct sim *s, struct sim_node *n, const struct raft_ready *rd)
{
    struct read_context c = context(s, n);

    for (size_t i = 0; i < rd->read_state_count; i++)
        read_rounds_on_state(n->rounds, &c, &rd->read_states[i]);
    if (rd->soft_changed)
        read_rounds_poll(n->rounds, &c);
}

void node_reads_serve(struct sim *s, struct sim_node *n)
{
    struct sm_state st;
    size_t kept = 0;

    if (n->sm == NULL || n->read_count == 0)
        return;
    sm_get_state(n->sm, &st);
    for (size_t i = 0; i < n->read_count; i++) {
        struct sim_op *op = op_get(s, n->reads[i].op);
        struct op_result result;

        if (n->reads[i].index == 0 || n->reads[i].index > st.applied) {
            n->reads[kept++] = n->reads[i];
            continue;
        }
        if (op->kind == OP_TREE_GET)
            sm_tree_read(n->sm, &op->tree, &result);
        else
            sm_read(n->sm, op->key, &result);
        op_answer(s, op, &result);
    }
    n->read_count = kept;
}
