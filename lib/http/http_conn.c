/*
 * One connection of the server, whatever it speaks: reads into the server's shared buffer, decides
 * by the first bytes which protocol it is, hands input up, and in the flush hook collects output
 * and writes it with one call.
 *
 *   detecting -> HTTP/1.1 or HTTP/2 -> [finish: last output] -> [lingering: peer still sends] ->
 * gone
 *
 * Back-pressure: a connection whose kernel buffer is full makes no further output (answers stay in
 * their requests), and beyond a limit of what it already made or holds it is not read either.
 */
#include "lib/http/http_internal.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/tls/tls.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

static_assert((int)HTTP_READ_BYTES >= (int)TLS_READ_BYTES_MIN, "room for a read of TLS");

enum { TLS_HANDSHAKE = 0x16 }; /* how a TLS client begins (RFC 8446 section 5.1) */

/* TCP keepalive as in etcd: the time of silence before the first probe, and between probes. */
enum { PROBE_S = 30 };

static void conn_on_io(void *user, unsigned int events);

void http_format_peer(char *to, size_t size, const struct sockaddr *addr)
{
    char host[INET6_ADDRSTRLEN] = "";

    switch (addr->sa_family) {
    case AF_INET: {
        const struct sockaddr_in *in = (const struct sockaddr_in *)(const void *)addr;

        inet_ntop(AF_INET, &in->sin_addr, host, sizeof(host));
        snprintf(to, size, "%s:%u", host, ntohs(in->sin_port));
        break;
    }
    case AF_INET6: {
        const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)(const void *)addr;

        if (IN6_IS_ADDR_V4MAPPED(&in->sin6_addr)) { /* an IPv4 client of [::] */
            inet_ntop(AF_INET, &in->sin6_addr.s6_addr[12], host, sizeof(host));
            snprintf(to, size, "%s:%u", host, ntohs(in->sin6_port));
            break;
        }
        inet_ntop(AF_INET6, &in->sin6_addr, host, sizeof(host));
        snprintf(to, size, "[%s]:%u", host, ntohs(in->sin6_port));
        break;
    }
    default:
        snprintf(to, size, "unix");
    }
}

static bool is_local(const char *peer)
{
    return strncmp(peer, "127.", 4) == 0 || strncmp(peer, "[::1]", 5) == 0 ||
           strcmp(peer, "unix") == 0;
}

int http_conn_new(struct http_server *server, int listener_fd, int fd, const struct sockaddr *addr,
                  struct http_scheme scheme, struct http_scheme optional)
{
    struct http_conn *conn = xcalloc(1, sizeof(*conn));

    conn->io = loop_io_new(server->loop, "http connection", fd, conn_on_io, conn);
    if (conn->io == NULL) {
        free(conn);
        return -ENOMEM;
    }
    conn->server = server;
    conn->listener_fd = listener_fd;
    conn->tag = scheme.tag;
    conn->optional = optional;
    conn->opened_ms = conn->read_ms = loop_now_ms(server->loop);
    if (server->limits.header_ms_max != 0)
        conn->deadline_ms = conn->read_ms + server->limits.header_ms_max;
    if (scheme.tls != NULL)
        transport_init_tls(&conn->transport, fd, scheme.tls, NULL, NULL);
    else
        transport_init_plain(&conn->transport, fd);
    conn->established = conn->transport.ops->handshake == NULL;
    if (addr->sa_family == AF_INET || addr->sa_family == AF_INET6)
        (void)tcp_set_client_options(fd, PROBE_S);
    http_format_peer(conn->peer, sizeof(conn->peer), addr);
    conn->is_local = is_local(conn->peer);
    list_init(&conn->reqs);
    list_init(&conn->dirty_link);
    list_init(&conn->unread_link);
    http_intake_conn_init(conn);
    list_push_back(&server->conns, &conn->link);
    server->counters.connections++;
    server->counters.connections_total++;
    http_server_tick_start(server);
    http_conn_settle(conn);
    return 0;
}

void http_conn_report(const struct http_conn *conn, enum http_limit limit, uint64_t value)
{
    http_server_report(conn->server, limit, value, conn->peer);
}

void http_conn_dirty(struct http_conn *conn)
{
    http_conn_count_unread(conn);
    if (!list_empty(&conn->dirty_link))
        return;
    list_push_back(&conn->server->dirty, &conn->dirty_link);
    loop_hook_arm(conn->server->flush);
}

void http_conn_doom(struct http_conn *conn)
{
    conn->doomed = true;
    http_conn_dirty(conn);
}

void http_conn_finish(struct http_conn *conn)
{
    conn->finish = true;
    http_conn_dirty(conn);
}

