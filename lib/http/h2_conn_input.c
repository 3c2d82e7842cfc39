/*
 * The frames that a server receives (RFC 9113), and its windows. A malformed request ends its stream,
 * and a malformed frame ends the connection.
 *
 * The connection's window is returned at once, so bodies that wait (http_intake.c) hold back nothing
 * else. Windows are not enforced: a client that ignores them meets buffered_bytes_max.
 *
 * A sender's TCP overshoots a slow link, and keep-alives and heartbeats then wait in its queue too. So
 * the window of a nearby client starts small, and doubles whenever all of it arrives quickly. A distant
 * client would pay for that in round trips, and gets the whole window once its distance is known.
 *
 * Keepalive enforcement follows what grpc servers do, so that the settings mean what etcd's mean:
 * a ping sooner than ping_ms_min after the last one (two hours while no stream is open) is a
 * strike, too many strikes are GOAWAY ENHANCE_YOUR_CALM "too_many_pings". Sending headers or data
 * forgives them, and the next ping as well.
 */
#include "lib/http/h2_conn.h"

#include <errno.h>
#include "lib/http/http_internal.h"

enum {
    CREDIT_BYTES = 1024 * 1024, /* of a stream's window, for a body that may flow */
    SEND_FRAME_BYTES_MAX = 64 * 1024,
    PING_IDLE_MS = 2 * 3600 * 1000, /* wanted between pings without an open stream */
    RESET_PERIOD_S = 10,
    BLOCKED_MS = 1000, /* without a DATA frame; then the connection counts as blocked */
    ACKS_MAX = 1000,   /* for a client that sends pings or settings and does not read */
    BURST_MS = 20,
    DISTANT_MS = BURST_MS / 2, /* of a round trip */
    SLOW_WINDOWS_MAX = 64, /* then it doubles anyway, because the route may have become longer */
};

static struct http_req *find_stream(const struct h2 *h2, uint32_t id)
{
    if (h2->newest != NULL && h2->newest->stream_id == id)
        return h2->newest;
    return hmap_get(&h2->streams, id);
}

/* ---- windows ---- */

static void return_conn_window(struct h2 *h2, uint32_t size)
{
    h2_put_number(h2_control(h2), NGHTTP2_WINDOW_UPDATE, 0,
                  h2->window.received + size - h2->window.size);
    if (size != h2->window.size)
        h2->window.total = h2->window.burst = 0;
    h2->window.size = size;
    h2->window.received = 0;
}

void h2_start_conn_window(struct h2 *h2)
{
    h2->window.size = NGHTTP2_INITIAL_WINDOW_SIZE;
    h2->window.settings_ms = h2->conn->read_ms;
    if (h2->conn->is_local)
        return_conn_window(h2, HTTP_CONN_WINDOW_BYTES);
}

static void on_settings_acknowledged(struct h2 *h2)
{
    if (h2->window.settings_ms != 0 && h2->conn->read_ms >= h2->window.settings_ms + DISTANT_MS &&
        h2->window.size < HTTP_CONN_WINDOW_BYTES)
        return_conn_window(h2, HTTP_CONN_WINDOW_BYTES);
    h2->window.settings_ms = 0;
    if (h2->last_id == 0) {
        h2->conn->awaited_settings = true;
        h2->conn->usable_ms = h2->conn->read_ms;
    }
}

static void use_conn_window(struct h2 *h2, uint32_t bytes)
{
    uint32_t size = h2->window.size;

    if (h2->conn->read_ms >= h2->window.burst_ms + BURST_MS) {
        h2->window.burst_ms = h2->conn->read_ms;
        h2->window.burst = 0;
    }
    h2->window.received += bytes;
    h2->window.burst += bytes;
    h2->window.total += bytes;
    if (size < HTTP_CONN_WINDOW_BYTES &&
        (h2->window.burst >= size || h2->window.total / SLOW_WINDOWS_MAX >= size))
        return_conn_window(h2, MIN(2 * size, (uint32_t)HTTP_CONN_WINDOW_BYTES));
    else if (h2->window.received >= size / 4)
        return_conn_window(h2, size);
}

