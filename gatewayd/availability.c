/* See availability.h. */
#include "gatewayd/availability.h"

#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/liveness.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "gatewayd/v3/call.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/audit_needs.h"
#include "lib/server/call.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    /* Streams outlast a short repair. Later they end before those that require a leader fail, as
     * Go's client resumes a watch after any error but that one. */
    STREAM_TIMEOUTS = 2,
    /* Here that error is true and comes first. The others may be cut off too, so there is no hurry. */
    CUT_OFF_STREAM_TIMEOUTS = 10,
    PING_DIVISOR = 10, /* of an election timeout, as the next */
    SILENCE_DIVISOR = 3,
};

struct ping {
    struct backend_call call;
    struct loop *loop;
    uint64_t sent_ms;     /* of the oldest ping without a response, or 0 */
    uint64_t answered_ns; /* of the last response */
};

struct availability {
    struct gatewayd *gw;
    struct loop_timer *stream_timer, *liveness_timer;
    uint64_t unserved_ns; /* Streams from before this time end with the timer. 0: all are kept. */
    bool served_all;      /* at the last change */
    bool lacks_audit_log;
    struct ping raftd, stored;
};

static const struct member_rules *rules(const struct availability *a)
{
    return member_rules(backend_status(a->gw->backend)->member_state);
}

static bool is_cut_off(const struct availability *a)
{
    return backend_status(a->gw->backend)->member_state == MEMBER_CUT_OFF;
}

bool availability_is_unfit(const struct availability *a)
{
    return !rules(a)->takes_connections && !is_cut_off(a);
}

static bool is_behind(const struct availability *a)
{
    enum member_state state = backend_status(a->gw->backend)->member_state;

    return state == MEMBER_LAGGING || state == MEMBER_HUNG;
}

static bool has_failed(const struct ping *p)
{
    return p->sent_ms != 0 && !backend_call_active(&p->call);
}

static bool is_overdue(const struct ping *p, uint64_t election_ms)
{
    return backend_call_active(&p->call) && p->sent_ms != 0 &&
           loop_now_ms(p->loop) - p->sent_ms >= election_ms;
}

bool availability_daemon_hangs(const struct availability *a)
{
    uint64_t election_ms = backend_election_ms(a->gw->backend);

    return is_overdue(&a->raftd, election_ms) || is_overdue(&a->stored, election_ms);
}

static void check_liveness(void *user)
{
    struct availability *a = user;

    backend_check_daemons(a->gw->backend);
    /* For takes_keep_alive, and so that a failed ping does not count against a much later one. */
    if (is_behind(a) || has_failed(&a->raftd) || has_failed(&a->stored))
        availability_check_daemons(a);
    availability_follow_audit_log(a);
    loop_timer_start_chore(a->liveness_timer,
                           liveness_tick_ms(backend_election_ms(a->gw->backend)));
}

void availability_start(struct availability *a)
{
    check_liveness(a);
}

/* ---- clients ---- */

/* A waiter for a lock would also block those behind it. Later calls have chosen to wait here. */
static bool is_stranded(const struct server_call *base)
{
    const struct grpc_call *call = (const struct grpc_call *)(const void *)base;
    const struct availability *a = call->gw->availability;

    if (call->parked.next != NULL)
        return false;
    /* Keep-alives have a timeout of their own. */
    if (base->method == &etcd_method_lease_keep_alive && rules(a)->service == MEMBER_SERVES_ALL)
        return false;
    return base->method != &etcd_method_health_watch && base->request->started_ns < a->unserved_ns;
}

static void start_stream_timer(struct availability *a)
{
    uint64_t timeouts = is_cut_off(a) ? CUT_OFF_STREAM_TIMEOUTS : STREAM_TIMEOUTS;

    a->unserved_ns = loop_now_ns(a->gw->loop);
    loop_timer_start(a->stream_timer, timeouts * backend_election_ms(a->gw->backend), 0);
}

static void end_streams(void *user)
{
    struct availability *a = user;

    server_fail_waiting_calls(a->gw->server, OUT_STOPPED, is_stranded);
    v2_waits_end(a->gw->v2_waits, loop_ms_from_ns(a->unserved_ns));
    /* Such a member still confirms the watches of clients that cannot be turned away. */
    if (rules(a)->service == MEMBER_SERVES_ALL)
        start_stream_timer(a);
}

