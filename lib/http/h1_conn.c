/*
 * HTTP/1.1 for one server connection (h1_message.h reads). One exchange at a time: when a request is
 * complete, further input (pipelined requests) waits in conn->in until its answer is made; reading
 * goes on meanwhile, up to a limit, because it is how a client that went away is noticed.
 *
 *   idle -> reading headers -> reading body -> waiting for the answer -> idle
 *
 * Answers are written straight into the connection's output buffer. When an answer is complete
 * before the request is, the rest of a short body is read and dropped, else the connection closes.
 */
#include "lib/http/h1_message.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include "lib/util/text/digits.h"
#include "lib/util/xmalloc.h"

enum {
    H1_BEHIND_BYTES_MAX = 64 * 1024, /* input held while an answer is awaited */
    H1_SKIP_BYTES_MAX = 256 * 1024,  /* of an unwanted body, rather than closing */
    /* A client that closed its side may still wait for an answer, or be gone and hold a place in a
     * queue for a lock: nothing tells which. (Go's server takes it for gone at once.) */
    H1_HALF_CLOSED_MS = 1000,
    H1_EXCHANGES_PER_TURN = 32,
};

struct h1 {
    struct http_conn *conn;
    struct h1_reader reader;
    struct http_req *cur;
    bool after_cr;   /* in an empty line before a request */
    bool keep_alive; /* of the current exchange */
    bool skip_rest;  /* what remains of the body is short enough to read */
    bool is_sized;   /* the body has a Content-Length */
    bool upgraded;   /* the connection speaks something else now, until it ends */
};

/* Input */

/* "http://host/path" (RFC 9112 section 3.2.2) or "/path". */
static void set_target(struct http_req *req, struct bytes url)
{
    const uint8_t *mark, *slash;
    size_t rest;

    req->path = url;
    if (url.data[0] == '/' || url.data[0] == '*')
        return;
    mark = memmem(url.data, url.len, "://", 3);
    if (mark == NULL)
        return;
    mark += 3;
    rest = (size_t)(url.data + url.len - mark);
    slash = rest != 0 ? memchr(mark, '/', rest) : NULL;
    if (slash == NULL) {
        req->authority = bytes_of(mark, rest);
        req->path = BYTES_LIT("/");
    } else {
        req->authority = bytes_of(mark, (size_t)(slash - mark));
        req->path = bytes_of(slash, (size_t)(url.data + url.len - slash));
    }
}

static struct http_header *add_field(void *req)
{
    return http_req_add_field(req);
}

static void message_over(struct h1 *h1)
{
    h1->conn->deadline_ms = 0;
    http_req_on_end(h1->cur);
    if (h1->cur->ended)
        http_conn_dirty(h1->conn); /* the exchange is over */
}

static enum h1_fault take_head(struct h1 *h1)
{
    struct http_conn *conn = h1->conn;
    struct http_req *req = h1->cur;
    struct h1_head head;
    enum h1_fault fault = h1_parse_request(&req->text, add_field, req, &head);

    conn->deadline_ms = 0;
    conn->awaits_headers = false;
    if (fault != H1_FINE)
        return fault;
    req->method = head.method;
    req->version = head.minor == 0 ? HTTP_VERSION_1_0 : HTTP_VERSION_1_1;
    set_target(req, head.target);
    h1->keep_alive = head.keep_alive && !conn->draining;
    h1->is_sized = head.framing == H1_SIZED;
    h1->skip_rest = head.framing != H1_CHUNKED && head.length <= H1_SKIP_BYTES_MAX;
    req->start_ms = conn->read_ms;
    req->drain_due = http_out_pending(&conn->out) != 0; /* http_req_queued includes these bytes */
    h1_begin_body(&h1->reader, head.framing, head.length);
    http_req_on_headers(req, head.framing != H1_NO_BODY,
                        head.framing == H1_SIZED ? head.length : UINT64_MAX);
    if (h1->reader.state == H1_COMPLETE && !h1->upgraded)
        message_over(h1);
    return H1_FINE;
}

