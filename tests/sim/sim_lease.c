/*
 * The process around the real lease service (stored/lease/lease_host.h), and raftd's part in
 * forwarding its calls.
 *
 * The clock runs a little too fast or too slow. ROLE takes its time, so a member may believe for a
 * while that it leads. Entries reach raftd in their order, late, and also when stored has died
 * meanwhile. The list of all leases is not simulated.
 */
#include "tests/sim/sim.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/etcd/fields.h"
#include "lib/proto/lease_forward.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/lease/lease_service_internal.h"
#include "stored/links/gateways.h"
#include "tests/sim/sim_sm.h"

enum own_event { OWN_PROPOSAL, OWN_TIMER, OWN_FORWARD, OWN_RESULT };

/* Apart from the ids of reads, which are operations. */
static const uint64_t READ_INDEX_BASE = (uint64_t)1 << 40;

/* A call that the service has not responded to. */
struct pending {
    struct list node;
    raft_id member; /* 0: a client of this one */
    uint64_t id, arrived;
    size_t count;
    int64_t leases[];
};

/* The service knows its host by this name. */
struct stored_raftd {
    struct sim *sim;
    struct sim_node *node;
    struct stored_gateway gateway;
    struct lease_role role; /* as of the last ROLE */
    raft_term news_term;    /* of the ROLE that is on its way, */
    uint64_t deaf_until;    /* and when it arrives at the earliest */
    uint64_t timer_id;
    struct list pending; /* oldest first */
};

static struct stored_raftd *host_of(const struct stored_leases *leases)
{
    return leases->args.raftd;
}

static struct event *post(struct sim *s, raft_id to, uint64_t after_us, enum own_event what,
                          uint64_t id, struct bytes data)
{
    struct event *e = sim_post(s, after_us, EV_OWN, to);

    e->a = id;
    e->b = what;
    e->data = data.len > 0 ? xmemdup(data.data, data.len) : NULL;
    e->len = data.len;
    return e;
}

static void send_to_peer(struct sim *s, raft_id from, raft_id to, enum own_event what, uint64_t id,
                         struct bytes data)
{
    uint64_t delay = sim_between(s, 50, sim_chance(s, 100) && !s->calm ? s->delay_max_us : 1500);

    if (s->slow.on)
        delay = sim_transmit(s, from, to, true, data.len);
    if (sim_connected(s, from, to) && (s->calm || !sim_chance(s, s->loss_pm)))
        post(s, to, delay, what, id, data)->from = from;
}

static void send_result(struct sim *s, raft_id from, raft_id to, uint64_t id, int outcome,
                        struct bytes body)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_forward_result_encode(
        &b, &(struct proto_forward_result){.outcome = (uint16_t)outcome, .body = body});
    if (from == to)
        post(s, to, 100, OWN_RESULT, id, buf_bytes(&b));
    else
        send_to_peer(s, from, to, OWN_RESULT, id, buf_bytes(&b));
}

/* ---- calls ---- */

static struct pending *pending_new(struct stored_raftd *host, raft_id member, uint64_t id,
                                   size_t count)
{
    struct pending *p = xcalloc(1, sizeof(*p) + count * sizeof(p->leases[0]));

    *p = (struct pending){.member = member, .id = id, .arrived = host->sim->now, .count = count};
    list_push_back(&host->pending, &p->node);
    return p;
}

static struct pending *pending_take(struct stored_raftd *host, raft_id member, uint64_t id)
{
    LIST_FOREACH(it, &host->pending) {
        struct pending *p = LIST_ENTRY(it, struct pending, node);

        if (p->member == member && p->id == id) {
            list_remove(it);
            return p;
        }
    }
    sim_fail(host->sim, "a response to no call");
}

static void acknowledged(struct stored_leases *leases, const struct pending *p, size_t i)
{
    check_lease_renewed(host_of(leases)->sim, lease_table_find(table_of(leases), p->leases[i]),
                        p->arrived);
}

/* ---- lease_host.h ---- */

void lease_host_init(struct stored_leases *leases)
{
    list_init(&host_of(leases)->pending);
}

