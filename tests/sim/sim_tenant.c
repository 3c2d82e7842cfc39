/*
 * Tenants: clients that hold a lease each, renew it for a while, hang keys on it, give it up, or
 * let it end. Now and then one frees its id and takes it again just when the lease is due, so that
 * entries about the one before are under way.
 *
 * In slow runs half of them are steady: they renew at a third of the TTL, at any member, and retry.
 * They must never lose their leases, and their keep-alives must not wait for entries.
 */
#include "tests/sim/sim.h"

#include <inttypes.h>
#include "lib/proto/outcome.h"

enum { TTL_MIN = 2, TTL_MAX = 9 };

static void again(struct sim *s, size_t tenant, uint64_t after_us)
{
    sim_post(s, after_us, EV_CLIENT, 0)->a = SIM_CLIENTS + tenant;
}

/* leading: one that believes to lead, rightly or not. */
static struct sim_node *pick(struct sim *s, bool leading)
{
    struct sim_node *some[SIM_NODES], *n;
    size_t count = 0;

    for (raft_id id = 1; id <= SIM_NODES; id++) {
        n = &s->nodes[id];
        if (n->state == NODE_UP && (!leading || lease_believes_to_lead(n)))
            some[count++] = n;
    }
    return count > 0 ? some[prng_below(&s->prng, count)] : NULL;
}

static struct sim_op *new_op(struct sim *s, enum op_kind kind, size_t tenant, struct sim_node *n)
{
    struct sim_op *op = op_new(s, kind);

    op->lease = (int64_t)tenant + 1;
    op->ttl = (int64_t)sim_between(s, TTL_MIN, TTL_MAX) * ((s->election_ms + 999) / 1000);
    if (kind == OP_RENEW && s->model.leases[op->lease].exists)
        op->expect_mod = (int64_t)s->model.leases[op->lease].number;
    op->key = (uint32_t)prng_below(&s->prng, SIM_KEYS);
    op->value_bytes = 8;
    op->origin = n->id;
    op->origin_life = n->life;
    TRACE(s, "tenant %zu: %s op %" PRIu64 " at node %" PRIu64, tenant, op_name(kind), op->id,
          n->id);
    return op;
}

static enum op_kind draw_kind(struct sim *s)
{
    uint64_t draw = prng_below(&s->prng, 100);

    return draw < 65 ? OP_RENEW : draw < 95 ? OP_PUT : OP_REVOKE;
}

/* Until the lease has ended, and what is to happen then. */
static void be_quiet(struct sim *s, size_t tenant)
{
    uint64_t due = s->model.leases[tenant + 1].due;

    if (due > s->now && sim_chance(s, 500)) {
        uint64_t at = due + sim_between(s, 40 * MS, 110 * MS);

        sim_post(s, at - MIN(at, s->now + 50 * MS), EV_SWAP, 0)->a = tenant;
    }
    again(s, tenant,
          (uint64_t)s->lease.tenants[tenant].ttl * SECOND +
              sim_between(s, 100 * MS, sim_chance(s, 300) ? 60 * SECOND : 4 * SECOND));
}

static bool is_steady(const struct sim *s, size_t tenant)
{
    return s->slow.on && tenant % 2 == 0;
}

/* To the leader and back, a read index that is in flight, and one of its own. */
static uint64_t keep_alive_bound(const struct sim *s)
{
    return 2 * slow_read_index_bound(s);
}

/* A primary needs an entry for the first keep-alives, until it knows the client's pace. */
static void check_progress(struct sim *s, size_t tenant)
{
    const struct sim_tenant *t = &s->lease.tenants[tenant];
    bool is_known = t->keeper_id == s->model.keeper_id && t->streak >= 3;
    uint64_t since = MAX(t->waiting_since, s->slow.judged_from);
    uint64_t bound = keep_alive_bound(s) + (is_known ? 0 : 2 * slow_write_bound(s) + 2 * SECOND);

    if (t->waiting_since == 0 || !slow_is_active(s) || s->slow.leader == 0 || s->now < since)
        return;
    CHECK(s, s->now - since <= bound, "a keep-alive of lease %zu has waited %" PRIu64 " ms",
          tenant + 1, (s->now - since) / MS);
}

