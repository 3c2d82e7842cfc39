/* See http_steer.h. One timer ends the holds of connections and the refusals of listeners. */
#include "lib/http/http_steer.h"
#include "lib/http/http_internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "lib/loop/loop.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum {
    HOLD_TICK_MS = 50,
    RETURN_MS = 1000,
    BACKOFF_MS = 10000, /* the longest that gRPC waits after the closes of as long a time */
    UNHEARD_MS = 500,
    AT_ONCE_MS = 200,
    NEW_MS = HTTP_PARTLY_HOLD_MS + 1000, /* by when a connection has brought its first request */
    REST_MS = 500,                       /* etcd's v2 client waits a second for a response */
    HOSTS_MAX = 65536,
};

/* The connections of one host and library that were turned away and have not been replaced yet. */
struct returning {
    uint64_t until_ms;
    uint64_t closes_until_ms;
    size_t count;
    struct http_return next;
    uint64_t next_until_ms; /* Before this time, no longer hold replaces that one. */
};

static uint64_t host_of(const struct http_conn *conn)
{
    const char *colon = strrchr(conn->peer, ':');
    size_t len = colon != NULL ? (size_t)(colon - conn->peer) : strlen(conn->peer);

    return (uint64_t)len << 32 | crc32c(conn->library, conn->peer, len);
}

static void forget_hosts(struct http_server *server)
{
    uint64_t host;
    void *returning;

    for (size_t pos = 0; hmap_next(&server->returning, &pos, &host, &returning);)
        free(returning);
    hmap_fini(&server->returning);
    server->returning = HMAP_INIT;
}

void http_steer_release(struct http_conn *conn)
{
    if (conn->held_until_ms == 0)
        return;
    conn->held_until_ms = 0;
    conn->is_unwelcome = false;
    http_conn_dirty(conn);
}

void http_steer_reopen(struct http_listener *l)
{
    if (l->refuses_until_ms == 0)
        return;
    l->refuses_until_ms = 0;
    tcp_set_listening(l->fd, true);
    l->paused = false;
    loop_io_set(l->io, LOOP_READ);
}

/* NULL if the connection was adopted, or the server drains. */
static struct http_listener *listener_of(const struct http_conn *conn)
{
    LIST_FOREACH(it, &conn->server->listeners) {
        struct http_listener *l = LIST_ENTRY(it, struct http_listener, link);

        if (l->fd == conn->listener_fd)
            return l;
    }
    return NULL;
}

static void refuse_for(struct http_conn *conn, uint64_t for_ms)
{
    struct http_listener *l = listener_of(conn);

    if (l == NULL)
        return;
    l->refuses_until_ms = MAX(l->refuses_until_ms, loop_now_ms(conn->server->loop) + for_ms);
    tcp_set_listening(l->fd, false);
}

/* A response goes out only while enough of a refusal is left for its client to connect again. */
static void take_turn(struct http_conn *conn)
{
    struct http_listener *l = listener_of(conn);
    uint64_t now_ms = loop_now_ms(conn->server->loop);

    conn->awaits_refusal = false;
    if (l != NULL && conn->server->availability != HTTP_AVAILABLE) {
        if (now_ms >= l->rests_until_ms) {
            l->rests_until_ms = now_ms + HTTP_REFUSAL_MS + REST_MS;
            refuse_for(conn, HTTP_REFUSAL_MS);
        }
        conn->awaits_refusal = l->refuses_until_ms < now_ms + HTTP_REFUSAL_MS / 2;
    }
    if (!conn->awaits_refusal)
        http_conn_dirty(conn);
}

