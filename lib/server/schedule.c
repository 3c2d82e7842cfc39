/* See schedule.h. */
#include "lib/server/schedule.h"

#include <assert.h>
#include <stdlib.h>
#include <xxhash.h>

#include "lib/api/request_keys.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_path.h"
#include "lib/loop/loop.h"
#include "lib/server/audit_needs.h"
#include "lib/server/client.h"
#include "lib/server/server_private.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

/* Local reads need no quorum, so they must not wait behind requests that do. A txn that writes
 * and scans holds its place for long, but mostly after its entry, when it delays no other write.
 * One that compares a range delays them all. */
enum class_kind {
    CLASS_WRITES,
    CLASS_SCANNING_WRITES,
    CLASS_COMPARING_WRITES,
    CLASS_GETS,
    CLASS_SCANS,
    CLASS_LOGINS,
    CLASS_V2_USERS,
    CLASS_LOCAL_GETS,
    CLASS_LOCAL_SCANS,
    CLASS_LOCAL_V2_USERS,
    CLASS_COUNT,
};

enum {
    TICK_MS = 5,
    /* Per class. Otherwise a whole window would move as one batch, in iterations as long as its latency. */
    STARTS_PER_ITERATION = 192,
    TXN_STEP_COST = REQUEST_BASE_COST / 8,
    UNBOUNDED_COST = 47 * REQUEST_BASE_COST,   /* A first window then holds as many as of scans. */
    COMPARISON_COST = 384 * REQUEST_BASE_COST, /* A first window holds only one. */
    /* lib/http admits fewer bodies. It does not see what WebSockets collect, or uncompressed sizes. */
    WAITING_BYTES_MAX = 256 << 20,
};
#define SECOND UINT64_C(1000000000)
#define REQUESTS(n) ((n)*REQUEST_BASE_COST)

/* A first window is about a target latency of work on a small host. After a rush of logins the oldest have given up. */
static const struct {
    const char *label;
    struct request_class_rules rules;
} kinds[CLASS_COUNT] = {
    [CLASS_WRITES] = {"kind=\"write\"", {.window = REQUESTS(1536), .reserve = REQUESTS(2)}},
    [CLASS_SCANNING_WRITES] = {"kind=\"scanning-write\"",
                               {.window = REQUESTS(1536), .reserve = REQUESTS(2)}},
    [CLASS_COMPARING_WRITES] = {"kind=\"comparing-write\"",
                                {.window = COMPARISON_COST, .is_strict = true}},
    [CLASS_GETS] = {"kind=\"get\"", {.window = REQUESTS(256), .reserve = REQUESTS(2)}},
    [CLASS_SCANS] = {"kind=\"scan\"", {.window = REQUESTS(32), .reserve = REQUESTS(2)}},
    [CLASS_LOGINS] = {"kind=\"login\"",
                      {.window = REQUESTS(4),
                       .reserve = REQUESTS(1) / 2,
                       .overtake_ns = SECOND / 2}},
    [CLASS_V2_USERS] = {"kind=\"v2-user\"", {.window = REQUESTS(1536), .reserve = REQUESTS(2)}},
    [CLASS_LOCAL_GETS] = {"kind=\"local-get\"", {.window = REQUESTS(256), .reserve = REQUESTS(2)}},
    [CLASS_LOCAL_SCANS] = {"kind=\"local-scan\"", {.window = REQUESTS(32), .reserve = REQUESTS(2)}},
    [CLASS_LOCAL_V2_USERS] = {"kind=\"local-v2-user\"",
                              {.window = REQUESTS(256), .reserve = REQUESTS(2)}},
};

struct schedule {
    struct loop *loop;
    const struct schedule_ops *ops;
    struct loop_hook *hook;
    struct loop_timer *tick; /* runs while requests wait */
    uint64_t clock_due_ns;
    uint64_t close_ns;        /* at a stop, when the queues close; else 0 */
    struct server *fence_due; /* the server whose backend is to be asked for one */
    struct request_class classes[CLASS_COUNT];
    uint64_t delayed[CLASS_COUNT];
};