void http_conn_destroy(struct http_conn *conn)
{
    struct http_server *server = conn->server;

    conn->doomed = true;
    while (!list_empty(&conn->reqs))
        http_req_close(LIST_ENTRY(conn->reqs.next, struct http_req, link));
    if (conn->proto != NULL)
        conn->proto->fini(conn);
    assert(list_empty(&conn->reqs));
    http_chunk_queue_free(&conn->spent, &server->blocks);
    loop_io_free(conn->io);
    conn->transport.ops->close(&conn->transport);
    buf_fini(&conn->in);
    http_out_fini(&conn->out);
    http_intake_conn_fini(conn);
    list_remove(&conn->unread_link);
    list_remove(&conn->dirty_link);
    list_remove(&conn->link);
    server->counters.unread_bytes -= conn->unread;
    free(conn);
    server->counters.connections--;
    http_server_conn_gone(server);
}

/* Made, but not taken by the kernel. */
static size_t conn_unsent(const struct http_conn *conn)
{
    return http_out_pending(&conn->out) + transport_pending(&conn->transport);
}

/* HTTP/1.1 has one request at a time. */
static bool output_is_held(const struct http_conn *conn)
{
    return conn->awaits_refusal || (conn->req_count != 0 && conn->proto->resume == NULL &&
                                    LIST_ENTRY(conn->reqs.next, struct http_req, link)->is_held);
}

/* The peer does not read and we hold enough for it: then we do not read either. */
static bool output_stuck(const struct http_conn *conn)
{
    return conn_unsent(conn) != 0 && conn->proto != NULL && conn->proto->is_backlogged(conn);
}

static bool body_waits(const struct http_conn *conn)
{
    return !rr_queue_is_empty(&conn->intake.waiting) && conn->proto->announce_window == NULL;
}

bool http_conn_wants_input(const struct http_conn *conn)
{
    return !conn->read_closed && !conn->doomed &&
           (conn->lingering || (!conn->read_paused && !body_waits(conn) && !output_stuck(conn)));
}

void http_conn_settle(struct http_conn *conn)
{
    unsigned int events = 0;

    if (conn->doomed) {
        http_conn_destroy(conn);
        return;
    }
    http_conn_count_unread(conn);
    if (!conn->is_muted && http_conn_wants_input(conn))
        events |= LOOP_READ;
    /* A client that has closed its side may still read. */
    if (conn_unsent(conn) != 0 && !output_is_held(conn))
        events |= conn->read_closed || conn->is_muted ? LOOP_WRITE | LOOP_ERROR : LOOP_WRITE;
    if (events == conn->io_events)
        return;
    conn->io_events = events;
    loop_io_set(conn->io, events);
}

/* A connection that ends before it began, for the log. */
static void conn_tell_rejected(struct http_conn *conn, const char *why)
{
    struct http_server *server = conn->server;

    if (server->handler->on_rejected != NULL)
        server->handler->on_rejected(server->user, conn->peer, why);
}

static int conn_choose(struct http_conn *conn, const struct http_proto *proto)
{
    int r;

    conn->proto = proto;
    r = proto->start(conn);
    if (r == 0 && conn->draining && proto->drain != NULL)
        proto->drain(conn);
    return r;
}

/* First bytes. Consumes nothing until it is clear. What was agreed on in the handshake must then
 * also be spoken; it is not chosen there already, so that a client which says nothing is
 * noticed. */
static int conn_detect(struct http_conn *conn, const uint8_t *data, size_t len)
{
    const char *alpn = conn->transport.ops->alpn(&conn->transport);
    size_t have, n;
    int r;

    if (conn->in.len == 0 && data[0] == TLS_HANDSHAKE && conn->transport.ops->handshake == NULL)
        conn_tell_rejected(conn, "it speaks TLS to a port without TLS");
    buf_append(&conn->in, data, len);
    have = conn->in.len;
    n = MIN(have, HTTP_PREFACE_LEN);
    if (alpn != NULL && strcmp(alpn, "h2") != 0)
        n = 0;
    if (n == 0 || memcmp(conn->in.data, HTTP_PREFACE, n) != 0) {
        if (n != 0 && alpn != NULL)
            return -EPROTO;
        r = conn_choose(conn, &h1_proto);
    } else if (n == HTTP_PREFACE_LEN) {
        r = conn_choose(conn, &h2_proto);
    } else {
        return 0;
    }
    if (r == 0) {
        struct buf first = conn->in;

        conn->in = BUF_INIT;
        r = conn->proto->input(conn, first.data, first.len);
        if (conn->server->read_secret)
            buf_wipe(&first);
        buf_fini(&first);
    }
    return r;
}