void lease_host_fini(struct stored_leases *leases)
{
    LIST_FOREACH_SAFE(it, tmp, &host_of(leases)->pending)
        free(LIST_ENTRY(it, struct pending, node));
    free(host_of(leases));
}

void lease_host_get_role(const struct stored_leases *leases, struct lease_role *ret)
{
    *ret = host_of(leases)->role;
}

struct kv *lease_host_kv(const struct stored_leases *leases)
{
    return sm_kv(host_of(leases)->node->sm);
}

/* Members were started at different times. */
uint64_t lease_host_now_ms(const struct stored_leases *leases)
{
    const struct sim_node *n = host_of(leases)->node;
    int64_t now = (int64_t)host_of(leases)->sim->now;

    return (uint64_t)(now + now / 1000 * n->clock_ppm / 1000) / MS + n->id * 100000;
}

int64_t lease_host_unix_ns(const struct stored_leases *leases)
{
    return (int64_t)host_of(leases)->sim->now * 1000;
}

void lease_host_set_timer(struct stored_leases *leases, uint64_t after_ms)
{
    struct stored_raftd *host = host_of(leases);

    host->timer_id = ++host->sim->lease.last_id;
    post(host->sim, host->node->id, after_ms * MS, OWN_TIMER, host->timer_id, BYTES_EMPTY);
}

void lease_host_request_turn(struct stored_leases *leases)
{
    host_of(leases)->node->leases.due = true;
}

bool lease_host_take_slice(struct stored_leases *leases)
{
    lease_host_request_turn(leases);
    return true;
}

void lease_host_propose(struct stored_leases *leases, enum proto_kind kind, struct bytes body)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct sim *s = host_of(leases)->sim;
    struct sim_node *n = host_of(leases)->node;
    struct wire_reader r = wire_reader(body);
    uint64_t arrives = s->now + sim_between(s, 20, 2 * MS);

    CHECK(s, lease_is_own(kind), "the lease service proposes kind %d", kind);
    if (kind == PROTO_KIND_LEASE_EXPIRE)
        for (r.pos += 2 * sizeof(uint64_t); r.pos < r.end;)
            check_lease_doomed(s, leases, lease_table_find(table_of(leases), wire_get_i64(&r)));
    proto_payload_encode(&b, &(struct proto_payload){.kind = kind, .body = body});
    n->leases.own_at = MAX(n->leases.own_at, arrives);
    post(s, n->id, n->leases.own_at - s->now, OWN_PROPOSAL, leases->role.term, buf_bytes(&b));
}

uint64_t lease_host_ask_read_index(struct stored_leases *leases)
{
    uint64_t id = READ_INDEX_BASE + ++host_of(leases)->sim->lease.last_id;

    node_ask_read_index(host_of(leases)->node, id);
    return id;
}

void lease_host_forward(struct stored_leases *leases, uint64_t id, struct bytes body)
{
    struct sim *s = host_of(leases)->sim;
    struct sim_node *n = host_of(leases)->node;
    raft_id leader = raft_leader(n->raft);

    if (leader == 0 || leader == n->id)
        send_result(s, n->id, n->id, id, OUT_NOT_LEADER, BYTES_EMPTY);
    else
        send_to_peer(s, n->id, leader, OWN_FORWARD, id, body);
}

void lease_host_reply(struct stored_leases *leases, uint64_t member_id, uint64_t id, int outcome,
                      struct bytes body)
{
    struct stored_raftd *host = host_of(leases);
    CLEANUP(freep) struct pending *p = pending_take(host, member_id, id);
    struct wire_reader r = wire_reader(body);

    wire_get_u64(&r);
    for (size_t i = 0; i < p->count && outcome == OUT_OK; i++) {
        if (wire_get_i64(&r) > 0)
            acknowledged(leases, p, i);
        wire_get_i64(&r);
    }
    send_result(host->sim, host->node->id, member_id, id, outcome, body);
}

