/*
 * Decides which request bodies may arrive, so that a client which sends too much waits.
 *
 * A body is admitted as a whole, and counts until its request closes. So admitted bodies can always
 * complete, however a client interleaves them. The others wait in the client: an HTTP/1.1 connection
 * is not read, and an HTTP/2 stream gets no more window. Connections are served round robin, and
 * a connection that has little admitted may use a reserve.
 *
 * What a client may send before it is asked to wait is the window of a new stream. That is tight on a
 * connection whose bodies wait. It is wide on a few connections with large bodies, which saves them a
 * round trip. If too much arrives all the same, the connections that hold a lot are not read while
 * complete requests can still make room, and are refused after that.
 */
#include "lib/http/http_internal.h"

#include <assert.h>
#include "lib/wire/wire.h"

enum {
    SMALL_BYTES = 64 * 1024,      /* the usual window, so such a body arrives in any case */
    SMALL_BYTES_MAX = 512 * 1024, /* of those, a connection gets so much without waiting */
    WIDE_BYTES = 2 * 1024 * 1024, /* also the guess for a body of unknown length */
    KEEP_WINDOW_MS = 1000,
    STALE_MS = 5000,
    PROGRESS_PARTS = 64, /* of its admitted bodies, a connection must deliver one in that time */
    /* Rust's h2 before 0.4.8 applies only the decreases to a stream that has sent its request, and
     * closes the connection when that window underflows. */
    LOWERED_BYTES_MAX = 1024 * 1024 * 1024,
};

/* ---- refusals ---- */

/* Light connections may exceed a limit by an eighth. */
static bool exceeds(uint64_t total, uint64_t max, bool is_light)
{
    return total > max + (is_light ? max / 8 : 0);
}

bool http_intake_refuses_request(const struct http_conn *conn)
{
    size_t max = conn->server->limits.requests_max;

    return exceeds(conn->server->counters.requests + 1, max, conn->req_count < max / 2048);
}

bool http_intake_is_heavy(const struct http_conn *conn)
{
    return conn->intake.buffered > conn->server->limits.buffered_bytes_max / 1024;
}

static bool is_nearly_full(const struct http_server *server)
{
    return server->counters.buffered_bytes > server->limits.buffered_bytes_max / 8 * 7;
}

bool http_intake_is_full(const struct http_server *server)
{
    return is_nearly_full(server) && server->intake.leaving != 0;
}

bool http_intake_refuses_data(const struct http_req *req, size_t len)
{
    const struct http_conn *conn = req->conn;
    size_t max = conn->server->limits.buffered_bytes_max;

    return exceeds(conn->server->counters.buffered_bytes + len, max,
                   req->intake == HTTP_INTAKE_ADMITTED || !http_intake_is_heavy(conn));
}

/* ---- windows ---- */

static void set_window(struct http_conn *conn, uint32_t bytes)
{
    conn->intake.window_ms = loop_now_ms(conn->server->loop);
    if (conn->intake.window_bytes == bytes || conn->proto->announce_window == NULL)
        return;
    if (bytes < conn->intake.window_bytes)
        conn->intake.lowered += conn->intake.window_bytes - bytes;
    conn->intake.window_bytes = bytes;
    conn->proto->announce_window(conn);
}

static bool is_tight(const struct http_conn *conn)
{
    return conn->intake.window_bytes == HTTP_FREE_BODY_BYTES;
}

static bool has_rested(const struct http_conn *conn)
{
    return loop_now_ms(conn->server->loop) >= conn->intake.window_ms + KEEP_WINDOW_MS;
}

/* The connection's own place among the wide ones, else a free one, else that of one at rest. */
static struct http_conn **wide_slot_for(const struct http_conn *conn)
{
    struct http_conn **wide = conn->server->intake.wide, **unused = NULL, **rested = NULL;

    for (size_t i = 0; i < HTTP_WIDE_CONNS; i++) {
        if (wide[i] == conn)
            return &wide[i];
        if (wide[i] == NULL)
            unused = &wide[i];
        else if (rested == NULL && has_rested(wide[i]))
            rested = &wide[i];
    }
    return unused != NULL ? unused : rested;
}

static void widen(struct http_conn *conn)
{
    struct http_conn **slot;

    if (conn->proto->announce_window == NULL || is_tight(conn) ||
        conn->intake.lowered >= LOWERED_BYTES_MAX)
        return;
    slot = wide_slot_for(conn);
    if (slot == NULL)
        return;
    if (*slot != NULL && *slot != conn && !is_tight(*slot))
        set_window(*slot, SMALL_BYTES);
    *slot = conn;
    set_window(conn, WIDE_BYTES);
}

/* ---- accounts ---- */

static void count(struct http_req *req, size_t sign)
{
    struct http_conn_intake *own = &req->conn->intake;
    size_t bytes = sign * req->charged;

    req->conn->server->intake.admitted += bytes;
    own->admitted += bytes;
    if (req->charged <= SMALL_BYTES)
        own->small += bytes;
    else
        req->conn->server->intake.large += bytes;
    if (req->intake == HTTP_INTAKE_ADMITTED)
        own->arriving += bytes;
    else if (req->makes_room)
        req->conn->server->intake.leaving += bytes;
}

