/*
 * Shares a turn of the loop among connections. Those that bring or take little are served at once.
 * The busy ones share a fixed time for reading and one for writing, and go on in the next turn in the
 * same order. So a turn stays short, whatever their number and their backlog.
 *
 * A step of a TLS handshake costs as much as dozens of requests, so handshakes share a third such time.
 * After a restart, thousands wait for it, and their sockets are not watched meanwhile. Those that have
 * begun come first, so that no work is spent on a client that then waits until it gives up.
 */
#include "lib/http/http_internal.h"

#include <poll.h>

enum {
    SLICE_NS = 2000000,
    LIGHT_READ_BYTES = 1024,
    LIGHT_WRITE_BYTES = 64 * 1024,
    FULL_READ_BYTES = HTTP_READ_BYTES / 2, /* TLS does not fill the buffer */
    LONG_WAIT_MS = 1000,
};

static bool has_time_to_read(struct http_server *server)
{
    return time_slice_used(&server->reads, loop_turn_count(server->loop)) < SLICE_NS;
}

static void queue(struct http_conn *conn)
{
    list_push_back(&conn->server->unread, &conn->unread_link);
    loop_hook_arm(conn->server->read_on);
}

static void queue_handshake(struct http_conn *conn)
{
    struct http_server *server = conn->server;

    conn->queued_ms = loop_now_ms(server->loop);
    list_push_back(conn->has_begun_handshake ? &server->handshakes.begun
                                             : &server->handshakes.fresh,
                   &conn->unread_link);
    loop_hook_arm(server->handshakes.hook);
}

static void read_once(struct http_conn *conn)
{
    uint64_t start_ns = conn->is_busy ? loop_clock_ns() : 0;
    size_t n;

    conn->intake.is_paused = http_intake_is_heavy(conn) && http_intake_is_full(conn->server);
    if (conn->intake.is_paused) {
        list_push_back(&conn->server->paused, &conn->unread_link);
        return;
    }
    n = http_conn_read(conn);
    if (start_ns != 0)
        time_slice_charge(&conn->server->reads, loop_turn_count(conn->server->loop),
                          loop_clock_ns() - start_ns);
    conn->is_busy = n > LIGHT_READ_BYTES;
    if (n >= FULL_READ_BYTES)
        queue(conn);
}

void http_turns_read(struct http_conn *conn)
{
    struct http_server *server = conn->server;

    if (conn->optional.tls != NULL && !http_conn_choose_scheme(conn))
        return;
    if (!list_empty(&conn->unread_link))
        conn->is_muted = true; /* or the loop would report it in each turn */
    else if (!conn->established)
        queue_handshake(conn);
    else if (conn->is_busy && (!list_empty(&server->unread) || !has_time_to_read(server)))
        queue(conn);
    else
        read_once(conn);
}

void http_turns_read_on(void *user)
{
    struct http_server *server = user;

    while (!list_empty(&server->unread) && has_time_to_read(server)) {
        struct http_conn *conn =
            LIST_ENTRY(list_pop_front(&server->unread), struct http_conn, unread_link);

        conn->intake.is_paused = false;
        if (http_conn_wants_input(conn))
            read_once(conn);
        if (list_empty(&conn->unread_link))
            conn->is_muted = false;
        http_conn_settle(conn);
    }
    if (!list_empty(&server->unread)) {
        server->counters.deferred++;
        loop_hook_arm(server->read_on);
    }
}

/* The hello of a client that has given up is still readable, and would cost a signature. */
static bool has_left(const struct http_conn *conn)
{
    struct pollfd p = {.fd = conn->transport.fd, .events = POLLRDHUP};

    return !conn->has_begun_handshake && poll(&p, 1, 0) == 1;
}

static void step_handshake(struct http_conn *conn)
{
    uint64_t waited_ms = loop_now_ms(conn->server->loop) - conn->queued_ms;

    if (conn->deadline_ms != 0) /* The server's delay does not count against the client. */
        conn->deadline_ms += waited_ms;
    conn->is_muted = false;
    if (waited_ms >= LONG_WAIT_MS && has_left(conn))
        http_conn_doom(conn);
    else if (http_conn_handshake(conn))
        http_turns_read(conn);
    conn->has_begun_handshake = true;
    http_conn_settle(conn);
}

static struct list *next_handshakes(struct http_server *server)
{
    if (!list_empty(&server->handshakes.begun))
        return &server->handshakes.begun;
    return list_empty(&server->handshakes.fresh) ? NULL : &server->handshakes.fresh;
}

void http_turns_handshake(void *user)
{
    struct http_server *server = user;
    uint64_t end_ns = loop_clock_ns() + SLICE_NS;

    for (struct list *next; (next = next_handshakes(server)) != NULL;) {
        step_handshake(LIST_ENTRY(list_pop_front(next), struct http_conn, unread_link));
        if (loop_clock_ns() >= end_ns)
            break;
    }
    if (next_handshakes(server) != NULL) {
        server->counters.deferred++;
        loop_hook_arm(server->handshakes.hook);
    }
}

/* What becomes dirty meanwhile is for the next turn. */
static void write_dirty(struct http_server *server)
{
    struct list now, later;
    uint64_t spent_ns = 0;

    list_init(&now);
    list_init(&later);
    list_move_all(&now, &server->dirty);
    while (!list_empty(&now)) {
        struct http_conn *conn = LIST_ENTRY(list_pop_front(&now), struct http_conn, dirty_link);

        if (conn->queued + http_out_pending(&conn->out) <= LIGHT_WRITE_BYTES) {
            http_conn_flush(conn);
        } else if (spent_ns < SLICE_NS) {
            uint64_t start_ns = loop_clock_ns();

            http_conn_flush(conn);
            spent_ns += loop_clock_ns() - start_ns;
        } else {
            server->counters.deferred++;
            list_push_back(&later, &conn->dirty_link);
            loop_hook_arm(server->flush);
        }
    }
    list_move_all(&later, &server->dirty);
    list_move_all(&server->dirty, &later);
}

static void use_room(struct http_server *server)
{
    http_intake_admit_waiting(server);
    if (list_empty(&server->paused) || http_intake_is_full(server))
        return;
    list_move_all(&server->unread, &server->paused);
    loop_hook_arm(server->read_on);
}

void http_turns_flush(void *user)
{
    struct http_server *server = user;

    use_room(server);
    if (list_empty(&server->dirty))
        return;
    if (server->handler->on_flush != NULL)
        server->handler->on_flush(server->user);
    write_dirty(server);
    use_room(server); /* before new requests take what has been freed */
}
