/*
 * When leases may expire, and when they must (stored/lease/README.md).
 *   - An acknowledged keep-alive holds: no primary has a deadline before its arrival plus the TTL.
 *   - Time in which no primary ran does not count, and a grace period follows it.
 *   - An abandoned lease expires within its TTL and the stated bound of available time. A v2 TTL
 *     runs on through outages.
 *   - Every lease expires once, with exactly its keys, in one revision: the model says which entries
 *     count, and which revision each must lead to on every member (sim_check.c).
 *
 * Neither kind of time is taken from the service's own accounts. The cluster is surely out while no
 * primary runs, and surely available while one applies clients' writes promptly.
 */
#include "tests/sim/sim.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/lease/lease_service_internal.h"
#include "stored/lease_table/v2_lease.h"

enum {
    PROMPT = 300 * MS, /* for a write, and from one to the next */
    TICKS = 500 * MS,  /* the service's ticks, and the read index before an expiry */
};

/* Clocks run at different rates, and are rounded. */
static uint64_t tolerance(const struct model_lease *l)
{
    return 3 * MS + (uint64_t)l->ttl * MS / 2;
}

static struct lease_history *history(struct sim *s, uint64_t number)
{
    struct sim_leases *r = &s->lease;

    if (number >= r->history_count) {
        size_t count = (size_t)number + 64;

        r->history = xreallocarray(r->history, count, sizeof(*r->history));
        memset(r->history + r->history_count, 0, (count - r->history_count) * sizeof(*r->history));
        r->history_count = count;
    }
    return &r->history[number];
}

/* ---- outages and available time ---- */

static void span_add(struct sim_spans *v, uint64_t from, uint64_t to)
{
    if (v->count > 0 && from <= v->list[v->count - 1].to) {
        v->list[v->count - 1].to = to;
        return;
    }
    if (v->count == v->cap) {
        v->cap = v->cap * 2 + 64;
        v->list = xreallocarray(v->list, v->cap, sizeof(*v->list));
    }
    v->list[v->count++] = (struct sim_span){from, to};
}

static uint64_t spans_within(const struct sim_spans *v, uint64_t from, uint64_t to)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < v->count; i++)
        if (MIN(v->list[i].to, to) > MAX(v->list[i].from, from))
            sum += MIN(v->list[i].to, to) - MAX(v->list[i].from, from);
    return sum;
}

static bool is_primary(const struct sim *s, const struct stored_leases *service)
{
    return lease_keeper_is_active(&service->keeper) && service->keeper_id == s->model.keeper_id &&
           service->role.term == s->model.keeper_term;
}

/* The start of a series does not count: an outage may drop the time since the last clock entry. */
static void note_served(struct sim *s, uint64_t pause_max)
{
    struct sim_leases *r = &s->lease;

    if (r->served_keeper != s->model.keeper_id || s->now > r->served_at + pause_max)
        r->served_since = s->now;
    if (r->served_at >= r->served_since + PROMPT)
        span_add(&r->up, r->served_at, s->now);
    r->served_at = s->now;
    r->served_keeper = s->model.keeper_id;
}

void check_lease_runs(struct sim *s, struct stored_leases *service)
{
    struct sim_leases *r = &s->lease;
    uint64_t half = (uint64_t)s->election_ms * MS / 2;

    if (!is_primary(s, service))
        return;
    /* A shorter stall may fall between two ticks. Of repeated ones, half a timeout each counts. */
    if (r->ran_keeper != s->model.keeper_id)
        span_add(&r->out, r->ran_at, s->now);
    else if (s->now > r->ran_at + (LEASE_CLOCK_MS + 4 * LEASE_TICK_MS) * MS + half)
        span_add(&r->out, r->ran_at + half, s->now);
    r->ran_at = s->now;
    r->ran_keeper = s->model.keeper_id;
    if (s->slow.on && s->slow.leader != 0)
        note_served(s, 2 * (uint64_t)s->heartbeat_ms * MS);
}

void check_lease_took_over(struct sim *s, struct stored_leases *service)
{
    struct omap_iter it = omap_seek(&table_of(service)->by_id, 0);
    uint64_t id;
    void *item;

    check_lease_runs(s, service);
    if (service->keeper.doubt_ms != 0)
        s->lease.wall_clock_at = s->now;
    while (omap_next(&it, &id, &item))
        if (((struct lease *)item)->deadline_ms == 0)
            history(s, ((struct lease *)item)->number)->anew = s->now;
}

