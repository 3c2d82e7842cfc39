/* The identity is read last: if it is unchanged, all earlier responses were of the same history. */
#include "archive/site/member.h"

#include <stdlib.h>
#include "lib/api/grpc_code.h"
#include "lib/client/request.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { SILENCE_MS = 10000 }; /* Only a new connection leaves a frozen host behind a shared name. */

bool observation_descends_from(const struct observation *o, const struct provenance *p)
{
    const struct predecessors *earlier = &o->predecessors;

    return provenance_vouches(p, earlier) ||
           (processes_have(&p->processes, o->generation) &&
            (earlier->after == 0 || earlier->after < p->index)) ||
           processes_have(&p->processes, o->leader_generation);
}

struct processes observation_whole_predecessors(const struct observation *o)
{
    struct processes whole = {0};

    for (size_t i = 0; i < o->predecessors.count; i++)
        if (o->predecessors.list[i].index >= o->commit_index)
            processes_add(&whole, o->predecessors.list[i].process);
    return whole;
}

int member_init(struct member *m, const char *endpoint, struct io_error *e)
{
    CLEANUP(freep) char *copy = xstrdup(endpoint);
    CLEANUP(freep) char *why = NULL;

    *m = (struct member){.endpoint = endpoint, .loop = loop_new()};
    if (m->loop == NULL)
        return io_fail(e, IO_FAILED, "too many open files");
    m->channel = grpc_channel_new(m->loop,
                                  &(struct grpc_channel_conf){.endpoints = &copy,
                                                              .endpoint_count = 1,
                                                              .dial_ms = 2000,
                                                              .keepalive_ms = SILENCE_MS,
                                                              .keepalive_timeout_ms = SILENCE_MS,
                                                              .user_agent = "conclave-archive"},
                                  &why);
    return m->channel != NULL ? 0 : io_fail(e, IO_FAILED, "%s", why);
}

void member_fini(struct member *m)
{
    if (m->channel != NULL)
        grpc_channel_free(m->channel);
    if (m->loop != NULL)
        loop_free(m->loop);
}

void *member_call(struct member *m, const struct etcd_method *method,
                  const ProtobufCMessage *request, struct io_error *e)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    ProtobufCMessage *response = NULL;

    if (grpc_channel_unary(m->channel, method, request, MEMBER_TIMEOUT_NS, &response, &error) != 0)
        io_fail(e, IO_TRANSIENT, "the member at %s: %s", m->endpoint, error.message);
    return response;
}

void member_free_response(void *pointer_to_response)
{
    void *response;

    memcpy(&response, pointer_to_response, sizeof(response));
    if (response != NULL)
        protobuf_c_message_free_unpacked(response, NULL);
}

int64_t member_now_ms(const struct member *m)
{
    return m->has_clock ? (int64_t)clock_monotonic_ms() + m->clock_offset_ms + 2
                        : clock_unix_ns() / 1000000 + 1;
}

int member_times_of(struct member *m, int64_t revision, struct revision_times *ret)
{
    Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    CLEANUP(member_free_response) Conclavepb__TimesResponse *response = NULL;
    struct io_error e;

    request.revisions = &revision;
    request.n_revisions = 1;
    request.earliest_of = revision;
    *ret = (struct revision_times){0};
    response = member_call(m, &etcd_method_times, &request.base, &e);
    if (response == NULL || response->n_times_ms != 1)
        return response == NULL ? -1 : 0;
    ret->earliest_ms = MAX(response->earliest_ms, 0);
    ret->latest_ms = MAX(response->times_ms[0], 0);
    ret->clock_count = MIN(response->n_clocks_ms, ARRAY_LEN(ret->clocks_ms));
    for (size_t i = 0; i < ret->clock_count; i++)
        ret->clocks_ms[i] = response->clocks_ms[i];
    return 0;
}

int64_t member_time_of(struct member *m, int64_t revision)
{
    struct revision_times times;

    return m->seen.is_current && member_times_of(m, revision, &times) == 0 ? times.latest_ms : 0;
}

