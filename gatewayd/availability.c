/* See availability.h. */
#include "gatewayd/availability.h"

#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/call.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    /* Streams outlast a short repair. Later they end before those that require a leader fail, as
     * Go's client resumes a watch after any error but that one. */
    STREAM_TIMEOUTS = 2,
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
    struct loop_timer *stream_timer;
    uint64_t unserved_ns; /* Streams from before this time end with the timer. 0: all are kept. */
    bool was_hung;
    struct ping raftd, stored;
};

static const struct member_rules *rules(const struct availability *a)
{
    return member_rules(backend_status(a->gw->backend)->member_state);
}

/* ---- clients ---- */

/* A waiter for a lock would also block those behind it. Later calls have chosen to wait here. */
static bool is_stranded(const struct server_call *base)
{
    const struct availability *a = ((const struct grpc_call *)(const void *)base)->gw->availability;

    if (base->method == &etcd_method_lease_keep_alive && rules(a)->service == MEMBER_SERVES_ALL)
        return false;
    return base->method != &etcd_method_health_watch && base->request->started_ns < a->unserved_ns;
}

static void start_stream_timer(struct availability *a)
{
    a->unserved_ns = loop_now_ns(a->gw->loop);
    loop_timer_start(a->stream_timer, STREAM_TIMEOUTS * backend_election_ms(a->gw->backend), 0);
}

static void end_streams(void *user)
{
    struct availability *a = user;

    server_fail_waiting_calls(a->gw->server, OUT_STOPPED, is_stranded);
    /* A hung member still confirms the watches of clients that cannot be turned away. */
    if (rules(a)->service == MEMBER_SERVES_ALL)
        start_stream_timer(a);
}

void availability_on_change(struct availability *a)
{
    enum http_availability partly =
        rules(a)->service != MEMBER_SERVES_NOTHING ? HTTP_PARTLY_AVAILABLE : HTTP_UNAVAILABLE;
    bool is_hung = backend_status(a->gw->backend)->member_state == MEMBER_HUNG;

    server_set_availability(a->gw->server, rules(a)->takes_connections ? HTTP_AVAILABLE : partly);
    if (member_keeps_streams(backend_status(a->gw->backend)->member_state)) {
        a->unserved_ns = 0;
        loop_timer_stop(a->stream_timer);
    } else if (a->unserved_ns == 0 || is_hung != a->was_hung) {
        start_stream_timer(a);
    }
    a->was_hung = is_hung;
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

/* Keep-alives go to the leader, so a keyspace that is behind does not delay them. */
static bool takes_keep_alive(const struct availability *a, const struct server_request *r)
{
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

/* Until its request has arrived, a read may be one that needs no leader. */
static bool may_be_served(const struct availability *a, const struct server_request *r,
                          const struct bytes *message)
{
    if (rules(a)->service == MEMBER_SERVES_RECOVERY)
        return r->method == &etcd_method_snapshot ||
               (r->method == &etcd_method_member_list &&
                (message == NULL ||
                 pb_find_u64(*message, PB_MEMBER_LIST_REQUEST__LINEARIZABLE) == 0));
    return rules(a)->service == MEMBER_SERVES_ALL && r->method == &etcd_method_range &&
           (message == NULL || pb_find_u64(*message, PB_RANGE_REQUEST__SERIALIZABLE) != 0);
}

bool availability_turns_away(const struct availability *a, struct server_request *r,
                             const struct bytes *message)
{
    if (LIKELY(!is_unwanted(a, r)) || may_be_served(a, r, message) || r->protocol != SERVER_GRPC ||
        r->method == &etcd_method_status || server_request_is_from_proxy(r) ||
        server_request_is_admin(r) || !http_req_turn_away(r->http))
        return false;
    r->code = GRPC_UNAVAILABLE;
    return true;
}

/* ---- proxies ---- */

/* That includes Status, from which a proxy would take a revision that the keyspace cannot give. */
bool availability_refuses_proxy(const struct availability *a, const struct server_request *r)
{
    return UNLIKELY(is_unwanted(a, r)) && server_request_is_from_proxy(r);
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

static bool daemons_respond(struct availability *a)
{
    struct backend *backend = a->gw->backend;
    uint64_t election_ms = backend_election_ms(backend);

    if (!backend_ready(backend))
        return false;
    ping_daemons(a, election_ms / PING_DIVISOR);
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
    enum member_state state = backend_status(a->gw->backend)->member_state;

    return (rules(a)->is_healthy || state == MEMBER_LAGGING || state == MEMBER_HUNG) &&
           daemons_respond(a);
}

struct availability *availability_new(struct gatewayd *gw)
{
    struct availability *a = xcalloc(1, sizeof(*a));

    a->gw = gw;
    a->stream_timer = loop_timer_new(gw->loop, "end streams", end_streams, a);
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
    free(a);
}