void check_lease_applied(struct sim *s, struct stored_leases *service, const struct sim_op *op)
{
    struct lease_history *newest = history(s, table_of(service)->granted);

    if (newest->invoked == 0)
        newest->invoked = op->invoked;
    if (!lease_keeper_is_active(&service->keeper))
        return;
    if (op->kind == OP_GRANT && op->expected.outcome == 0)
        check_lease_counted(s, op->lease);
    if (op->kind == OP_TREE)
        tree_counted(s, op);
    if (!s->slow.on && is_primary(s, service) && s->now <= op->invoked + PROMPT &&
        s->now + 2 * SECOND < s->end && sim_leader(s) != 0 &&
        raft_get_term(s->nodes[sim_leader(s)].raft) == s->model.keeper_term)
        note_served(s, PROMPT);
}

/* ---- keep-alives ---- */

void check_lease_counted(struct sim *s, int64_t id)
{
    struct model_lease *m = &s->model.leases[id];

    m->from = s->now;
    m->due = s->now + (uint64_t)m->ttl * SECOND;
}

void check_lease_renewed(struct sim *s, const struct lease *l, uint64_t arrived)
{
    struct model_lease *m = &s->model.leases[l->id];
    struct lease_history *h = history(s, l->number);

    CHECK(s, h->expired == 0 || h->expired + tolerance(m) >= arrived + (uint64_t)l->ttl * SECOND,
          "early: lease %" PRId64 " had expired %" PRIu64
          " ms before a keep-alive was acknowledged",
          l->id, (s->now - h->expired) / MS);
    if (!m->exists || m->number != l->number)
        return;
    m->promised = MAX(m->promised, arrived + (uint64_t)l->ttl * SECOND);
    h->acknowledged = s->now;
}

/* How long a successor may be ignorant of a deadline, and the margin that it adds. */
static uint64_t unrecorded_max(const struct model_lease *l)
{
    return (uint64_t)l->ttl * SECOND / 2 + SECOND + LEADER_LEASE_MS * MS;
}

/* A TTL that was restarted in an outage may be late by that outage, so it is not judged. */
static void check_time_left(struct sim *s, const struct model_lease *l, int64_t id, uint64_t left)
{
    uint64_t used = spans_within(&s->lease.up, l->from, s->now), allowed = TICKS;

    if (s->slow.on || left == 0 || spans_within(&s->lease.up, l->from - 1, l->from + 1) < 2)
        return;
    allowed += (uint64_t)l->ttl * SECOND + LEASE_CLOCK_MS * MS;
    allowed +=
        history(s, l->number)->anew + LEADER_LEASE_MS * MS >= l->from ? unrecorded_max(l) : 0;
    CHECK(s, used - used / LEASE_CLOCK_SHARE + left <= allowed,
          "late: lease %" PRId64 " of %" PRId64 " s has %" PRIu64 " ms left after %" PRIu64 " ms",
          id, l->ttl, left / MS, used / MS);
}

/* The grace period would hide most wrong deadlines, so they are checked directly. */
void check_lease_deadlines(struct sim *s, struct stored_leases *service)
{
    for (int64_t id = 1; id <= SIM_TENANTS && is_primary(s, service); id++) {
        const struct model_lease *m = &s->model.leases[id];
        struct lease *l = lease_table_find(table_of(service), id);
        uint64_t due_ms, now_ms, end;

        if (!m->exists || l == NULL || l->number != m->number)
            continue;
        now_ms = lease_keeper_now(&service->keeper);
        due_ms = lease_keeper_due_ms(&service->keeper, l);
        end = s->now + (due_ms - MIN(due_ms, now_ms)) * MS;
        CHECK(s, end + tolerance(m) >= m->promised,
              "early: the deadline of lease %" PRId64 " is %" PRIu64 " ms before its promise", id,
              (m->promised - end) / MS);
        check_time_left(s, m, id, end - s->now);
    }
}

/* ---- expiry ---- */

void check_lease_doomed(struct sim *s, struct stored_leases *service, const struct lease *l)
{
    struct lease_history *h = history(s, l->number);

    if (!is_primary(s, service) || h->doomed_by == service->keeper_id)
        return;
    h->doomed = s->now;
    h->doomed_by = service->keeper_id;
}