static struct server_request *request_of(struct fair_item *item)
{
    return CONTAINER_OF(item, struct server_request, ticket.item);
}

/* ---- what a request is ---- */

static enum class_kind kind_of_read(bool is_scan, bool is_local)
{
    if (is_local)
        return is_scan ? CLASS_LOCAL_SCANS : CLASS_LOCAL_GETS;
    return is_scan ? CLASS_SCANS : CLASS_GETS;
}

static bool is_serializable(struct bytes range)
{
    return pb_find_u64(range, PB_RANGE_REQUEST__SERIALIZABLE) != 0;
}

static bool has_only_serializable_reads(struct bytes txn)
{
    struct pb_reader r = pb_reader(txn);
    struct pb_field step;

    while (pb_next(&r, &step))
        if (step.number != PB_TXN_REQUEST__COMPARE &&
            !is_serializable(pb_find_bytes(step.bytes, PB_REQUEST_OP__REQUEST_RANGE)))
            return false;
    return true;
}

static enum class_kind kind_of_call(const struct server_call *call)
{
    const struct etcd_method *m = call->method;

    if ((m->flags & METHOD_DIRECT) != 0)
        return CLASS_COUNT;
    if ((m->flags & METHOD_SECRET) != 0)
        return CLASS_LOGINS;
    if (call->is_compressed || !etcd_request_reads(m, call->message))
        return CLASS_WRITES;
    if (m == &etcd_method_range)
        return kind_of_read(pb_find_bytes(call->message, PB_RANGE_REQUEST__RANGE_END).len != 0,
                            is_serializable(call->message));
    if (m == &etcd_method_range_stream)
        return kind_of_read(true, is_serializable(call->message));
    if (m == &etcd_method_txn)
        return kind_of_read(true, has_only_serializable_reads(call->message));
    if (m == &etcd_method_lease_ttl)
        return kind_of_read(pb_find_u64(call->message, PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS) != 0,
                            false);
    return kind_of_read(m == &etcd_method_lease_list, false);
}

struct demand {
    enum class_kind kind;
    uint64_t cost; /* besides that of its bytes */
};

static bool add_key_demand(void *user, const struct request_key *key)
{
    struct demand *d = user;

    if (key->range_end.len != 0 || key->keeps_value)
        d->cost = MAX(d->cost, (uint64_t)UNBOUNDED_COST);
    if (key->range_end.len != 0 && key->is_comparison) {
        d->cost = MIN(d->cost + COMPARISON_COST, UINT64_C(4) * COMPARISON_COST);
        d->kind = CLASS_COMPARING_WRITES;
    } else if (key->range_end.len != 0 && key->use == REQUEST_KEY_READ && d->kind == CLASS_WRITES) {
        d->kind = CLASS_SCANNING_WRITES;
    }
    return true;
}

/* The size of a write says nothing about its work if it passes over a range or copies a value. A
 * window of those would take seconds before its first responses could narrow it. */
static struct demand demand_of(const struct server_call *call)
{
    struct demand d = {.kind = kind_of_call(call)};
    struct pb_reader r = pb_reader(call->message);
    struct pb_field step;

    if (d.kind == CLASS_WRITES && !call->is_compressed)
        request_keys_walk(call->method, call->message,
                          &(struct request_key_visitor){.visit = add_key_demand, .user = &d});
    while (call->method == &etcd_method_txn && pb_next(&r, &step))
        d.cost += TXN_STEP_COST;
    return d;
}

static enum class_kind kind_of_http(const struct server_request *r)
{
    struct bytes path = http_req_path(r->http);
    bool reads = server_request_verb_reads(r), is_local;

    if (r->protocol != SERVER_V2 || strcmp(r->route, "/v2/keys") != 0)
        return CLASS_COUNT;
    if (reads && http_query_is_true(path, "wait"))
        return CLASS_COUNT;
    is_local = reads && !http_query_is_true(path, "quorum");
    /* A proxy cannot tell which of these wait for a password hash. */
    if (http_req_header(r->http, "authorization").len != 0)
        return is_local ? CLASS_LOCAL_V2_USERS : CLASS_V2_USERS;
    return reads ? kind_of_read(http_query_is_true(path, "recursive"), is_local) : CLASS_WRITES;
}