static uint64_t field_id(const json_t *object, const char *name)
{
    return strtoull(field_text(object, name), NULL, 16);
}

static int read_view(struct member *m, struct observation *o, bool *ret_has_leader,
                     struct io_error *e)
{
    CLEANUP(reply_fini) struct reply reply = {0};
    json_auto_t *view = NULL;
    json_t *other;
    size_t i;

    if (!request_send(&(struct request_args){.url = m->endpoint,
                                             .path = "/conclave/view",
                                             .timeout_ms = MEMBER_TIMEOUT_NS / 1000000},
                      &reply))
        return io_fail(e, IO_TRANSIENT, "the member at %s: %s", m->endpoint, reply.contact.why);
    view = json_loads(reply.text, 0, NULL);
    o->cluster_id = field_id(view, "cluster_id");
    o->incarnation = field_id(view, "incarnation");
    o->member_id = field_id(view, "id");
    o->generation = field_id(view, "process");
    processes_add(&o->processes, o->generation);
    o->predecessors.after = (uint64_t)field_number(view, "after_index");
    o->commit_index = (uint64_t)field_number(view, "commit_index");
    json_array_foreach(json_object_get(view, "predecessors"), i, other)
        if (i < ARRAY_LEN(o->predecessors.list))
            o->predecessors.list[o->predecessors.count++] =
                (struct predecessor){.process = field_id(other, "process"),
                                     .after = (uint64_t)field_number(other, "after_index"),
                                     .index = (uint64_t)field_number(other, "commit_index")};
    o->rank = 0;
    *ret_has_leader = false;
    json_array_foreach(json_object_get(view, "members"), i, other) {
        uint64_t id = field_id(other, "id"), wal = field_id(other, "wal");

        o->rank += id < o->member_id && field_flag(other, "connected");
        if (wal == 0 || o->wals.count == ARRAY_LEN(o->wals.list))
            continue;
        if (id == o->member_id)
            o->wal = wal;
        o->wals.list[o->wals.count++] = wal;
        if (id == field_id(view, "leader")) {
            o->wals.list[o->wals.count - 1] = o->wals.list[0];
            o->wals.list[0] = wal;
            o->leader_generation = field_id(other, "process");
            processes_add(&o->processes, o->leader_generation);
            *ret_has_leader = true;
        }
    }
    if (o->cluster_id == 0 || o->wal == 0)
        return io_fail(e, IO_TRANSIENT, "the member at %s has no cluster yet", m->endpoint);
    return 0;
}

static int read_revision(struct member *m, bool is_local, struct observation *o, struct io_error *e)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    CLEANUP(member_free_response) Etcdserverpb__RangeResponse *response = NULL;
    uint8_t key[] = "health";

    request.key = (ProtobufCBinaryData){.len = sizeof(key) - 1, .data = key};
    request.count_only = true;
    request.serializable = is_local;
    response = member_call(m, &etcd_method_range, &request.base, e);
    if (response == NULL)
        return -1;
    o->revision = response->header != NULL ? response->header->revision : 0;
    return 0;
}

int64_t member_current_revision(struct member *m)
{
    struct observation o = {0};
    struct io_error ignored;

    return read_revision(m, false, &o, &ignored) == 0 ? o.revision : 0;
}

/* Returns a time of the cluster that has passed, or 0. */
static int64_t read_clock(struct member *m)
{
    Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    int64_t asked_ms = (int64_t)clock_monotonic_ms();
    struct io_error ignored;
    CLEANUP(member_free_response) Conclavepb__TimesResponse *response =
        member_call(m, &etcd_method_times, &request.base, &ignored);

    if (response == NULL || response->now_ms == 0)
        return 0;
    m->has_clock = true;
    m->clock_offset_ms = response->now_ms - asked_ms;
    return response->now_ms;
}