void lease_host_respond(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                        int outcome, struct bytes message)
{
    struct sim *s = host_of(leases)->sim;
    CLEANUP(freep) struct pending *p = pending_take(host_of(leases), 0, id);
    struct wire_reader responses = wire_reader(message);
    struct pb_reader r = pb_reader(wire_get_bytes(&responses));
    struct op_result result = {0};
    struct pb_field f;

    if (outcome != OUT_OK) {
        op_refuse(s, op_get(s, id), outcome_name(outcome));
        return;
    }
    while (pb_next(&r, &f))
        if (f.number == PB_LEASE_KEEP_ALIVE_RESPONSE__TTL)
            result.ttl = (int64_t)f.value;
    /* Otherwise the response is another member's, and was checked there. */
    if (result.ttl > 0 && lease_keeper_is_active(&leases->keeper) && list_empty(&leases->answered))
        acknowledged(leases, p, 0);
    /* The operation notes the number that the lease had when it was invoked. */
    CHECK(s,
          result.ttl > 0 || !s->model.leases[p->leases[0]].exists ||
              (int64_t)s->model.leases[p->leases[0]].number != op_get(s, id)->expect_mod,
          "lease %" PRId64 " exists and is reported as gone", p->leases[0]);
    op_answer(s, op_get(s, id), &result);
}

void lease_host_report_end(struct stored_leases *leases, struct stored_gateway *gw,
                           struct bytes end)
{
    sim_fail(host_of(leases)->sim, "a record for an audit log that is off");
}

void lease_host_took_over(struct stored_leases *leases)
{
    struct sim *s = host_of(leases)->sim;

    TRACE(s, "node %" PRIu64 " keeps %zu leases in term %" PRIu64, host_of(leases)->node->id,
          lease_table_count(table_of(leases)), leases->role.term);
    check_lease_took_over(s, leases);
}

void lease_host_too_many_calls(struct stored_leases *leases, uint64_t limit)
{
    sim_fail(host_of(leases)->sim, "more than %" PRIu64 " keep-alives wait", limit);
}

void lease_list_work(struct stored_leases *leases)
{
}

void lease_list_state_gone(struct stored_leases *leases)
{
}

void lease_list_fini(struct stored_leases *leases)
{
}

/* ---- the member's events ---- */

void lease_opened(struct sim *s, struct sim_node *n)
{
    struct stored_raftd *host = xcalloc(1, sizeof(*host));

    *host = (struct stored_raftd){.sim = s, .node = n, .role.election_ms = s->election_ms};
    n->leases.service = stored_leases_new(
        &(struct stored_leases_args){.generation = ++s->lease.last_id, .raftd = host});
}

void lease_gone(struct sim_node *n)
{
    stored_leases_free(TAKE(n->leases.service));
    n->leases.due = false;
}

/* At the end all members have to come to the same index. */
bool lease_is_able(const struct sim *s, const struct sim_node *n)
{
    return n->leases.service != NULL && s->leases && s->now + 2 * SECOND < s->end &&
           n->raft != NULL && !n->activating;
}

bool lease_believes_to_lead(const struct sim_node *n)
{
    return n->leases.service != NULL && n->leases.service->role.leads;
}

static void deliver_role(struct sim *s, struct sim_node *n)
{
    struct stored_raftd *host = host_of(n->leases.service);
    struct lease_role *role = &host->role;
    bool leads = raft_get_state(n->raft) == RAFT_LEADER, has_leader = raft_leader(n->raft) != 0;
    raft_term term = raft_get_term(n->raft);

    if (leads == role->leads && term == role->term && has_leader == role->has_leader)
        return;
    if (host->news_term != term && !s->slow.on && sim_chance(s, 300))
        host->deaf_until = s->now + sim_between(s, 10 * MS, 3 * SECOND);
    host->news_term = term;
    if (s->now < host->deaf_until)
        return;
    role->term = term;
    role->leads = leads;
    role->has_leader = has_leader;
    stored_leases_role(n->leases.service);
    n->leases.due = true;
}