/* Many HTTP/1.1 clients read only after they have sent the whole body, and give up if a write fails.
 * A refused body, of whatever size, therefore has as much time as an accepted one. */
static void conn_prolong_linger(struct http_conn *conn)
{
    uint64_t body_ms_max = conn->server->limits.body_ms_max;

    if (conn->proto == &h1_proto && !conn->draining &&
        (body_ms_max == 0 || conn->read_ms < conn->linger_ms + body_ms_max))
        conn->deadline_ms = conn->read_ms + HTTP_LINGER_MS;
}

static int conn_input(struct http_conn *conn, const uint8_t *data, size_t len)
{
    if (conn->lingering) {
        conn_prolong_linger(conn);
        return 0;
    }
    if (conn->finish)
        return 0; /* what comes after the last answer is of no interest */
    if (conn->proto == NULL)
        return conn_detect(conn, data, len);
    return conn->proto->input(conn, data, len);
}

/* The peer closed its side, or the connection broke. */
static void conn_eof(struct http_conn *conn)
{
    conn->read_closed = true;
    if (conn->proto == NULL || conn->lingering)
        http_conn_doom(conn);
    else
        conn->proto->eof(conn);
}

static void conn_rejected(struct http_conn *conn, const char *why)
{
    conn->server->counters.handshake_errors++;
    conn_tell_rejected(conn, why);
}

bool http_conn_handshake(struct http_conn *conn)
{
    int r = conn->transport.ops->handshake(&conn->transport);

    if (r == -EAGAIN)
        return false;
    if (r < 0) {
        const char *why = conn->transport.ops->error(&conn->transport);

        conn_rejected(conn, *why != '\0' ? why : strerror(-r));
        http_conn_doom(conn);
        return false;
    }
    conn->established = true;
    conn->server->counters.handshakes++;
    return true;
}

bool http_conn_choose_scheme(struct http_conn *conn)
{
    uint8_t first = 0;

    if (recv(conn->transport.fd, &first, 1, MSG_PEEK) < 0 && (errno == EAGAIN || errno == EINTR))
        return false;
    if (first == TLS_HANDSHAKE) {
        transport_init_tls(&conn->transport, conn->transport.fd, conn->optional.tls, NULL, NULL);
        conn->tag = conn->optional.tag;
        conn->established = false;
    }
    conn->optional.tls = NULL;
    return true;
}

size_t http_conn_read(struct http_conn *conn)
{
    struct http_server *server = conn->server;
    ssize_t n;

    n = conn->transport.ops->read(&conn->transport, server->read_buf, HTTP_READ_BYTES);
    if (n == 0)
        conn_eof(conn);
    else if (n < 0 && n != -EAGAIN)
        http_conn_doom(conn);
    if (n <= 0)
        return 0;
    server->counters.bytes_in += (uint64_t)n;
    conn->read_ms = loop_now_ms(server->loop);
    server->read_secret = false;
    if (conn_input(conn, server->read_buf, (size_t)n) < 0) {
        server->counters.protocol_errors++;
        http_conn_finish(conn);
    }
    if (server->read_secret)
        explicit_bzero(server->read_buf, (size_t)n);
    return (size_t)n;
}

static void conn_on_io(void *user, unsigned int events)
{
    struct http_conn *conn = user;

    if ((events & LOOP_WRITE) != 0)
        http_conn_dirty(conn);
    if ((events & LOOP_READ) != 0 ||
        ((events & LOOP_HANGUP) != 0 && (conn->io_events & LOOP_READ) != 0))
        http_turns_read(conn);
    else if ((events & LOOP_HANGUP) != 0)
        http_conn_doom(conn); /* not reading: nobody is left to write to */
    http_conn_settle(conn);
}

/* All output has left and no more may come. */
static void conn_finished(struct http_conn *conn)
{
    if (conn->read_closed) {
        conn->doomed = true;
        return;
    }
    /* Closing with unread input makes the kernel send a reset that can overtake the answer. */
    conn->lingering = true;
    conn->transport.ops->shutdown(&conn->transport);
    conn->linger_ms = loop_now_ms(conn->server->loop);
    conn->deadline_ms = conn->linger_ms + HTTP_LINGER_MS;
}

static int conn_write(struct http_conn *conn, struct http_scratch *s)
{
    int r = http_out_write(&conn->out, &conn->transport, s, &conn->server->counters.bytes_out);

    http_chunk_queue_free(&conn->spent, &conn->server->blocks);
    return r;
}