static uint64_t hash(struct bytes text, uint64_t seed)
{
    return XXH3_64bits_withSeed(text.data, text.len, seed);
}

/* Credentials are not verified yet, and a proxy need not be trusted. What they claim only divides the
 * share of their own address. */
static void identify(const struct server_request *r, uint64_t ret[FAIR_LEVELS])
{
    const struct server_call *call = r->method != NULL ? r->state : NULL;
    const char *name = http_req_peer_cn(r->http);
    const void *connection = http_req_connection(r->http);
    struct bytes claim = call != NULL ? call->token : http_req_header(r->http, "authorization");

    if (r->method == &etcd_method_authenticate)
        claim = pb_find_bytes(call->message, PB_AUTHENTICATE_REQUEST__NAME);
    else if (claim.len == 0 && name != NULL)
        claim = bytes_str(name);
    ret[0] = hash(server_request_client(r), 0);
    ret[1] = hash(claim, ret[0]);
    if (server_request_is_from_proxy(r))
        ret[1] = hash(http_req_header(r->http, SERVER_FORWARDED_FIELD), ret[1]);
    ret[2] = hash(bytes_of(&connection, sizeof(connection)), ret[1]);
    if (server_request_is_from_proxy(r))
        ret[2] = hash(http_req_header(r->http, SERVER_CONNECTION_FIELD), ret[2]);
}

/* ---- leaving ---- */

static void leave(struct server_request *r, enum ticket_end end, size_t len)
{
    struct schedule *s = r->server->schedule;
    struct request_class *rc = TAKE(r->request_class);

    if (r->is_queued)
        r->queued_ns = loop_now_ns(s->loop) - r->ticket.since_ns;
    /* Its entry may still be in the log, and its client may be about to try again. */
    if (rc->rules.is_strict && r->has_started && end != TICKET_SERVED && !rc->is_paused &&
        r->server->ops->begin_fence != NULL) {
        rc->is_paused = true;
        s->fence_due = r->server;
    }
    request_class_end(rc, &r->ticket, end, len, loop_now_ns(s->loop));
    if (rc->queue.count > 0 || s->fence_due != NULL)
        loop_hook_arm(s->hook);
}

void server_end_fence(struct server *server)
{
    server->schedule->classes[CLASS_COMPARING_WRITES].is_paused = false;
    loop_hook_arm(server->schedule->hook);
}

static enum ticket_end end_of(const struct server_request *r)
{
    int status = http_req_status(r->http);

    if (r->code == GRPC_CANCELED || r->code == GRPC_DEADLINE_EXCEEDED ||
        (r->is_finished && r->code == SERVER_NO_CODE && status == 0))
        return TICKET_ABANDONED;
    if (r->code == GRPC_UNAVAILABLE || (r->code == SERVER_NO_CODE && status >= 500))
        return TICKET_UNSERVED;
    return TICKET_SERVED;
}

void schedule_leave(struct server_request *r, size_t len)
{
    leave(r, end_of(r), len);
}

void schedule_let_go(struct server_request *r)
{
    if (r->request_class != NULL)
        leave(r, TICKET_UNOBSERVED, 0);
}

void server_request_step_aside(struct server_request *r)
{
    if (r->request_class != NULL)
        leave(r, TICKET_UNSERVED, 0);
}

/* ---- starting ---- */

static void run(struct server_request *r)
{
    struct server *server = r->server;

    if (UNLIKELY(server->schedule->close_ns != 0) && r->method != NULL &&
        (r->method->flags & METHOD_BLOCKS) != 0) {
        server->schedule->ops->send_elsewhere(r);
        return;
    }
    /* The backend handles the other calls (server_audit_blocks). */
    if (UNLIKELY(audit_refuses_request(r)) &&
        (r->protocol != SERVER_GRPC || server_request_is_from_proxy(r))) {
        server->schedule->ops->refuse_unrecordable(r);
        return;
    }
    r->has_started = true;
    if (r->method == NULL) {
        r->front->on_request(server->backend, r);
        return;
    }
    if (r->method == &etcd_method_compact)
        schedule_let_go(r);
    server->ops->calls.run(server->backend, r->state);
}