/* The only function that changes a request's state and charge. */
static void move(struct http_req *req, enum http_intake state, size_t charged)
{
    struct http_conn *conn = req->conn;
    struct http_server *server = conn->server;

    if (req->intake == HTTP_INTAKE_WAITING)
        rr_remove(&conn->intake.waiting, &req->wait_link);
    else if (req->intake != HTTP_INTAKE_NONE)
        count(req, (size_t)-1);
    req->intake = state;
    req->charged = charged;
    req->intake_ms = loop_now_ms(server->loop);
    if (state == HTTP_INTAKE_WAITING)
        rr_push(&server->intake.waiting, &conn->intake.waiting, &req->wait_link);
    else if (state != HTTP_INTAKE_NONE)
        count(req, 1);
    if (!rr_is_empty(&server->intake.waiting) || !list_empty(&server->paused)) {
        server->intake.has_changed = true;
        loop_hook_arm(server->flush);
    }
}

/* ---- admission ---- */

static size_t admitted_max(const struct http_server *server, bool with_reserve)
{
    return server->limits.buffered_bytes_max / 8 * (with_reserve ? 3 : 2);
}

static bool is_crowded(const struct http_server *server)
{
    return server->counters.buffered_bytes >= server->limits.buffered_bytes_max / 4 * 3;
}

static bool has_room(const struct http_server *server, bool with_reserve)
{
    return server->intake.admitted < admitted_max(server, with_reserve) && !is_crowded(server);
}

/* Room may never come: bodies that wait cannot leave it, and small ones can keep it full. */
static bool needs_no_room(const struct http_conn *conn, size_t bytes)
{
    return bytes <= SMALL_BYTES ? conn->intake.small < SMALL_BYTES_MAX
                                : conn->server->intake.large == 0;
}

/* Larger bodies stop earlier, so that a flood on many connections leaves some to smaller ones. */
static bool may_use_reserve(const struct http_conn *conn, size_t bytes)
{
    size_t max = admitted_max(conn->server, true),
           reserve = max - admitted_max(conn->server, false);

    return conn->intake.admitted <= SMALL_BYTES_MAX &&
           conn->server->intake.admitted + MIN(8 * bytes, reserve / 2) < max;
}

/* More than the connection's window at once would only make each body slower. */
static bool may_admit(const struct http_conn *conn, size_t bytes)
{
    return conn->intake.arriving < HTTP_CONN_WINDOW_BYTES &&
           has_room(conn->server, may_use_reserve(conn, bytes));
}

static void admit(struct http_req *req, size_t bytes)
{
    move(req, HTTP_INTAKE_ADMITTED, bytes);
    if (req->has_length && !req->secret && !req->discard && bytes > req->body.len)
        buf_reserve(&req->body, bytes - req->body.len);
    req->conn->proto->admitted(req);
}

static size_t expected_bytes(struct http_req *req, uint64_t left)
{
    enum { PREFIX_BYTES = 5 };
    uint64_t bytes = req->body.len;

    req->has_length = left != UINT64_MAX || (req->is_prefixed && bytes >= PREFIX_BYTES);
    if (left != UINT64_MAX)
        bytes += MIN(left, (uint64_t)req->body_bytes_max);
    else if (req->has_length)
        bytes = MAX(bytes, PREFIX_BYTES + (uint64_t)wire_load_be32(req->body.data + 1));
    else if (bytes > HTTP_FREE_BODY_BYTES)
        bytes += WIDE_BYTES;
    return (size_t)MIN(bytes, (uint64_t)req->body_bytes_max);
}

void http_intake_ask(struct http_req *req, uint64_t left)
{
    struct http_conn *conn = req->conn;
    size_t bytes;

    if (req->intake != HTTP_INTAKE_NONE || req->mode != HTTP_BODY_BUFFER || req->discard ||
        req->ended)
        return;
    bytes = expected_bytes(req, left);
    if (bytes <= HTTP_FREE_BODY_BYTES)
        return;
    if (needs_no_room(conn, bytes) ||
        (rr_queue_is_empty(&conn->intake.waiting) && may_admit(conn, bytes))) {
        admit(req, bytes);
        if (bytes > SMALL_BYTES)
            widen(conn);
        return;
    }
    if (!has_room(conn->server, false))
        http_conn_report(conn, HTTP_LIMIT_BODY_WAIT, admitted_max(conn->server, false));
    move(req, HTTP_INTAKE_WAITING, bytes);
    set_window(conn, HTTP_FREE_BODY_BYTES);
}