static enum h1_fault read_head(struct h1 *h1, const uint8_t *data, size_t len, size_t *used)
{
    struct http_req *req = h1->cur;
    size_t max = h1->conn->server->limits.header_bytes_max;
    enum h1_fault fault = h1_collect_head(&h1->reader, &req->text, data, len, max, used);

    if (fault == H1_FINE && h1->reader.state == H1_HEAD_COMPLETE)
        fault = take_head(h1);
    return fault;
}

static enum h1_fault read_body(struct h1 *h1, const uint8_t *data, size_t len, size_t *used)
{
    struct bytes piece;
    enum h1_fault fault = h1_read_body(&h1->reader, data, len, used, &piece);

    if (piece.len != 0)
        http_req_on_data(h1->cur, piece.data, piece.len);
    if (fault == H1_FINE && h1->reader.state == H1_COMPLETE)
        message_over(h1);
    else if (fault == H1_FINE)
        http_intake_ask(h1->cur, h1->is_sized ? h1->reader.left : UINT64_MAX);
    return fault;
}

/* Empty lines before a request are skipped (RFC 9112 section 2.2). */
static enum h1_fault begin_request(struct h1 *h1, const uint8_t *data, size_t len, size_t *used)
{
    struct http_conn *conn = h1->conn;
    uint64_t header_ms_max = conn->server->limits.header_ms_max;

    if (header_ms_max != 0)
        conn->deadline_ms = conn->read_ms + header_ms_max;
    conn->awaits_headers = true;
    *used = 0;
    for (; *used < len && (h1->after_cr || data[*used] == '\r' || data[*used] == '\n'); ++*used) {
        if (h1->after_cr && data[*used] != '\n')
            return H1_LINE_END;
        h1->after_cr = data[*used] == '\r';
    }
    if (*used < len) {
        h1->cur = http_req_new(conn, HTTP_VERSION_1_1);
        h1->reader = (struct h1_reader){0};
    }
    return H1_FINE;
}

/* Something that is not a request: say so, and close. */
static int h1_bad(struct h1 *h1, enum h1_fault fault)
{
    h1->keep_alive = false;
    h1->skip_rest = false;
    if (h1->cur == NULL)
        h1->cur = http_req_new(h1->conn, HTTP_VERSION_1_1);
    if (h1_fault_status(fault) == 431)
        http_conn_report(h1->conn, HTTP_LIMIT_HEADER_BYTES,
                         h1->conn->server->limits.header_bytes_max);
    http_req_refuse(h1->cur, h1_fault_status(fault), h1_fault_text(fault));
    return -EPROTO;
}

/* The current request is read; what follows waits. */
static bool h1_waiting(const struct h1 *h1)
{
    return h1->cur != NULL && h1->cur->body_complete;
}

static int h1_keep(struct h1 *h1, const uint8_t *data, size_t len)
{
    struct http_conn *conn = h1->conn;

    buf_append(&conn->in, data, len);
    conn->read_paused = conn->in.len >= H1_BEHIND_BYTES_MAX;
    return 0;
}

/* Parses up to the end of one request. *used: how far. */
static int h1_parse(struct h1 *h1, const uint8_t *data, size_t len, size_t *used)
{
    size_t at = 0, n;
    enum h1_fault fault = H1_FINE;

    if (h1->cur == NULL)
        fault = begin_request(h1, data, len, &at);
    while (fault == H1_FINE && at < len && h1->reader.state != H1_COMPLETE && !h1->upgraded) {
        if (h1->reader.state == H1_HEAD)
            fault = read_head(h1, data + at, len - at, &n);
        else
            fault = read_body(h1, data + at, len - at, &n);
        at += n;
    }
    *used = at;
    return fault != H1_FINE ? h1_bad(h1, fault) : 0;
}

/* Bytes of what was switched to. */
static int h1_raw(struct h1 *h1, const uint8_t *data, size_t len)
{
    if (h1->cur != NULL)
        http_req_on_data(h1->cur, data, len);
    return 0;
}