void h2_open_window(struct http_req *req)
{
    struct h2 *h2 = req->conn->proto_state;
    int64_t window = h2->stream_recv_window + req->recv_credit, wanted = CREDIT_BYTES;

    if (req->body_complete || req->rst_sent || req->intake == HTTP_INTAKE_WAITING)
        return;
    if (req->intake == HTTP_INTAKE_ADMITTED && !req->discard) {
        /* Some clients send even an empty last frame only into an open window. */
        int64_t left = (int64_t)(req->charged - MIN(req->charged, req->body.len));

        if (window > left)
            return;
        wanted = left + CREDIT_BYTES;
    } else if (req->mode == HTTP_BODY_BUFFER && !req->discard) {
        if (window > 0)
            return;
        wanted = HTTP_FREE_BODY_BYTES;
    } else if (window > (req->has_credit ? CREDIT_BYTES : h2->stream_recv_window) / 2) {
        return;
    }
    if (wanted <= window)
        return;
    req->has_credit = true;
    req->recv_credit += wanted - window;
    h2_put_number(h2_control(h2), NGHTTP2_WINDOW_UPDATE, req->stream_id,
                  (uint32_t)(wanted - window));
}

/* A change applies to the open streams too (section 6.9.2). */
void h2_announce_window(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;
    uint8_t setting[H2_SETTING_BYTES];

    h2->stream_recv_window = conn->intake.window_bytes;
    h2_store_setting(setting, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, h2->stream_recv_window);
    h2_put_frame(h2_control(h2), NGHTTP2_SETTINGS, 0, 0, bytes_of(setting, sizeof(setting)));
    LIST_FOREACH(it, &conn->reqs)
        h2_open_window(LIST_ENTRY(it, struct http_req, link));
}

static uint32_t on_window_update(struct h2 *h2, const struct h2_frame *f)
{
    uint32_t increment = wire_load_be32(f->payload.data) & H2_WINDOW_MAX;
    struct http_req *req;

    if (f->id == 0) {
        h2->send_window += increment;
        if (!list_empty(&h2->bulk))
            http_conn_dirty(h2->conn);
        return h2->send_window <= H2_WINDOW_MAX ? 0 : NGHTTP2_FLOW_CONTROL_ERROR;
    }
    req = find_stream(h2, f->id);
    if (req == NULL)
        return 0;
    if (req->queued != 0 && h2_send_window(h2, req) <= 0) {
        h2_schedule(h2, req);
        http_conn_dirty(h2->conn);
    }
    req->send_credit += increment;
    return h2_send_window(h2, req) <= H2_WINDOW_MAX ? 0 : NGHTTP2_FLOW_CONTROL_ERROR;
}

/* ---- requests ---- */

static void reset_malformed(struct http_req *req)
{
    req->conn->server->counters.protocol_errors++;
    http_req_reset(req, HTTP_RESET_PROTOCOL_ERROR);
}

static void end_body(struct http_req *req)
{
    if (req->body_left != UINT64_MAX && req->body_left != 0) {
        reset_malformed(req);
        return;
    }
    http_req_on_end(req);
    if (req->has_sent_all && !req->rst_sent)
        http_req_close(req);
}

/* No stream can send, whatever its own window. */
static bool is_blocked(const struct h2 *h2)
{
    return (h2->conn->socket_full || h2->send_window <= 0 || h2->stream_send_window == 0) &&
           h2->conn->read_ms >= h2->data_ms + BLOCKED_MS;
}

static uint32_t refusal(struct h2 *h2, enum http_limit limit, uint64_t value)
{
    http_conn_report(h2->conn, limit, value);
    h2->conn->server->counters.resets_sent++;
    return NGHTTP2_REFUSED_STREAM;
}

/* The code with which a new stream is reset, or 0. */
static uint32_t check_request(struct h2 *h2, uint32_t id, const struct h2_block *b, bool ends)
{
    const struct http_conn *conn = h2->conn;
    const struct http_limits *limits = &conn->server->limits;

    if (id > h2->goaway_id)
        return NGHTTP2_REFUSED_STREAM;
    if (h2->streams.count >= limits->streams_max)
        return refusal(h2, HTTP_LIMIT_STREAMS, limits->streams_max);
    if (http_intake_refuses_request(conn))
        return refusal(h2, HTTP_LIMIT_REQUESTS, limits->requests_max);
    if (conn->queued > limits->queued_bytes_max && is_blocked(h2))
        return refusal(h2, HTTP_LIMIT_QUEUED_BYTES, limits->queued_bytes_max);
    if (b->bytes > limits->header_bytes_max ||
        (!b->is_malformed && b->method.len != 0 && b->path.len != 0 && b->scheme.data != NULL &&
         (!ends || b->length == UINT64_MAX || b->length == 0)))
        return 0;
    conn->server->counters.protocol_errors++;
    return NGHTTP2_PROTOCOL_ERROR;
}