void availability_on_change(struct availability *a)
{
    enum http_availability partly =
        rules(a)->service != MEMBER_SERVES_NOTHING ? HTTP_PARTLY_AVAILABLE : HTTP_UNAVAILABLE;
    bool serves_all = rules(a)->service == MEMBER_SERVES_ALL;

    server_set_availability(a->gw->server, rules(a)->takes_connections && !a->lacks_audit_log
                                               ? HTTP_AVAILABLE
                                               : partly);
    if (rules(a)->keeps_streams) {
        a->unserved_ns = 0;
        loop_timer_stop(a->stream_timer);
    } else if (a->unserved_ns == 0 || serves_all != a->served_all) {
        start_stream_timer(a);
    }
    a->served_all = serves_all;
}

void availability_follow_audit_log(struct availability *a)
{
    if (LIKELY(server_audit_is_overloaded(a->gw->server) == a->lacks_audit_log))
        return;
    a->lacks_audit_log = !a->lacks_audit_log;
    availability_on_change(a);
}

/* Unlike a JWT, it is unknown here if it was issued before the start or has not been applied yet. */
static bool has_simple_token(const struct server_request *r)
{
    struct bytes token = http_req_header(r->http, "token");

    if (token.data == NULL)
        token = http_req_header(r->http, "authorization");
    return token.len != 0 &&
           memchr(token.data, '.', token.len) == memrchr(token.data, '.', token.len);
}

/* Keep-alives go to the leader, so they need both daemons and a quorum, but no current keyspace. */
static bool takes_keep_alive(const struct availability *a, const struct server_request *r)
{
    enum member_state state = backend_status(a->gw->backend)->member_state;

    if (state == MEMBER_CUT_OFF || state == MEMBER_FAILED ||
        (is_behind(a) && availability_daemon_hangs(a)))
        return false;
    return rules(a)->service == MEMBER_SERVES_ALL ||
           (rules(a)->service == MEMBER_SERVES_KEEP_ALIVES && !has_simple_token(r));
}

static bool is_unwanted(const struct availability *a, const struct server_request *r)
{
    const struct etcd_method *m = r->method;

    return !rules(a)->takes_connections && m != NULL &&
           m->service != etcd_method_health_check.service &&
           !(m == &etcd_method_lease_keep_alive && takes_keep_alive(a, r));
}

static bool is_about_this_member(const struct etcd_method *m)
{
    return m == &etcd_method_snapshot || m == &etcd_method_defragment || m == &etcd_method_hash ||
           m == &etcd_method_hash_kv;
}

/* Until its request has arrived, a read may be one that needs no leader. */
static bool may_be_served(const struct availability *a, const struct server_request *r,
                          const struct bytes *message)
{
    enum member_state state = backend_status(a->gw->backend)->member_state;
    bool is_in_doubt = rules(a)->service == MEMBER_SERVES_RECOVERY;

    if (r->method == &etcd_method_member_list)
        return (is_in_doubt || is_cut_off(a)) &&
               (message == NULL ||
                pb_find_u64(*message, PB_MEMBER_LIST_REQUEST__LINEARIZABLE) == 0);
    if (is_in_doubt) /* It is refused with a reason. */
        return r->method == &etcd_method_snapshot;
    if (rules(a)->service != MEMBER_SERVES_ALL)
        return false;
    if (r->method == &etcd_method_range || r->method == &etcd_method_range_stream)
        return message == NULL || pb_find_u64(*message, PB_RANGE_REQUEST__SERIALIZABLE) != 0;
    /* Its keyspace may be the last one, or the right one. That of a member that merely lags makes a
     * bad backup. */
    return is_about_this_member(r->method) &&
           (is_cut_off(a) || state == MEMBER_FAILED || state == MEMBER_DIFFERING);
}

bool availability_declines(const struct availability *a, const struct server_request *r,
                           const struct bytes *message)
{
    if (LIKELY(rules(a)->takes_connections && !a->lacks_audit_log) ||
        server_request_is_from_proxy(r) || server_request_is_admin(r))
        return false;
    if (rules(a)->takes_connections)
        return message != NULL && audit_refuses_request(r);
    if (r->protocol == SERVER_V2)
        return strcmp(r->route, "/v2/keys") == 0;
    return is_unwanted(a, r) && r->method != &etcd_method_status && !may_be_served(a, r, message);
}