static void check_not_early(struct sim *s, const struct model_lease *l, int64_t id, uint64_t at)
{
    const struct lease_history *h = history(s, l->number);
    const struct sim_spans *out = &s->lease.out;
    uint64_t ttl = (uint64_t)l->ttl * SECOND, earliest = l->promised;
    uint64_t since = MAX(h->acknowledged, l->promised - ttl), outage = 0;

    if (v2_lease_is(id) && s->lease.wall_clock_at > h->invoked)
        earliest = h->invoked + ttl; /* by the wall clock */
    if (!v2_lease_is(id)) {
        outage = spans_within(out, since, at);
        earliest += outage;
    }
    for (size_t i = out->count; outage > 0 && i-- > 0;)
        if (out->list[i].to <= at) {
            earliest = MAX(earliest, MIN(earliest, out->list[i].to) + LEASE_GRACE_MIN_MS * MS);
            break;
        }
    CHECK(s, at + tolerance(l) + outage / 1000 >= earliest,
          "early: lease %" PRId64 " (number %" PRIu64 ") expires %" PRIu64
          " ms too soon, with %" PRIu64 " ms of outage",
          id, l->number, (earliest - at) / MS, outage / MS);
}

/* The available time that may pass between the last keep-alive and the proposal of the expiry. */
static uint64_t life_max(const struct model_lease *l)
{
    uint64_t ttl = (uint64_t)l->ttl * SECOND;

    return (ttl + unrecorded_max(l) + (LEASE_GRACE_MAX_MS + LEASE_CLOCK_MS) * MS) *
           LEASE_CLOCK_SHARE / (LEASE_CLOCK_SHARE - 1);
}

static void check_not_late(struct sim *s, const struct model_lease *l, int64_t id, uint64_t at)
{
    uint64_t ttl = (uint64_t)l->ttl * SECOND, from = l->from, allowed = life_max(l), up;
    uint64_t slack = TICKS + (s->slow.on ? slow_read_index_bound(s) + slow_write_bound(s) : 0);

    if (v2_lease_is(id)) {
        /* Each successor loses the time in which the last entry reached it. */
        from = MAX(l->due, history(s, l->number)->anew + ttl);
        allowed = SECOND + 2 * (uint64_t)s->delay_max_us;
    } else if (spans_within(&s->lease.up, from - MIN(from, (uint64_t)LEASE_GRACE_MAX_MS * MS * 2),
                            at) == at - from + LEASE_GRACE_MAX_MS * MS * 2) {
        allowed = ttl; /* There was no outage to make up for. */
    }
    up = spans_within(&s->lease.up, from, at);
    CHECK(s, up <= allowed + slack,
          "late: lease %" PRId64 " (number %" PRIu64 ") of %" PRId64 " s has lived %" PRIu64
          " ms of available time too long",
          id, l->number, l->ttl, (up - allowed - slack) / MS);
}

void check_lease_in_time(struct sim *s, const struct model_lease *l, int64_t id, uint64_t proposed)
{
    const struct lease_history *h = history(s, l->number);

    CHECK(s, h->doomed_by == s->model.keeper_id,
          "early: lease %" PRId64 " (number %" PRIu64 ") expires, and was not meant", id,
          l->number);
    proposed = h->doomed;
    check_not_early(s, l, id, proposed);
    check_not_late(s, l, id, proposed);
}

static void expire(struct sim *s, int64_t id, uint64_t granted)
{
    struct model_lease *l = &s->model.leases[id];

    if (!l->exists || l->number > granted)
        return;
    TRACE(s, "lease %" PRId64 " expires", id);
    check_lease_in_time(s, l, id, s->now);
    tenant_check_expiry(s, id);
    l->exists = false;
    model_delete_leased(&s->model, id);
    history(s, l->number)->expired = s->now;
}

void check_lease_entry(struct sim *s, raft_term term, const struct proto_payload *p)
{
    struct wire_reader r = wire_reader(p->body);
    uint64_t keeper = wire_get_u64(&r), granted;

    if (p->kind == PROTO_KIND_LEASE_KEEPER) {
        s->model.keeper_term = term;
        s->model.keeper_id = keeper;
        return;
    }
    if (term != s->model.keeper_term || keeper != s->model.keeper_id ||
        p->kind != PROTO_KIND_LEASE_EXPIRE)
        return;
    granted = wire_get_u64(&r);
    while (r.pos < r.end) {
        int64_t id = wire_get_i64(&r);

        if (v2_lease_is(id))
            tree_expire(s, id, granted, s->now);
        else
            expire(s, id, granted);
    }
    CHECK(s, !r.bad, "an entry that expires leases");
}

void check_lease_not_over(struct sim *s, const struct model_lease *l, int64_t id)
{
    if (l->exists)
        check_not_late(s, l, id, s->now);
}

void check_leases_end(struct sim *s)
{
    for (int64_t id = 1; id <= SIM_TENANTS; id++)
        check_lease_not_over(s, &s->model.leases[id], id);
    tree_check_ends(s);
}

void check_lease_fini(struct sim *s)
{
    free(s->lease.history);
    free(s->lease.out.list);
    free(s->lease.up.list);
}