static int conn_produce(struct http_conn *conn)
{
    struct http_scratch *s = &conn->server->scratch;
    size_t made = 0;
    bool more = true;
    int r = 0;

    if (transport_pending(&conn->transport) != 0) {
        r = conn->transport.ops->flush(&conn->transport);
        if (r < 0 || transport_pending(&conn->transport) != 0)
            return r; /* LOOP_WRITE brings us back */
    }
    while (more && r == 0) {
        /* first get rid of what the kernel did not take before */
        more = http_out_pending(&conn->out) >= HTTP_READ_BYTES;
        if (!more && conn->proto != NULL && conn->proto->produce != NULL)
            r = conn->proto->produce(conn, s, &more);
        made += s->len;
        if (r == 0)
            r = conn_write(conn, s);
        else
            conn_write(conn, s);
        if (conn_unsent(conn) != 0)
            break; /* LOOP_WRITE brings us back */
        if (more && made >= HTTP_WRITE_TURN_BYTES) {
            http_conn_dirty(conn);
            break;
        }
    }
    http_scratch_clear(s);
    return r;
}

/* conn_produce, which also notes whether the peer reads. */
static int conn_send(struct http_conn *conn)
{
    uint64_t written = conn->server->counters.bytes_out;
    size_t pending = transport_pending(&conn->transport);
    int r = conn_produce(conn);

    written = conn->server->counters.bytes_out - written;
    if (!conn->socket_full || written != 0 || transport_pending(&conn->transport) != pending) {
        conn->write_ms = loop_now_ms(conn->server->loop);
        if (conn->socket_full || conn_unsent(conn) != 0 || written >= HTTP_READ_BYTES)
            conn->reading_until_ms = conn->write_ms + HTTP_READING_MS;
    }
    conn->socket_full = conn_unsent(conn) != 0;
    return r;
}

bool http_conn_can_send_now(const struct http_conn *conn)
{
    return !conn->doomed && !conn->finish && conn->held_until_ms == 0 && conn_unsent(conn) == 0 &&
           conn->server->scratch.len == 0;
}

void http_conn_send_now(struct http_conn *conn)
{
    if (conn->server->handler->on_flush != NULL)
        conn->server->handler->on_flush(conn->server->user);
    if (conn_send(conn) < 0)
        http_conn_doom(conn);
}

void http_conn_flush(struct http_conn *conn)
{
    int r = 0;

    if (!conn->doomed && !conn->lingering && !output_is_held(conn) &&
        (conn->held_until_ms == 0 || conn->finish)) {
        r = conn_send(conn);
        if (r == 0 && conn->proto != NULL && !conn->doomed && !conn->finish)
            r = conn->proto->flushed(conn);
        if (r < 0)
            conn->doomed = true;
        else if (conn->finish && !conn->lingering && conn_unsent(conn) == 0 &&
                 list_empty(&conn->dirty_link))
            conn_finished(conn);
    }
    http_conn_settle(conn);
}

void http_conn_tick(struct http_conn *conn, uint64_t now_ms)
{
    bool waits_for_server = !conn->established && !list_empty(&conn->unread_link);

    if (conn->deadline_ms != 0 && now_ms >= conn->deadline_ms && !waits_for_server &&
        (now_ms >= conn->reading_until_ms || conn->lingering)) {
        if (!conn->lingering)
            conn->server->counters.timeouts++;
        if (!conn->established)
            conn_rejected(conn, "TLS handshake timeout");
        if (!conn->lingering && (conn->proto == NULL || conn->awaits_headers))
            http_conn_report(conn, HTTP_LIMIT_HEADER_TIME, conn->server->limits.header_ms_max);
        conn->doomed = true;
    } else if (conn->proto == NULL && conn->draining && now_ms >= conn->server->drain_idle_ms) {
        conn->doomed = true;
    } else if (conn->proto != NULL && !conn->lingering) {
        http_intake_tick(conn, now_ms);
        conn->proto->tick(conn, now_ms);
    }
    /* A full socket is reported writable only when a third of it is free again, which takes a slow
     * reader long. A write finds out sooner that it reads. */
    if (conn->socket_full)
        http_conn_dirty(conn);
    if (conn->doomed)
        http_conn_destroy(conn);
    else if (conn->transport.ops->rest != NULL && now_ms - conn->read_ms >= HTTP_REST_MS)
        conn->transport.ops->rest(&conn->transport);
}

void http_conn_drain(struct http_conn *conn)
{
    if (conn->draining)
        return;
    conn->draining = true;
    http_steer_release(conn);
    http_intake_refuse_waiting(conn); /* Their clients can go elsewhere at once. */
    if (conn->proto != NULL && conn->proto->drain != NULL && !conn->lingering)
        conn->proto->drain(conn);
}