/* Takes the reference to the block. */
static void open_stream(struct h2 *h2, uint32_t id, struct h2_block *b, bool ends)
{
    struct http_conn *conn = h2->conn;
    uint32_t code = check_request(h2, id, b, ends);
    struct http_req *req;

    h2->last_id = id;
    if (UNLIKELY(conn->held_until_ms != 0))
        http_steer_release(conn);
    if (code != 0) {
        h2_put_number(h2_control(h2), NGHTTP2_RST_STREAM, id, code);
        h2_block_unref(b);
        return;
    }
    req = h2->newest = http_req_new(conn, HTTP_VERSION_2);
    hmap_put(&h2->streams, id, req);
    req->stream_id = id;
    req->block = b;
    req->method = b->method;
    req->path = b->path;
    req->authority = b->authority;
    req->fields = b->fields;
    req->field_count = b->count;
    req->body_left = b->length;
    if (b->bytes > conn->server->limits.header_bytes_max) {
        req->body_complete = ends;
        http_conn_report(conn, HTTP_LIMIT_HEADER_BYTES, conn->server->limits.header_bytes_max);
        http_req_refuse(req, 431, NULL);
        return;
    }
    http_req_on_headers(req, !ends, b->length);
    if (ends)
        http_req_on_end(req);
}

static uint32_t on_headers(struct h2 *h2, const struct h2_frame *f)
{
    bool ends = (f->flags & NGHTTP2_FLAG_END_STREAM) != 0;
    struct h2_block *b = h2_decode(&h2->decoder, f->payload);
    struct http_req *req;

    h2->conn->deadline_ms = 0;
    h2->conn->awaits_headers = false;
    if (b == NULL)
        return NGHTTP2_COMPRESSION_ERROR;
    if (f->id > h2->last_id) {
        open_stream(h2, f->id, b, ends);
        return 0;
    }
    h2_block_unref(b); /* trailers */
    req = find_stream(h2, f->id);
    if (req == NULL)
        return 0;
    if (req->body_complete)
        return NGHTTP2_STREAM_CLOSED;
    if (ends)
        end_body(req);
    else
        reset_malformed(req);
    return 0;
}

static uint32_t on_data(struct h2 *h2, const struct h2_frame *f)
{
    struct http_req *req = find_stream(h2, f->id);
    bool ends = (f->flags & NGHTTP2_FLAG_END_STREAM) != 0;

    use_conn_window(h2, f->window_bytes);
    if (req == NULL)
        return 0;
    if (req->body_complete)
        return NGHTTP2_STREAM_CLOSED;
    if (f->payload.len > req->body_left) {
        reset_malformed(req);
        return 0;
    }
    if (req->body_left != UINT64_MAX)
        req->body_left -= f->payload.len;
    req->recv_credit -= f->window_bytes;
    http_req_on_data(req, f->payload.data, f->payload.len);
    if (req->rst_sent)
        return 0;
    if (ends) {
        end_body(req);
    } else {
        http_intake_ask(req, req->body_left);
        h2_open_window(req);
    }
    return 0;
}

/* ---- the connection ---- */

static uint32_t calm_down(struct h2 *h2, enum http_limit limit, uint64_t value, const char *text)
{
    http_conn_report(h2->conn, limit, value);
    h2->error_text = text;
    return NGHTTP2_ENHANCE_YOUR_CALM;
}

static uint32_t on_reset(struct h2 *h2, const struct h2_frame *f)
{
    struct http_conn *conn = h2->conn;
    uint64_t per_s_max = conn->server->limits.resets_per_s_max;
    struct http_req *req = find_stream(h2, f->id);

    if (req != NULL)
        http_req_close(req);
    conn->server->counters.resets_received++;
    if (conn->read_ms >= h2->resets_ms + RESET_PERIOD_S * UINT64_C(1000)) {
        h2->resets_ms = conn->read_ms;
        h2->resets = 0;
    }
    if (per_s_max != 0 && ++h2->resets > per_s_max * RESET_PERIOD_S)
        return calm_down(h2, HTTP_LIMIT_RESETS, per_s_max, "too_many_resets");
    return 0;
}

static uint32_t acknowledge(struct h2 *h2, uint8_t type, struct bytes payload)
{
    h2_put_frame(h2_control(h2), type, NGHTTP2_FLAG_ACK, 0, payload);
    return ++h2->acks <= ACKS_MAX ? 0 : NGHTTP2_ENHANCE_YOUR_CALM;
}