/* Bodies that fit into their first window have not asked, but make the following ones do so. */
void http_intake_complete(struct http_req *req)
{
    struct http_conn *conn = req->conn;

    if (req->intake == HTTP_INTAKE_NONE && req->body.len <= HTTP_FREE_BODY_BYTES)
        return;
    if (req->intake == HTTP_INTAKE_NONE && conn->intake.small >= SMALL_BYTES_MAX &&
        !has_room(conn->server, false))
        set_window(conn, HTTP_FREE_BODY_BYTES);
    /* Light connections are read throughout a pause, which would not end if it waited for them. */
    req->makes_room = http_intake_is_heavy(conn) || !is_nearly_full(conn->server);
    move(req, HTTP_INTAKE_COMPLETE, req->body.len);
}

void http_intake_release(struct http_req *req)
{
    if (req->intake != HTTP_INTAKE_NONE || is_crowded(req->conn->server))
        move(req, HTTP_INTAKE_NONE, 0);
}

static struct http_req *first_waiting(const struct http_conn *conn)
{
    return LIST_ENTRY(rr_queue_first(&conn->intake.waiting), struct http_req, wait_link);
}

void http_intake_refuse_waiting(struct http_conn *conn)
{
    while (!rr_queue_is_empty(&conn->intake.waiting))
        http_req_refuse_body(first_waiting(conn));
}

void http_intake_admit_waiting(struct http_server *server)
{
    struct round_robin *waiting = &server->intake.waiting, skipped;

    if (!server->intake.has_changed)
        return;
    rr_init(&skipped);
    while (!rr_is_empty(waiting)) {
        struct http_conn *conn = CONTAINER_OF(rr_first(waiting), struct http_conn, intake.waiting);
        struct http_req *req = first_waiting(conn);
        bool fits = needs_no_room(conn, req->charged) || may_admit(conn, req->charged);

        rr_requeue(fits ? waiting : &skipped, &conn->intake.waiting);
        if (fits)
            admit(req, req->charged);
    }
    rr_prepend(waiting, &skipped);
    server->intake.has_changed = false;
}

/* ---- time ---- */

/* Others must not wait for a client that hardly sends, nor for a request that stays open. */
static void check_body(struct http_req *req, uint64_t now_ms)
{
    struct http_conn *conn = req->conn;
    uint64_t ms_max = conn->server->limits.body_ms_max;
    uint64_t since_ms = req->intake != HTTP_INTAKE_NONE ? req->intake_ms : req->start_ms;

    if (req->intake == HTTP_INTAKE_COMPLETE && now_ms >= since_ms + STALE_MS)
        http_intake_release(req);
    since_ms = MAX(since_ms, conn->intake.paused_ms);
    if (req->body_complete || req->intake == HTTP_INTAKE_WAITING)
        return;
    if (req->intake == HTTP_INTAKE_ADMITTED && !req->answered && !has_room(conn->server, false) &&
        now_ms >= MAX(since_ms, conn->intake.progress_ms) + STALE_MS) {
        conn->server->counters.timeouts++;
        http_conn_report(conn, HTTP_LIMIT_BODY_TIME, STALE_MS);
        http_req_refuse_body(req);
        http_intake_refuse_waiting(conn); /* or they would take the room next */
    } else if (ms_max == 0 || now_ms < since_ms + ms_max) {
        return;
    } else if (req->seen && req->mode == HTTP_BODY_BUFFER && !req->discard) {
        conn->server->counters.timeouts++;
        http_conn_report(conn, HTTP_LIMIT_BODY_TIME, ms_max);
        http_req_reset(req, HTTP_RESET_CANCEL);
    } else if (req->has_sent_all) {
        http_req_reset(req, HTTP_RESET_NO_ERROR); /* the body to be skipped does not come */
    }
}

void http_intake_tick(struct http_conn *conn, uint64_t now_ms)
{
    if (conn->intake.is_paused) { /* Its silence is ours. */
        conn->intake.paused_ms = conn->read_ms = now_ms;
        if (conn->awaits_headers && conn->deadline_ms != 0)
            conn->deadline_ms = now_ms + conn->server->limits.header_ms_max;
    }
    if (conn->intake.received >= conn->intake.arriving / PROGRESS_PARTS) {
        conn->intake.received = 0;
        conn->intake.progress_ms = now_ms;
    }
    LIST_FOREACH(it, &conn->reqs)
        check_body(LIST_ENTRY(it, struct http_req, link), now_ms);
    if (!rr_queue_is_empty(&conn->intake.waiting))
        conn->intake.window_ms = now_ms;
    else if (is_tight(conn) && has_rested(conn))
        set_window(conn, SMALL_BYTES);
}

void http_intake_conn_init(struct http_conn *conn)
{
    rr_queue_init(&conn->intake.waiting);
    conn->intake.window_bytes = SMALL_BYTES;
}

void http_intake_conn_fini(struct http_conn *conn)
{
    struct http_conn **wide = conn->server->intake.wide;

    assert(conn->intake.admitted == 0);
    assert(conn->intake.buffered == 0);
    assert(!rr_queue_has_place(&conn->intake.waiting));
    for (size_t i = 0; i < HTTP_WIDE_CONNS; i++)
        if (wide[i] == conn)
            wide[i] = NULL;
}