static int h1_input(struct http_conn *conn, const uint8_t *data, size_t len)
{
    struct h1 *h1 = conn->proto_state;
    size_t used = 0;
    int r;

    if (h1->upgraded)
        return h1_raw(h1, data, len);
    if (h1_waiting(h1) || conn->in.len != 0)
        return h1_keep(h1, data, len);
    r = h1_parse(h1, data, len, &used);
    if (r == 0 && h1->upgraded)
        r = h1_raw(h1, data + used, len - used);
    else if (r == 0 && used < len)
        r = h1_keep(h1, data + used, len - used);
    return r;
}

/* Output */

static void put(struct buf *out, const char *text)
{
    buf_append(out, text, strlen(text));
}

/* Canonical-Case, as Go writes names. */
static void put_name(struct buf *out, struct bytes name)
{
    uint8_t *to = buf_reserve(out, name.len);
    bool up = true;

    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];

        to[i] = up && c >= 'a' && c <= 'z' ? (uint8_t)(c - 0x20) : c;
        up = c == '-';
    }
    out->len += name.len;
}

static void put_value(struct buf *out, struct bytes value)
{
    uint8_t *to = buf_reserve(out, value.len);

    for (size_t i = 0; i < value.len; i++) {
        uint8_t c = value.data[i];

        to[i] = c == '\r' || c == '\n' || c == '\0' ? ' ' : c;
    }
    out->len += value.len;
}

static void put_headers(struct buf *out, const struct http_header *headers, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (headers[i].name.len == 0 || http_header_is_ours(headers[i].name))
            continue;
        put_name(out, headers[i].name);
        put(out, ": ");
        put_value(out, headers[i].value);
        put(out, "\r\n");
    }
}

static void put_length(struct buf *out, uint64_t length)
{
    put(out, "Content-Length: ");
    digits_append(out, length, 10);
    put(out, "\r\n");
}

/* Status line and headers. length: UINT64_MAX for none. */
static void put_head(struct http_req *req, int status, const struct http_header *headers,
                     size_t count, uint64_t length)
{
    struct http_conn *conn = req->conn;
    struct h1 *h1 = conn->proto_state;
    struct buf *out = &conn->out.buf;
    bool old = req->version == HTTP_VERSION_1_0;

    if (!req->body_complete && !h1->skip_rest)
        h1->keep_alive = false;
    if (conn->draining)
        h1->keep_alive = false;
    put(out, old ? "HTTP/1.0 " : "HTTP/1.1 ");
    digits_append(out, (uint64_t)status, 10);
    put(out, " ");
    put(out, http_status_text(status));
    put(out, "\r\n");
    put_headers(out, headers, count);
    put(out, "Date: ");
    put(out, http_server_date(conn->server));
    put(out, "\r\n");
    if (req->chunked)
        put(out, "Transfer-Encoding: chunked\r\n");
    else if (length != UINT64_MAX)
        put_length(out, length);
    if (!h1->keep_alive && !old)
        put(out, "Connection: close\r\n");
    if (h1->keep_alive && old)
        put(out, "Connection: keep-alive\r\n");
    put(out, "\r\n");
}

static bool status_has_no_body(int status)
{
    return status == 204 || status == 304;
}

static void put_chunk(struct http_req *req, const struct bytes *pieces, size_t count, size_t len)
{
    struct buf *out = &req->conn->out.buf;

    if (len == 0)
        return;
    if (req->chunked)
        buf_appendf(out, "%zx\r\n", len);
    http_pieces_copy(buf_reserve(out, len), pieces, count);
    out->len += len;
    if (req->chunked)
        put(out, "\r\n");
}

static void put_last_chunk(struct http_req *req, const struct http_header *trailers, size_t count)
{
    struct buf *out = &req->conn->out.buf;

    if (!req->chunked || req->head)
        return;
    put(out, "0\r\n");
    put_headers(out, trailers, count);
    put(out, "\r\n");
}