static uint32_t on_ping(struct h2 *h2, const struct h2_frame *f)
{
    const struct http_conn *conn = h2->conn;
    const struct http_limits *limits = &conn->server->limits;
    uint64_t wanted_ms = conn->req_count != 0 ? limits->ping_ms_min : PING_IDLE_MS;
    uint64_t last_ms = h2->ping_ms;
    uint32_t error;

    if ((f->flags & NGHTTP2_FLAG_ACK) != 0) {
        h2->conn->unheard_until_ms = 0;
        h2_drain_finally(h2);
        return 0;
    }
    error = acknowledge(h2, NGHTTP2_PING, f->payload);
    h2->ping_ms = conn->read_ms;
    if (h2->pings_forgiven) {
        h2->pings_forgiven = false;
        h2->ping_strikes = 0;
    } else if (limits->ping_ms_min != 0 && last_ms != 0 && conn->read_ms < last_ms + wanted_ms &&
               ++h2->ping_strikes > limits->ping_strikes_max) {
        return calm_down(h2, HTTP_LIMIT_PINGS, limits->ping_ms_min, "too_many_pings");
    }
    return error;
}

static uint32_t take_setting(struct h2 *h2, unsigned int id, uint32_t value)
{
    switch (id) {
    case NGHTTP2_SETTINGS_HEADER_TABLE_SIZE:
        h2_encoder_set_table_limit(&h2->encoder, value);
        return 0;
    case NGHTTP2_SETTINGS_ENABLE_PUSH:
        return value <= 1 ? 0 : NGHTTP2_PROTOCOL_ERROR;
    case NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE:
        h2->stream_send_window = value;
        list_move_all(&h2->bulk, &h2->shut);
        return value <= H2_WINDOW_MAX ? 0 : NGHTTP2_FLOW_CONTROL_ERROR;
    case NGHTTP2_SETTINGS_MAX_FRAME_SIZE:
        if (value < H2_FRAME_BYTES || value >= 1 << 24)
            return NGHTTP2_PROTOCOL_ERROR;
        h2->frame_bytes = MIN(value, (uint32_t)SEND_FRAME_BYTES_MAX);
        return 0;
    default:
        return 0;
    }
}

static uint32_t on_settings(struct h2 *h2, const struct h2_frame *f)
{
    uint32_t error = 0, library = 0;

    if ((f->flags & NGHTTP2_FLAG_ACK) != 0) {
        on_settings_acknowledged(h2);
        return 0;
    }
    for (size_t at = 0; at < f->payload.len && error == 0; at += H2_SETTING_BYTES) {
        const uint8_t *p = f->payload.data + at;

        error = take_setting(h2, (unsigned int)p[0] << 8 | p[1], wire_load_be32(p + 2));
        library |= 1U << p[1] % 32;
    }
    if (!h2->has_settings)
        http_steer_recognize(h2->conn, library);
    h2->has_settings = true;
    return error != 0 ? error : acknowledge(h2, NGHTTP2_SETTINGS, BYTES_EMPTY);
}

static uint32_t on_frame(void *user, const struct h2_frame *f)
{
    struct h2 *h2 = user;
    bool is_idle = f->id > h2->last_id || f->id % 2 == 0;

    switch (f->type) {
    case NGHTTP2_HEADERS:
        return f->id % 2 == 0 ? NGHTTP2_PROTOCOL_ERROR : on_headers(h2, f);
    case NGHTTP2_DATA:
        return is_idle ? NGHTTP2_PROTOCOL_ERROR : on_data(h2, f);
    case NGHTTP2_RST_STREAM:
        return is_idle ? NGHTTP2_PROTOCOL_ERROR : on_reset(h2, f);
    case NGHTTP2_WINDOW_UPDATE:
        return is_idle && f->id != 0 ? NGHTTP2_PROTOCOL_ERROR : on_window_update(h2, f);
    case NGHTTP2_SETTINGS:
        return on_settings(h2, f);
    case NGHTTP2_PING:
        return on_ping(h2, f);
    case NGHTTP2_GOAWAY:
        h2->is_ending = true;
        return 0;
    default:
        return 0;
    }
}

int h2_input(struct http_conn *conn, const uint8_t *data, size_t len)
{
    struct h2 *h2 = conn->proto_state;
    size_t skip = h2->has_preface ? 0 : HTTP_PREFACE_LEN; /* the first input has all of it */
    uint32_t error = h2_read(&h2->reader, bytes_of(data + skip, len - skip), on_frame, h2);

    h2->has_preface = true;
    if (error != 0) {
        h2_put_goaway(h2, h2->last_id, error, h2->error_text);
        return -EPROTO;
    }
    if (h2_reader_is_in_headers(&h2->reader) && !conn->awaits_headers) {
        conn->awaits_headers = true;
        if (conn->server->limits.header_ms_max != 0)
            conn->deadline_ms = conn->read_ms + conn->server->limits.header_ms_max;
    }
    if (h2->is_ending)
        http_conn_dirty(conn);
    return 0;
}