void lease_turn(struct sim *s, struct sim_node *n)
{
    struct stored_leases *service = n->leases.service;

    if (lease_is_able(s, n))
        deliver_role(s, n);
    n->leases.due = false;
    if (!lease_is_able(s, n))
        return;
    check_lease_runs(s, service);
    LIST_FOREACH(it, &host_of(service)->pending) {
        const struct pending *p = LIST_ENTRY(it, struct pending, node);

        for (size_t i = 0; i < p->count && service->role.leads; i++)
            check_lease_counted(s, p->leases[i]);
    }
    stored_leases_work(service);
    check_lease_deadlines(s, service);
}

void lease_tick(struct sim *s, struct sim_node *n)
{
    if (!lease_is_able(s, n))
        return;
    deliver_role(s, n);
    check_lease_runs(s, n->leases.service);
    check_lease_deadlines(s, n->leases.service);
    n->leases.due |= n->leases.service->ticked;
}

void lease_applied(struct sim *s, struct sim_node *n, const struct sim_op *op, int outcome)
{
    if (op != NULL && n->leases.service != NULL)
        check_lease_applied(s, n->leases.service, op);
}

void lease_submit(struct sim *s, struct sim_node *n, struct sim_op *op)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct stored_raftd *host;

    if (!lease_is_able(s, n)) {
        op_refuse(s, op, "no state machine");
        return;
    }
    host = host_of(n->leases.service);
    pending_new(host, 0, op->id, 1)->leases[0] = op->lease;
    wire_put_i64(&body, op->lease);
    CHECK(s,
          stored_leases_read(n->leases.service, &host->gateway, op->id,
                             &(struct proto_read){.kind = PROTO_READ_LEASE_KEEP_ALIVE,
                                                  .body = buf_bytes(&body)}) == OUT_OK,
          "a keep-alive is refused");
}

bool lease_read_index(struct sim_node *n, uint64_t id, const struct proto_barrier_index *m)
{
    if (id >= READ_INDEX_BASE && n->leases.service != NULL)
        stored_leases_barrier_index(n->leases.service, id, m);
    return id >= READ_INDEX_BASE;
}

static void take_forwarded(struct sim *s, struct sim_node *n, const struct event *e)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct bytes body = bytes_of(e->data, e->len);
    struct bytes callers, items = proto_forward_items(body, &callers);
    struct wire_reader r = wire_reader(items);
    struct pending *p;

    if (!lease_is_able(s, n) || raft_get_state(n->raft) != RAFT_LEADER) {
        send_result(s, n->id, e->from, e->a, OUT_NOT_LEADER, BYTES_EMPTY);
        return;
    }
    p = pending_new(host_of(n->leases.service), e->from, e->a, items.len / (1 + sizeof(int64_t)));
    for (size_t i = 0; i < p->count; i++) {
        wire_get_u8(&r);
        p->leases[i] = wire_get_i64(&r);
    }
    proto_forwarded_encode(&b, &(struct proto_forwarded){.member_id = e->from, .body = body});
    CHECK(s, stored_leases_forwarded(n->leases.service, e->a, buf_bytes(&b)) == 0, "FORWARDED");
}

void lease_propose_own(struct sim *s, struct sim_node *n, const struct event *e)
{
    struct stored_leases *service = n->leases.service;
    struct bytes data = bytes_of(e->data, e->len);
    struct raft_proposed at;

    switch ((enum own_event)e->b) {
    case OWN_PROPOSAL:
        if (n->raft != NULL && raft_get_state(n->raft) == RAFT_LEADER &&
            raft_get_term(n->raft) == e->a)
            (void)raft_propose(n->raft, RAFT_ENTRY_NORMAL, data, &at); /* It is repeated. */
        break;
    case OWN_TIMER:
        if (service != NULL && host_of(service)->timer_id == e->a)
            lease_service_tick(service);
        break;
    case OWN_FORWARD:
        take_forwarded(s, n, e);
        break;
    case OWN_RESULT:
        if (service != NULL)
            CHECK(s, stored_leases_forward_result(service, e->a, data) == 0, "FORWARD_RESULT");
        break;
    }
}