static void h1_respond(struct http_req *req, const struct http_response *r)
{
    size_t len = http_pieces_len(r->body, r->body_count);
    bool no_body = status_has_no_body(r->status);

    if (r->is_last)
        ((struct h1 *)req->conn->proto_state)->keep_alive = false;
    req->chunked = r->trailer_count != 0 && !no_body && req->version != HTTP_VERSION_1_0;
    put_head(req, r->status, r->headers, r->header_count, no_body ? UINT64_MAX : len);
    if (no_body || req->head)
        return;
    put_chunk(req, r->body, r->body_count, len);
    put_last_chunk(req, r->trailers, r->trailer_count);
}

static void h1_begin(struct http_req *req, int status, const struct http_header *headers,
                     size_t count)
{
    struct h1 *h1 = req->conn->proto_state;

    if (req->version != HTTP_VERSION_1_0)
        req->chunked = !status_has_no_body(status) && req->response_length == UINT64_MAX;
    else
        h1->keep_alive = false; /* the end of the connection is the end of the body */
    put_head(req, status, headers, count, req->response_length);
}

static void h1_upgrade(struct http_req *req, struct bytes protocol,
                       const struct http_header *headers, size_t count)
{
    struct h1 *h1 = req->conn->proto_state;
    struct buf *out = &req->conn->out.buf;

    assert(!h1->upgraded);
    assert(!req->body_complete);
    h1->upgraded = true;
    h1->keep_alive = false;
    put(out, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: ");
    buf_append_bytes(out, protocol);
    put(out, "\r\nConnection: Upgrade\r\n");
    put_headers(out, headers, count);
    put(out, "\r\n");
}

static void h1_data(struct http_req *req, const struct bytes *pieces, size_t count, size_t len)
{
    put_chunk(req, pieces, count, len);
}

static void h1_end(struct http_req *req, const struct http_header *trailers, size_t count)
{
    put_last_chunk(req, trailers, count);
}

static void h1_reset(struct http_req *req, enum http_reset code)
{
    http_conn_doom(req->conn);
}

static bool h1_is_backlogged(const struct http_conn *conn)
{
    return http_out_pending(&conn->out) > conn->server->limits.output_bytes_max;
}

static void h1_proceed(struct http_req *req)
{
    if (req->version == HTTP_VERSION_1_0)
        return;
    put(&req->conn->out.buf, "HTTP/1.1 100 Continue\r\n\r\n");
    http_conn_dirty(req->conn);
}

static void h1_admitted(struct http_req *req)
{
    if ((req->conn->io_events & LOOP_READ) == 0)
        http_conn_dirty(req->conn); /* the flush resumes reading */
}

static void h1_release(struct http_req *req)
{
    struct h1 *h1 = req->conn->proto_state;

    if (h1->cur == req)
        h1->cur = NULL;
}

/* The exchange is over: the connection is idle again, or ends. After a response that announced no
 * close, a draining server leaves the end to h1_tick. */
static void h1_exchange_over(struct h1 *h1)
{
    struct http_conn *conn = h1->conn;
    uint64_t idle_ms_max = conn->server->limits.idle_ms_max;
    bool go_on = h1->keep_alive && !conn->read_closed;

    http_req_close(h1->cur);
    if (!go_on && conn->in.len == 0) {
        http_conn_finish(conn);
    } else if (!h1->keep_alive) {
        http_conn_finish(conn);
    } else {
        conn->deadline_ms = idle_ms_max != 0 ? loop_now_ms(conn->server->loop) + idle_ms_max : 0;
    }
}

/* Parses one more request from what waited. */
static int h1_next(struct h1 *h1)
{
    struct http_conn *conn = h1->conn;
    struct buf in = conn->in;
    size_t used = 0;
    int r;

    conn->in = BUF_INIT;
    conn->read_paused = false;
    conn->server->read_secret = false;
    r = h1_parse(h1, in.data, in.len, &used);
    assert(conn->in.len == 0);
    if (r == 0 && h1->upgraded)
        r = h1_raw(h1, in.data + used, in.len - used);
    if (r == 0 && !h1->upgraded && used < in.len) {
        buf_consume(&in, used);
        if (conn->server->read_secret)
            explicit_bzero(in.data + in.len, used);
        conn->in = in;
        conn->read_paused = in.len >= H1_BEHIND_BYTES_MAX;
    } else {
        if (conn->server->read_secret)
            buf_wipe(&in);
        buf_fini(&in);
    }
    return r;
}

/* After an early response, the rest of the body may still have to be skipped. */
static bool h1_is_over(const struct h1 *h1)
{
    return h1->cur != NULL && h1->cur->ended && !h1->cur->is_held &&
           (h1->cur->body_complete || !h1->keep_alive || !h1->skip_rest);
}

static int h1_flushed(struct http_conn *conn)
{
    struct h1 *h1 = conn->proto_state;
    int r = 0;

    for (int i = 0; i < H1_EXCHANGES_PER_TURN && !conn->finish && !conn->doomed && r == 0; i++) {
        struct http_req *req = h1->cur;

        if (h1_is_over(h1)) {
            h1_exchange_over(h1);
            continue;
        }
        if (req != NULL && req->drain_due && !req->ended && http_out_pending(&conn->out) == 0) {
            http_req_on_drained(req);
            break;
        }
        if (h1_waiting(h1) || conn->in.len == 0 ||
            http_out_pending(&conn->out) > conn->server->limits.output_bytes_max)
            break;
        r = h1_next(h1);
        if (r < 0)
            http_conn_finish(conn);
    }
    /* answered within the loop: another round, which does not wait */
    if (h1_is_over(h1))
        http_conn_dirty(conn);
    else if (h1->cur != NULL && h1->cur->ended && !h1->cur->is_held &&
             conn->server->limits.body_ms_max != 0)
        conn->deadline_ms = h1->cur->start_ms + conn->server->limits.body_ms_max;
    if (r < 0)
        conn->server->counters.protocol_errors++;
    return 0;
}

static void h1_eof(struct http_conn *conn)
{
    struct h1 *h1 = conn->proto_state;

    if (h1->cur == NULL && conn->in.len == 0) {
        if (http_out_pending(&conn->out) != 0)
            http_conn_finish(conn);
        else
            http_conn_doom(conn);
    } else if (h1->cur != NULL && h1->cur->ends_on_eof && !h1->cur->ended) {
        http_conn_doom(conn);
    } else if (h1_waiting(h1) || conn->in.len != 0) {
        conn->deadline_ms = loop_now_ms(conn->server->loop) + H1_HALF_CLOSED_MS;
    } else {
        http_conn_doom(conn); /* in the middle of a request */
    }
}

/* HTTP/1.1 can announce a close only in an answer. A busy client's next request may be on its way,
 * so a draining server waits a moment for it before it closes a connection between two requests. */
static void h1_tick(struct http_conn *conn, uint64_t now_ms)
{
    const struct h1 *h1 = conn->proto_state;

    if (conn->draining && h1->cur == NULL && now_ms >= conn->server->drain_idle_ms)
        http_conn_finish(conn);
}

static int h1_start(struct http_conn *conn)
{
    struct h1 *h1 = xcalloc(1, sizeof(*h1));

    h1->conn = conn;
    conn->proto_state = h1;
    return 0;
}

static void h1_fini(struct http_conn *conn)
{
    free(conn->proto_state);
    conn->proto_state = NULL;
}

const struct http_proto h1_proto = {
    .start = h1_start,
    .input = h1_input,
    .flushed = h1_flushed,
    .eof = h1_eof,
    .tick = h1_tick,
    .fini = h1_fini,
    .respond = h1_respond,
    .begin = h1_begin,
    .upgrade = h1_upgrade,
    .data = h1_data,
    .end = h1_end,
    .reset = h1_reset,
    .is_backlogged = h1_is_backlogged,
    .proceed = h1_proceed,
    .admitted = h1_admitted,
    .release = h1_release,
};