static void release_due(void *user)
{
    struct http_server *server = user;
    bool waits = false;

    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (conn->unheard_until_ms > loop_now_ms(server->loop))
            refuse_for(conn, HOLD_TICK_MS + conn->refusal_ms);
        if (conn->held_until_ms <= loop_now_ms(server->loop)) {
            if (conn->is_unwelcome)
                http_conn_doom(conn);
            http_steer_release(conn);
        }
        if (conn->awaits_refusal)
            take_turn(conn);
        waits = waits || conn->awaits_refusal ||
                (conn->held_until_ms != 0 && conn->held_until_ms != UINT64_MAX);
    }
    LIST_FOREACH(it, &server->listeners) {
        struct http_listener *l = LIST_ENTRY(it, struct http_listener, link);

        if (l->refuses_until_ms <= loop_now_ms(server->loop))
            http_steer_reopen(l);
        waits = waits || l->refuses_until_ms != 0;
    }
    if (!waits)
        loop_timer_stop(server->hold_timer);
}

void http_steer_init(struct http_server *server)
{
    server->returning = HMAP_INIT;
    server->hold_timer = loop_timer_new(server->loop, "http hold", release_due, server);
}

void http_steer_fini(struct http_server *server)
{
    forget_hosts(server);
    loop_timer_free(server->hold_timer);
}

static void start_timer(struct http_server *server)
{
    if (!loop_timer_active(server->hold_timer))
        loop_timer_start(server->hold_timer, HOLD_TICK_MS, HOLD_TICK_MS);
}

static void hold_until(struct http_conn *conn, uint64_t until_ms)
{
    conn->held_until_ms = until_ms;
    start_timer(conn->server);
}

void http_steer_hold(struct http_conn *conn)
{
    if (conn->server->availability != HTTP_AVAILABLE && !conn->draining)
        hold_until(conn, loop_now_ms(conn->server->loop) + HTTP_HOLD_MS);
}

void http_steer_recognize(struct http_conn *conn, uint32_t library)
{
    struct http_server *server = conn->server;
    uint64_t now_ms = loop_now_ms(server->loop);
    struct returning *r;

    conn->library = library;
    if (conn->held_until_ms == 0)
        return;
    r = hmap_get(&server->returning, host_of(conn));
    if (r == NULL || now_ms >= r->until_ms)
        return;
    if (now_ms < r->closes_until_ms) {
        conn->is_unwelcome = true;
        hold_until(conn, now_ms + HOLD_TICK_MS);
    } else if (r->count != 0) {
        r->count--;
        conn->is_on_trial = true;
        conn->partly_hold_ms = r->next.hold_ms;
        hold_until(conn, r->next.awaits_service && server->availability == HTTP_UNAVAILABLE
                             ? UINT64_MAX
                             : now_ms + r->next.hold_ms);
    }
}

static bool holds_longer(struct http_return a, struct http_return b)
{
    return a.awaits_service != b.awaits_service ? a.awaits_service : a.hold_ms > b.hold_ms;
}

static void expect_return(struct http_conn *conn, struct http_return next)
{
    struct http_server *server = conn->server;
    uint64_t now_ms = loop_now_ms(server->loop);
    struct returning *r = hmap_get(&server->returning, host_of(conn));

    if (r == NULL) {
        if (server->returning.count == HOSTS_MAX)
            forget_hosts(server);
        r = xcalloc(1, sizeof(*r));
        hmap_put(&server->returning, host_of(conn), r);
    }
    r->count = now_ms < r->until_ms ? r->count + 1 : 1;
    r->until_ms = MAX(r->until_ms, now_ms + RETURN_MS);
    if (next.closes_ms != 0) {
        r->closes_until_ms = MAX(r->closes_until_ms, now_ms + next.closes_ms);
        r->until_ms = r->closes_until_ms + BACKOFF_MS;
    }
    if (now_ms < r->next_until_ms && holds_longer(next, r->next))
        return;
    r->next = next;
    r->next_until_ms = now_ms + RETURN_MS;
}

