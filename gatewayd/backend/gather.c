/* See gather.h. raftd first lists the members that it has asked; then their parts arrive. */
#include "gatewayd/backend/gather.h"

#include <stdlib.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

static const char no_raftd[] = "The raftd of this member does not respond.\n";
static const char too_many[] = "Too many requests for this report are in flight; try again.\n";

struct awaited {
    uint64_t id;
    char *name;
    enum proto_report_reach reach;
    uint8_t expected, received; /* `expected` is 0 until the first part tells */
    struct buf parts[PROTO_REPORT_PARTS_MAX];
    uint64_t seen, present; /* a bit for each part: it has arrived; it has not failed */
};

struct gather {
    struct list node;
    struct gather_args args;
    uint64_t id;
    struct loop_timer *deadline;
    const char *error; /* set until the members are known */
    struct awaited *members;
    size_t member_count;
};

struct gatherer {
    const gather_producer *producers;
    uint64_t generation, last_id;
    struct list gathers;
};

/* ---- the end of a gathering ---- */

void gather_cancel(struct gather *g)
{
    if (g == NULL)
        return;
    list_remove(&g->node);
    loop_timer_free(g->deadline);
    for (size_t i = 0; i < g->member_count; i++) {
        free(g->members[i].name);
        for (size_t k = 0; k < g->members[i].expected; k++)
            buf_fini(&g->members[i].parts[k]);
    }
    free(g->members);
    free(g);
}

static bool is_pending(const struct awaited *m)
{
    return m->reach == PROTO_REPORT_ASKED && (m->expected == 0 || m->received < m->expected);
}

static const char *absence_of(const struct awaited *m)
{
    if (m->reach != PROTO_REPORT_ASKED)
        return "no connection to its peer port";
    return is_pending(m) ? "no response in time" : "its gatewayd sent no report";
}

static struct gather_member describe(const struct awaited *m, struct bytes *parts)
{
    struct gather_member member = {.id = m->id, .name = m->name, .parts = parts};

    for (size_t k = 0; k < m->expected; k++)
        if ((m->present >> k & 1) != 0)
            parts[member.part_count++] = buf_bytes(&m->parts[k]);
    member.absence = member.part_count == 0 ? absence_of(m) : NULL;
    member.is_complete = member.part_count != 0 && member.part_count == m->expected;
    return member;
}

static void finish(void *user)
{
    struct gather *g = user;
    CLEANUP(freep) struct gather_member *members = xcalloc(g->member_count + 1, sizeof(*members));
    CLEANUP(freep)
    struct bytes *parts = xcalloc(g->member_count + 1, PROTO_REPORT_PARTS_MAX * sizeof(*parts));

    for (size_t i = 0; i < g->member_count; i++)
        members[i] = describe(&g->members[i], &parts[i * PROTO_REPORT_PARTS_MAX]);
    list_remove(&g->node);
    g->args.done(g->args.user, &(struct gather_result){g->error, members, g->member_count});
    gather_cancel(g);
}

static void finish_if_complete(struct gather *g)
{
    for (size_t i = 0; i < g->member_count; i++)
        if (is_pending(&g->members[i]))
            return;
    finish(g);
}

/* ---- asking ---- */

static bool send_to_raftd(struct gatewayd *gw, uint16_t type, const struct proto_report *m)
{
    struct buf *b = backend_raftd_begin(gw->backend, type, m->request_id);

    if (b == NULL)
        return false;
    proto_report_encode(b, m);
    backend_raftd_end(gw->backend);
    return true;
}

static size_t count_in_flight(const struct gatherer *all, enum gather_kind kind)
{
    size_t count = 0;

    LIST_FOREACH(it, &all->gathers)
        count += LIST_ENTRY(it, struct gather, node)->args.kind == kind;
    return count;
}

struct gather *gather_start(struct gatewayd *gw, const struct gather_args *args)
{
    struct gatherer *all = gw->gatherer;
    struct gather *g = xcalloc(1, sizeof(*g));
    const struct proto_report query = {.generation = all->generation,
                                       .request_id = ++all->last_id,
                                       .kind = (uint8_t)args->kind,
                                       .part_count = 1,
                                       .body = args->argument};
    bool has_room = count_in_flight(all, args->kind) < GATHER_IN_FLIGHT_MAX;