/* Otherwise a client whose backlog outlasts its timeout would have all its writes applied, and would
 * see all of them fail. */
static bool would_be_late(const struct server_request *r, uint64_t now_ns)
{
    const struct server_call *call = r->state;
    const struct window *w = &r->request_class->window;

    return r->method != NULL && call->deadline_ns != 0 &&
           call->deadline_ns <=
               now_ns + MIN(2 * MIN(w->latency.mean_ns, window_target_ns(w)), r->queued_ns / 8);
}

static void start_waiting(void *user)
{
    struct schedule *s = user;
    uint64_t now_ns = loop_now_ns(s->loop), waited_ns;
    struct server *server = TAKE(s->fence_due);
    size_t waiting = 0;

    if (server != NULL)
        server->ops->begin_fence(server->backend);
    for (struct request_class *rc = s->classes; rc < s->classes + CLASS_COUNT; rc++) {
        size_t left = STARTS_PER_ITERATION;

        while (s->close_ns != 0 && now_ns >= s->close_ns && rc->queue.count > 0)
            s->ops->send_elsewhere(request_of(fair_queue_first(&rc->queue.root)));
        for (struct ticket *t; left > 0 && (t = request_class_next(rc, now_ns, &waited_ns)) != NULL;
             left--) {
            struct server_request *r = request_of(&t->item);

            r->queued_ns = waited_ns;
            r->is_queued = would_be_late(r, now_ns);
            if (r->is_queued) {
                request_class_end(TAKE(r->request_class), t, TICKET_UNSERVED, 0, now_ns);
                s->ops->arm_deadline(r->state);
            } else {
                run(r);
            }
        }
        if (left == 0)
            loop_hook_arm(s->hook);
        waiting += rc->queue.count;
    }
    if (waiting == 0)
        loop_timer_stop(s->tick);
}

static void refuse_excess(struct schedule *s)
{
    for (;;) {
        struct fair_queue *longest = &s->classes[0].queue;
        struct server_request *r;
        uint64_t bytes = 0;

        for (struct request_class *rc = s->classes; rc < s->classes + CLASS_COUNT; rc++) {
            bytes += rc->queue.root.bytes;
            if (rc->queue.root.bytes > longest->root.bytes)
                longest = &rc->queue;
        }
        if (bytes <= WAITING_BYTES_MAX)
            return;
        r = request_of(fair_queue_last_of_longest(longest));
        limit_hit(LIMIT_WAITING_BYTES, WAITING_BYTES_MAX, http_req_peer(r->http));
        s->ops->refuse(r);
        assert(r->request_class == NULL);
    }
}

static void follow_wall_clock(struct schedule *s, uint64_t now_ns)
{
    uint64_t offset_ns = (uint64_t)clock_unix_ns() - loop_clock_ns();

    for (size_t i = 0; i < CLASS_COUNT; i++)
        s->classes[i].window.wall_offset_ns = offset_ns;
    s->clock_due_ns = now_ns + SECOND;
}

/* All classes share the processors, and reads wait for writes. */
static void note_client(struct schedule *s, const uint64_t *ids)
{
    for (struct request_class *rc = s->classes; rc < s->classes + CLASS_COUNT; rc++)
        if (rc->queue.count > 0)
            request_class_note_client(rc, ids, loop_now_ns(s->loop));
}

void server_note_writer_elsewhere(struct server *server)
{
    note_client(server->schedule, NULL);
}

bool server_is_busy(const struct server *server)
{
    return loop_timer_active(server->schedule->tick);
}