void tenant_check_expiry(struct sim *s, int64_t lease)
{
    /* Clients stop 4 s before the end. */
    CHECK(s, !s->lease.tenants[lease - 1].confirmed || s->now + 4 * SECOND >= s->end,
          "the client of lease %" PRId64 " never stopped renewing it", lease);
}

static void submit(struct sim *s, enum op_kind kind, size_t tenant, struct sim_node *n)
{
    uint64_t timeout = !s->slow.on        ? OP_TIMEOUT
                       : kind == OP_RENEW ? keep_alive_bound(s) + 1
                                          : slow_write_bound(s);
    struct sim_op *op = new_op(s, kind, tenant, n);

    op->client = SIM_CLIENTS + (int)tenant;
    sim_post(s, timeout, EV_OP_TIMEOUT, 0)->a = op->id;
    node_submit(s, n, op);
}

static void steady_next(struct sim *s, size_t tenant)
{
    struct sim_tenant *t = &s->lease.tenants[tenant];
    struct sim_node *n = pick(s, false);

    if (s->now < t->next_at || n == NULL || !lease_is_able(s, n)) {
        again(s, tenant, MAX(t->next_at, s->now + 10 * MS) - s->now);
        return;
    }
    if (t->held && t->waiting_since == 0)
        t->waiting_since = s->now;
    check_progress(s, tenant);
    submit(s, t->held ? OP_RENEW : OP_GRANT, tenant, n);
}

static void steady_renewed(struct sim *s, size_t tenant, int64_t ttl)
{
    struct sim_tenant *t = &s->lease.tenants[tenant];

    check_progress(s, tenant);
    t->confirmed = ttl > 0;
    t->waiting_since = 0;
    t->next_at = s->now + (uint64_t)ttl * SECOND / 3;
    t->streak = ttl > 0 && t->keeper_id == s->model.keeper_id ? t->streak + 1 : 0;
    t->keeper_id = s->model.keeper_id;
}

void tenant_next(struct sim *s, size_t tenant)
{
    const struct sim_tenant *t = &s->lease.tenants[tenant];
    enum op_kind kind = !t->held ? OP_GRANT : draw_kind(s);
    struct sim_node *n;

    if (is_steady(s, tenant)) {
        steady_next(s, tenant);
        return;
    }
    if (t->held && sim_chance(s, 80)) {
        be_quiet(s, tenant);
        return;
    }
    if (t->held && sim_chance(s, 80)) { /* often until the deadline is recorded */
        again(s, tenant, sim_between(s, SECOND, (uint64_t)t->ttl * SECOND));
        return;
    }
    n = pick(s, kind == OP_RENEW && sim_chance(s, 700));
    if (n == NULL)
        again(s, tenant, 50 * MS);
    else
        submit(s, kind, tenant, n);
}

void tenant_answered(struct sim *s, const struct sim_op *op, const struct op_result *result)
{
    size_t tenant = (size_t)op->client - SIM_CLIENTS;

    if (op->kind == OP_RENEW && is_steady(s, tenant))
        steady_renewed(s, tenant, result->ttl);
    switch (op->kind) {
    case OP_GRANT:
        s->lease.tenants[tenant].held = true;
        s->lease.tenants[tenant].ttl = op->ttl;
        break;
    case OP_REVOKE:
        s->lease.tenants[tenant].held = false;
        break;
    case OP_RENEW:
        s->lease.tenants[tenant].held = result->ttl > 0;
        break;
    default:
        s->lease.tenants[tenant].held = result->outcome != OUT_LEASE_NOT_FOUND;
        break;
    }
}

void tenant_swap(struct sim *s, size_t tenant)
{
    static const enum op_kind kinds[] = {OP_REVOKE, OP_GRANT};
    raft_id leader = sim_leader(s);

    for (size_t i = 0; i < ARRAY_LEN(kinds) && leader != 0; i++)
        if (s->nodes[leader].state == NODE_UP)
            node_submit(s, &s->nodes[leader], new_op(s, kinds[i], tenant, &s->nodes[leader]));
}

void tenants_start(struct sim *s)
{
    if (s->options.kind == SIM_LEASES) { /* long enough to outlast the bound on lateness */
        s->chaos_end += 40 * SECOND;
        s->end += 40 * SECOND;
    }
    for (size_t i = 0; i < SIM_TENANTS; i++)
        again(s, i, sim_between(s, 500 * MS, 3 * SECOND));
}