/* ---- proxies ---- */

/* That includes Status, from which a proxy would take a revision that the keyspace cannot give. */
bool availability_refuses_proxy(const struct availability *a, const struct server_request *r)
{
    return UNLIKELY(is_unwanted(a, r)) && !is_cut_off(a) && server_request_is_from_proxy(r);
}

static void on_pong(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct ping *p = CONTAINER_OF(call, struct ping, call);

    if (outcome != OUT_OK)
        return;
    p->sent_ms = 0;
    p->answered_ns = loop_now_ns(p->loop);
}

/* `pause_ms` is the time for which a response is recent enough. */
static bool is_due(struct ping *p, uint64_t pause_ms)
{
    if (backend_call_active(&p->call) ||
        loop_ms_from_ns(loop_now_ns(p->loop) - p->answered_ns) < pause_ms)
        return false;
    if (p->sent_ms == 0)
        p->sent_ms = loop_now_ms(p->loop);
    return true;
}

static bool is_silent(const struct ping *p, uint64_t election_ms)
{
    return p->sent_ms != 0 && loop_now_ms(p->loop) - p->sent_ms >= election_ms / SILENCE_DIVISOR;
}

void availability_refresh(struct availability *a)
{
    if (is_due(&a->raftd, backend_election_ms(a->gw->backend) / PING_DIVISOR))
        backend_raft_status(a->gw->backend, &a->raftd.call);
}

static void ping_daemons(struct availability *a, uint64_t pause_ms)
{
    if (is_due(&a->raftd, pause_ms))
        backend_raft_status(a->gw->backend, &a->raftd.call);
    if (is_due(&a->stored, pause_ms))
        backend_read(a->gw->backend, &a->stored.call, PROTO_READ_STATUS, false);
}

void availability_watch_daemons(struct availability *a)
{
    if (backend_ready(a->gw->backend))
        ping_daemons(a, backend_election_ms(a->gw->backend) / PING_DIVISOR);
}

static bool daemons_respond(struct availability *a)
{
    struct backend *backend = a->gw->backend;
    uint64_t election_ms = backend_election_ms(backend);

    if (!backend_ready(backend))
        return false;
    availability_watch_daemons(a);
    return !is_silent(&a->raftd, election_ms) && !is_silent(&a->stored, election_ms);
}

bool availability_is_proxied(struct availability *a)
{
    return rules(a)->is_proxied && daemons_respond(a);
}

uint64_t availability_check_daemons(struct availability *a)
{
    if (backend_ready(a->gw->backend))
        ping_daemons(a, 0);
    return loop_now_ns(a->gw->loop);
}

bool availability_passed_check(const struct availability *a, uint64_t check_ns)
{
    return rules(a)->is_proxied && a->raftd.answered_ns > check_ns &&
           a->stored.answered_ns > check_ns;
}

bool availability_reaches_leader(struct availability *a)
{
    return (rules(a)->is_healthy || is_behind(a)) && daemons_respond(a);
}

bool availability_is_at_fault(struct availability *a)
{
    return !daemons_respond(a) ||
           (!rules(a)->is_healthy &&
            backend_status(a->gw->backend)->member_state != MEMBER_NO_QUORUM);
}

struct availability *availability_new(struct gatewayd *gw)
{
    struct availability *a = xcalloc(1, sizeof(*a));

    a->gw = gw;
    a->stream_timer = loop_timer_new(gw->loop, "end streams", end_streams, a);
    a->liveness_timer = loop_timer_new(gw->loop, "check daemons", check_liveness, a);
    a->raftd = a->stored = (struct ping){.call.done = on_pong, .loop = gw->loop};
    availability_on_change(a);
    return a;
}

void availability_free(struct availability *a)
{
    if (a == NULL)
        return;
    backend_cancel(a->gw->backend, &a->raftd.call);
    backend_cancel(a->gw->backend, &a->stored.call);
    loop_timer_free(a->stream_timer);
    loop_timer_free(a->liveness_timer);
    free(a);
}