/* The applied index would fall back if stored restarted meanwhile, but the commit index does not. */
static bool read_position(struct member *m, struct observation *o)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    struct io_error ignored;
    CLEANUP(member_free_response) Etcdserverpb__StatusResponse *status =
        member_call(m, &etcd_method_status, &request.base, &ignored);

    if (status == NULL)
        return false;
    o->raft_index = (int64_t)status->raftindex;
    o->raft_term = (int64_t)status->raftterm;
    return o->raft_index != 0 && o->raft_term != 0;
}

static void read_lease_indexes(struct member *m, struct observation *o)
{
    Conclavepb__LeasesRequest request = CONCLAVEPB__LEASES_REQUEST__INIT;
    CLEANUP(member_free_response) Conclavepb__LeasesResponse *response = NULL;
    struct io_error ignored;

    request.after_index = UINT64_MAX;
    response = member_call(m, &etcd_method_lease_history, &request.base, &ignored);
    if (response == NULL || response->start == NULL)
        return;
    o->lease_index = response->last_index;
    o->journal_start = MAX(response->start->index, UINT64_C(1));
}

static bool confirm(struct member *m, struct observation *o)
{
    Etcdserverpb__AuthStatusRequest request = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    CLEANUP(member_free_response) Etcdserverpb__AuthStatusResponse *auth = NULL;
    int64_t now_ms = read_clock(m);
    struct io_error ignored;

    if (now_ms == 0 || read_revision(m, false, o, &ignored) != 0)
        return false;
    auth = member_call(m, &etcd_method_auth_status, &request.base, &ignored);
    if (auth == NULL || !read_position(m, o))
        return false;
    o->confirmed_ms = now_ms;
    read_lease_indexes(m, o);
    o->auth_revision = (int64_t)auth->authrevision;
    o->auth_enabled = auth->enabled;
    return true;
}

/* Only the time between two observations counts as elapsed, so a slow one is no setback. */
static void follow_clock(struct member *m, int64_t began_ms)
{
    int64_t expected_ms = m->confirmed_ms + began_ms - m->confirmed_at_ms;
    int64_t now_ms = m->seen.confirmed_ms;
    struct setback *b = &m->setback;

    if (m->confirmed_ms != 0 && expected_ms - now_ms > SETBACK_MS_MIN)
        *b = (struct setback){MAX(b->from_ms, expected_ms),
                              b->to_ms != 0 ? MIN(b->to_ms, now_ms) : now_ms, m->seen.revision};
    m->confirmed_ms = now_ms;
    m->confirmed_at_ms = (int64_t)clock_monotonic_ms();
}

int member_observe(struct member *m, struct io_error *e)
{
    int64_t began_ms = (int64_t)clock_monotonic_ms();
    struct observation before = {0}, o = {0};
    bool has_leader;

    m->seen.is_current = false;
    if (read_view(m, &before, &has_leader, e) != 0)
        return -1;
    o.is_current = has_leader && confirm(m, &o);
    if ((!o.is_current && read_revision(m, true, &o, e) != 0) ||
        read_view(m, &o, &has_leader, e) != 0)
        return -1;
    if (o.wal != before.wal || o.incarnation != before.incarnation ||
        o.generation != before.generation)
        return io_fail(e, IO_TRANSIENT, "the member at %s has just been restarted or replaced",
                       m->endpoint);
    o.is_current = o.is_current && has_leader;
    if (o.generation != m->seen.generation)
        m->first_revision = m->recorded = 0;
    m->seen = o;
    if (o.is_current && m->first_revision == 0)
        m->first_revision = o.revision;
    if (o.is_current)
        follow_clock(m, began_ms);
    return 0;
}

struct awaited {
    void (*run)(void *arg);
    void *arg;
    bool is_done;
};

static void awaited_run(void *arg)
{
    struct awaited *a = arg;

    a->run(a->arg);
}

static void awaited_done(void *arg)
{
    ((struct awaited *)arg)->is_done = true;
}

void member_await(struct member *m, void (*run)(void *arg), void *arg)
{
    struct awaited a = {run, arg, false};

    loop_submit(m->loop, &(struct loop_job){awaited_run, awaited_done, &a});
    while (!a.is_done)
        loop_run_once(m->loop, 1000);
}