void http_server_set_availability(struct http_server *server, enum http_availability availability)
{
    if (server->availability == availability)
        return;
    server->availability = availability;
    if (availability == HTTP_UNAVAILABLE)
        return;
    if (availability == HTTP_AVAILABLE) {
        forget_hosts(server);
        LIST_FOREACH(it, &server->listeners)
            http_steer_reopen(LIST_ENTRY(it, struct http_listener, link));
    }
    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (availability == HTTP_AVAILABLE) {
            conn->is_on_trial = false;
            conn->kept_until_ms = conn->unheard_until_ms = 0;
            http_steer_release(conn);
        } else if (conn->held_until_ms == UINT64_MAX) {
            /* A call that is released now would fail if it were turned away again, and the server
             * may be available in a moment. */
            hold_until(conn, loop_now_ms(server->loop) + conn->partly_hold_ms);
        }
    }
}

bool http_req_can_turn_away(const struct http_req *req)
{
    return req->conn->server->availability != HTTP_AVAILABLE && req->version == HTTP_VERSION_2 &&
           !req->answered;
}

bool http_req_awaited_settings(const struct http_req *req)
{
    return req->conn->awaited_settings;
}

void http_req_turn_away(struct http_req *req, struct http_return next)
{
    struct http_conn *conn = req->conn;

    assert(req->version == HTTP_VERSION_2);
    if (conn->proto->go_away(req, conn->is_on_trial))
        expect_return(conn, next);
    http_req_reset(req, HTTP_RESET_REFUSED_STREAM);
    if (!conn->is_on_trial)
        return;
    LIST_FOREACH(it, &conn->reqs) {
        struct http_req *later = LIST_ENTRY(it, struct http_req, link);

        if (later->stream_id > req->stream_id)
            http_req_reset(later, HTTP_RESET_REFUSED_STREAM);
    }
}

void http_req_dismiss_connection(struct http_req *req, struct http_return next)
{
    if (req->version == HTTP_VERSION_2 && !req->conn->draining)
        expect_return(req->conn, next);
    req->conn->is_on_trial = false;
    http_conn_drain(req->conn);
}

bool http_req_is_on_trial(const struct http_req *req)
{
    return req->conn->is_on_trial;
}

bool http_req_awaited_connection(const struct http_req *req)
{
    return req->conn->is_on_trial && http_req_start_ms(req) <= req->conn->usable_ms + AT_ONCE_MS;
}

void http_req_keep_connection(struct http_req *req, uint64_t until_ms)
{
    req->conn->is_on_trial = false;
    req->conn->kept_until_ms = MAX(req->conn->kept_until_ms, until_ms);
}

bool http_req_connection_is_kept(const struct http_req *req)
{
    return req->conn->kept_until_ms > loop_now_ms(req->conn->server->loop);
}

void http_req_local_address(const struct http_req *req, char *ret, size_t size)
{
    struct sockaddr_storage address = {0};

    (void)getsockname(req->conn->transport.fd, (struct sockaddr *)&address,
                      &(socklen_t){sizeof(address)});
    http_format_peer(ret, size, (const struct sockaddr *)&address);
}

void http_req_refuse_connections(struct http_req *req, uint64_t for_ms)
{
    struct http_conn *conn = req->conn;

    if (req->version == HTTP_VERSION_2 && !conn->draining)
        conn->unheard_until_ms = loop_now_ms(conn->server->loop) + UNHEARD_MS;
    conn->refusal_ms = MAX(conn->refusal_ms, for_ms);
    refuse_for(conn, for_ms);
    start_timer(conn->server);
}

void http_req_refuse_connections_in_turn(struct http_req *req)
{
    take_turn(req->conn);
    start_timer(req->conn->server);
}

bool http_req_need_port(struct http_req *req, uint64_t for_ms)
{
    struct http_listener *l = listener_of(req->conn);

    if (l == NULL || http_req_start_ms(req) > req->conn->opened_ms + NEW_MS)
        return false;
    l->needed_until_ms = loop_now_ms(l->server->loop) + for_ms;
    return true;
}

bool http_req_port_is_needed(const struct http_req *req)
{
    const struct http_listener *l = listener_of(req->conn);

    return l != NULL && l->needed_until_ms > loop_now_ms(l->server->loop);
}