static bool may_start(struct server_request *r, enum class_kind kind, size_t bytes, uint64_t cost)
{
    struct schedule *s = r->server->schedule;
    uint64_t now_ns = loop_now_ns(s->loop), ids[FAIR_LEVELS];
    bool has_room;

    /* The console's check of a login is finished from the start, so nothing would end its ticket. */
    if (kind == CLASS_COUNT || server_request_is_admin(r) || r->is_finished)
        return true;
    if (UNLIKELY(now_ns >= s->clock_due_ns))
        follow_wall_clock(s, now_ns);
    r->ticket.item.bytes = bytes + 1;
    r->ticket.item.cost = REQUEST_BASE_COST + bytes + cost;
    has_room = request_class_try_start(&s->classes[kind], &r->ticket, now_ns);
    if (UNLIKELY(!has_room) && r->method != NULL && r->server->ops->calls.admit != NULL &&
        !r->server->ops->calls.admit(r->server->backend, r->state))
        return false;
    r->request_class = &s->classes[kind];
    if (LIKELY(has_room && !loop_timer_active(s->tick)))
        return true;
    identify(r, ids);
    note_client(s, ids);
    if (has_room || request_class_start_or_wait(r->request_class, &r->ticket, ids, now_ns))
        return true;
    r->is_queued = true;
    s->delayed[kind]++;
    if (r->method != NULL && r->protocol != SERVER_GRPC) /* A gRPC client cancels it in time. */
        s->ops->arm_deadline(r->state);
    if (!loop_timer_active(s->tick))
        loop_timer_start(s->tick, TICK_MS, TICK_MS);
    refuse_excess(s);
    return false;
}

void schedule_call(struct server_call *call)
{
    struct demand d = demand_of(call);

    if (may_start(call->request, d.kind, call->message.len, d.cost))
        run(call->request);
}

void schedule_http(struct server_request *r)
{
    if (r->method != NULL) /* its front makes a call of it */
        r->front->on_request(r->server->backend, r);
    else if (may_start(r, kind_of_http(r), http_req_body(r->http).len, 0))
        run(r);
}

/* ---- the schedule ---- */

struct schedule *schedule_new(struct loop *loop, const struct schedule_ops *ops)
{
    struct schedule *s = xcalloc(1, sizeof(*s));

    s->loop = loop;
    s->ops = ops;
    s->hook = loop_hook_new(loop, "waiting requests", LOOP_PHASE_WORK, start_waiting, s);
    s->tick = loop_timer_new(loop, "waiting requests", start_waiting, s);
    for (size_t i = 0; i < CLASS_COUNT; i++)
        request_class_init(&s->classes[i], &kinds[i].rules);
    return s;
}

void schedule_stop(struct schedule *s, uint64_t after_ms)
{
    s->close_ns = loop_now_ns(s->loop) + after_ms * (SECOND / 1000);
}

void schedule_free(struct schedule *s)
{
    for (size_t i = 0; i < CLASS_COUNT; i++)
        request_class_fini(&s->classes[i]);
    loop_hook_free(s->hook);
    loop_timer_free(s->tick);
    free(s);
}

void server_put_schedule_metrics(const struct server *server, struct buf *out)
{
    static const char waiting[] = "conclave_requests_waiting",
                      delayed[] = "conclave_requests_delayed_total",
                      window[] = "conclave_request_window_bytes";
    const struct schedule *s = server->schedule;

    metrics_family(out, waiting, "gauge", "Requests that wait in the fair queue.");
    for (size_t i = 0; i < CLASS_COUNT; i++)
        metrics_sample(out, waiting, kinds[i].label, s->classes[i].queue.count);
    metrics_family(out, delayed, "counter", "Requests that had to wait in the fair queue.");
    for (size_t i = 0; i < CLASS_COUNT; i++)
        metrics_sample(out, delayed, kinds[i].label, s->delayed[i]);
    metrics_family(
        out, window, "gauge",
        "Total cost of the requests that may be in flight. A request costs at least its size plus 1024 bytes.");
    for (size_t i = 0; i < CLASS_COUNT; i++)
        metrics_sample(out, window, kinds[i].label, s->classes[i].window.size.current);
}