    assert(args->argument.len <= PROTO_REPORT_ARGUMENT_BYTES_MAX);
    g->args = *args;
    g->id = query.request_id;
    g->error = has_room ? no_raftd : too_many;
    g->deadline = loop_timer_new(gw->loop, "gather", finish, g);
    list_init(&g->node);
    if (has_room && send_to_raftd(gw, PROTO_REPORT_QUERY, &query)) {
        list_push_back(&all->gathers, &g->node);
        loop_timer_start(g->deadline, args->timeout_ms != 0 ? args->timeout_ms : GATHER_TIMEOUT_MS,
                         0);
    } else {
        loop_timer_start(g->deadline, 0, 0);
    }
    return g;
}

static struct gather *find(const struct gatherer *all, uint64_t id)
{
    LIST_FOREACH(it, &all->gathers) {
        struct gather *g = LIST_ENTRY(it, struct gather, node);

        if (g->id == id)
            return g;
    }
    return NULL;
}

static void on_members(struct gather *g, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    struct proto_report_member m;

    while (proto_report_member_next(&r, &m)) {
        g->members = xreallocarray(g->members, g->member_count + 1, sizeof(*g->members));
        g->members[g->member_count++] = (struct awaited){
            .id = m.id, .name = xstrndup((const char *)m.name.data, m.name.len), .reach = m.reach};
    }
    g->error = g->member_count == 0 ? "This member does not know the member list yet.\n" : NULL;
    finish_if_complete(g);
}

static void on_part(struct gather *g, const struct proto_report *part)
{
    uint64_t bit = UINT64_C(1) << part->part;

    for (size_t i = 0; i < g->member_count; i++) {
        struct awaited *m = &g->members[i];

        if (m->id != part->member || !is_pending(m) || (m->seen & bit) != 0 ||
            (m->expected != 0 && m->expected != part->part_count))
            continue;
        m->expected = part->part_count;
        m->received++;
        m->seen |= bit;
        m->present |= part->failed ? 0 : bit;
        buf_append_bytes(&m->parts[part->part], part->body);
        finish_if_complete(g);
        return;
    }
}

/* ---- producing ---- */

void gather_respond(struct gatewayd *gw, const struct gather_job *job, struct bytes part)
{
    struct proto_report m = job->query;

    if (part.len > PROTO_REPORT_BYTES_MAX) {
        log_warn("a report of kind %u is not sent: %zu bytes are too many", m.kind, part.len);
        gather_fail(gw, job);
        return;
    }
    m.body = part;
    (void)send_to_raftd(gw, PROTO_REPORT, &m);
}

void gather_fail(struct gatewayd *gw, const struct gather_job *job)
{
    struct proto_report m = job->query;

    m.failed = true;
    (void)send_to_raftd(gw, PROTO_REPORT, &m);
}

static void on_query(struct gatewayd *gw, const struct proto_report *query)
{
    const gather_producer *producers = gw->gatherer->producers;
    struct gather_job job = {.query = *query, .is_first = query->part == 0};

    job.query.body = BYTES_EMPTY;
    if (query->kind < GATHER_KIND_COUNT && producers[query->kind] != NULL)
        producers[query->kind](gw, &job, query->body);
    else
        gather_fail(gw, &job);
}

/* ---- the process ---- */

static void on_message(void *user, uint16_t type, uint64_t id, struct bytes body)
{
    struct gatewayd *gw = user;
    struct gather *g = find(gw->gatherer, id);
    struct proto_report m;

    if (type == PROTO_REPORT_MEMBERS) {
        if (g != NULL)
            on_members(g, body);
    } else if (proto_report_decode(body, PROTO_REPORT_BYTES_MAX, &m) != 0) {
        log_warn("malformed report from raftd");
    } else if (type == PROTO_REPORT_QUERY) {
        on_query(gw, &m);
    } else if (g != NULL && m.generation == gw->gatherer->generation) {
        on_part(g, &m);
    }
}

const struct backend_watch_ops gather_backend_ops = {.message = on_message};

struct gatherer *gatherer_new(struct gatewayd *gw, const gather_producer *producers)
{
    struct gatherer *all = xcalloc(1, sizeof(*all));

    all->producers = producers;
    all->generation = daemon_common(gw->daemon)->generation;
    list_init(&all->gathers);
    return all;
}

void gatherer_free(struct gatherer *all)
{
    assert(all == NULL || list_empty(&all->gathers));
    free(all);
}
