/*
 * Makes HTTP/2 clients that know several servers use the others, without an error.
 *
 * A gRPC client balances over the connections whose SETTINGS have arrived, and silently repeats a
 * call that a GOAWAY has excluded. So an unavailable server holds its SETTINGS back, and turns a
 * call away with GOAWAY. It cannot hold them for good, as a client that only wants its status waits
 * for them too. It holds them briefly, and for good only from a host that was just turned away:
 * that is the same client reconnecting, and if it knows no other server, its call now waits. A server
 * that can still take some of that client's calls ends this hold too.
 */
#include "lib/http/http_internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "lib/loop/loop.h"
#include "lib/util/crc32c.h"
#include "lib/util/xmalloc.h"

enum {
    HOLD_MS = 400, /* Status is due within a second, and most short commands finish elsewhere. */
    HOLD_TICK_MS = 50,
    RETURN_MS = 1000,
    PARTLY_HOLD_MS = 2000,
    HOSTS_MAX = 65536,
};

/* The connections of one host that were turned away and have not been replaced yet. */
struct returning {
    uint64_t until_ms;
    size_t count;
};

static uint64_t host_of(const struct http_conn *conn)
{
    const char *colon = strrchr(conn->peer, ':');
    size_t len = colon != NULL ? (size_t)(colon - conn->peer) : strlen(conn->peer);

    return (uint64_t)len << 32 | crc32c(0, conn->peer, len);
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
    http_conn_dirty(conn);
}

static void release_due(void *user)
{
    struct http_server *server = user;
    bool waits = false;

    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (conn->held_until_ms <= loop_now_ms(server->loop))
            http_steer_release(conn);
        waits = waits || (conn->held_until_ms != 0 && conn->held_until_ms != UINT64_MAX);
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

static void hold_until(struct http_conn *conn, uint64_t until_ms)
{
    conn->held_until_ms = until_ms;
    if (!loop_timer_active(conn->server->hold_timer))
        loop_timer_start(conn->server->hold_timer, HOLD_TICK_MS, HOLD_TICK_MS);
}

void http_steer_hold(struct http_conn *conn)
{
    struct http_server *server = conn->server;
    uint64_t now_ms = loop_now_ms(server->loop);
    struct returning *r;

    if (server->availability == HTTP_AVAILABLE || conn->draining)
        return;
    r = hmap_get(&server->returning, host_of(conn));
    if (r != NULL && r->count != 0 && now_ms < r->until_ms) {
        r->count--;
        hold_until(conn,
                   server->availability == HTTP_UNAVAILABLE ? UINT64_MAX : now_ms + PARTLY_HOLD_MS);
    } else {
        hold_until(conn, now_ms + HOLD_MS);
    }
}

static void expect_return(struct http_conn *conn)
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
    r->until_ms = now_ms + RETURN_MS;
}

void http_server_set_availability(struct http_server *server, enum http_availability availability)
{
    uint64_t until_ms;

    if (server->availability == availability)
        return;
    server->availability = availability;
    if (availability == HTTP_UNAVAILABLE)
        return;
    /* A call that is released now would fail if it were turned away again, and the server may be
     * available in a moment. */
    until_ms = loop_now_ms(server->loop) + PARTLY_HOLD_MS;
    if (availability == HTTP_AVAILABLE)
        forget_hosts(server);
    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (availability == HTTP_AVAILABLE)
            http_steer_release(conn);
        else if (conn->held_until_ms > until_ms)
            hold_until(conn, until_ms);
    }
}

bool http_req_turn_away(struct http_req *req)
{
    struct http_conn *conn = req->conn;

    if (conn->server->availability == HTTP_AVAILABLE || !conn->awaited_settings || req->answered)
        return false;
    assert(req->version == HTTP_VERSION_2);
    if (conn->proto->go_away(req))
        expect_return(conn);
    http_req_reset(req, HTTP_RESET_REFUSED_STREAM);
    return true;
}
