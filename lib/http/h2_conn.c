/*
 * HTTP/2 for one server connection: responses, and the life of the connection (RFC 9113).
 *
 * A response stays in its request until the socket has room, and its frames are then written straight
 * into the output. Streams take turns, one DATA frame each. Those that have just got something to
 * send have every other turn, so a short response or a keep-alive does not wait for long ones.
 */
#include "lib/http/h2_conn.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/http/http_internal.h"
#include "lib/util/text/digits.h"
#include "lib/util/xmalloc.h"

enum {
    SKIP_BYTES_MAX = 1 << 20,
    DRAIN_NOTICE_MS = 1000,
    /* What may wait for a full socket, apart from DATA. */
    BACKLOG_HEADS_MAX = 4096,
    BACKLOG_CONTROL_BYTES_MAX = 64 * 1024,
    CHUNK_BYTES_MAX = 64 * 1024, /* so that a large response is freed as it leaves */
    THROUGH_BYTES = 32 * 1024,   /* from here on a copy costs more than a write of its own */
    /* Per turn, because handlers produce for as long as nothing is queued. */
    THROUGH_BYTES_MAX = 4 * 1024 * 1024,
    CONTROL_KEEP_BYTES = 512,
    STREAM_SLOTS_KEEP = 64,
};

struct buf *h2_control(struct h2 *h2)
{
    http_conn_dirty(h2->conn);
    return &h2->control;
}

/* ---- frames of responses ---- */

static void put_block(struct h2 *h2, struct http_scratch *s, const struct http_req *req, int status,
                      const struct http_header *fields, size_t count, bool ends)
{
    size_t at = h2_begin_headers(&s->buf), len;
    char digits[DIGITS_MAX];
    struct http_header own;

    h2_encoder_begin(&h2->encoder, status == 0, &s->buf);
    if (status != 0) {
        own = (struct http_header){BYTES_LIT(":status"),
                                   bytes_of(digits, digits_put(digits, (uint64_t)status, 10))};
        h2_encoder_put(&h2->encoder, &own, 1, &s->buf);
    }
    h2_encoder_put(&h2->encoder, fields, count, &s->buf);
    if (status >= 200 && req->response_length != UINT64_MAX) {
        own = (struct http_header){BYTES_LIT("content-length"),
                                   bytes_of(digits, digits_put(digits, req->response_length, 10))};
        h2_encoder_put(&h2->encoder, &own, 1, &s->buf);
    }
    h2_end_headers(&s->buf, at, req->stream_id, ends ? NGHTTP2_FLAG_END_STREAM : 0);
    len = s->buf.len - at;
    s->buf.len = at;
    http_scratch_commit(s, len);
    h2->pings_forgiven = true;
}

static void put_data(struct h2 *h2, struct http_scratch *s, struct http_req *req, size_t len,
                     bool ends)
{
    struct http_conn *conn = h2->conn;

    h2_store_head(http_scratch_reserve(s, H2_HEAD_BYTES), len, NGHTTP2_DATA,
                  ends ? NGHTTP2_FLAG_END_STREAM : 0, req->stream_id);
    http_scratch_commit(s, H2_HEAD_BYTES);
    req->queued -= len;
    conn->queued -= len;
    conn->queued_shared -= http_scratch_take(s, &req->chunks, len, &conn->spent);
    req->send_credit -= (int64_t)len;
    h2->send_window -= (int64_t)len;
    h2->data_ms = req->progress_ms = loop_now_ms(conn->server->loop);
    h2->pings_forgiven = true;
}

/* If the request is incomplete, the client is asked to stop sending (section 8.1). curl 7.88 takes
 * that for an error and drops the response, so a short rest of known length is skipped instead. */
static void end_response(struct h2 *h2, struct http_req *req)
{
    req->has_sent_all = true;
    if (!req->body_complete && req->body_left <= SKIP_BYTES_MAX) {
        req->discard = true;
        http_req_drop_body(req);
        h2_open_window(req);
        return;
    }
    if (!req->body_complete)
        h2_put_number(&h2->control, NGHTTP2_RST_STREAM, req->stream_id, NGHTTP2_NO_ERROR);
    http_req_close(req);
}

/* Headers that are due, one frame of data, and the end. */
static void take_turn(struct h2 *h2, struct http_scratch *s, struct http_req *req)
{
    int64_t window = MIN(MIN(h2->send_window, h2_send_window(h2, req)), (int64_t)h2->frame_bytes);
    size_t len = MIN(req->queued, (size_t)MAX(window, (int64_t)0));
    bool ends = req->ended && len == req->queued, has_trailers = req->trailer_count != 0;

    if (UNLIKELY(req->is_held))
        return; /* h2_resume schedules it again */
    if (UNLIKELY(req->continue_due))
        put_block(h2, s, req, 100, NULL, 0, false);
    req->continue_due = false;
    if (req->head_due) {
        bool is_all = req->has_no_body || (ends && len == 0 && !has_trailers);

        req->head_due = false;
        h2->heads_due--;
        put_block(h2, s, req, req->status, req->headers, req->header_count, is_all);
        if (is_all) {
            end_response(h2, req);
            return;
        }
    }
    if (len != 0 || (ends && !has_trailers))
        put_data(h2, s, req, len, ends && !has_trailers);
    if (ends && has_trailers)
        put_block(h2, s, req, 0, req->trailers, req->trailer_count, true);
    if (ends)
        end_response(h2, req);
    else if (req->queued != 0)
        list_push_back(h2_send_window(h2, req) > 0 ? &h2->bulk : &h2->shut, &req->send_link);
    else if (req->drain_due)
        list_push_back(&h2->drained, &req->send_link);
}

static int h2_produce(struct http_conn *conn, struct http_scratch *s, bool *more)
{
    struct h2 *h2 = conn->proto_state;

    for (bool is_bulk_turn = false;; is_bulk_turn = !is_bulk_turn) {
        bool has_bulk = !list_empty(&h2->bulk) && h2->send_window > 0;
        struct list *from =
            has_bulk && (is_bulk_turn || list_empty(&h2->fresh)) ? &h2->bulk : &h2->fresh;

        if (h2->control.len != 0) {
            http_scratch_copy(s, h2->control.data, h2->control.len);
            buf_clear(&h2->control);
            buf_trim(&h2->control, CONTROL_KEEP_BYTES);
            h2->acks = 0;
        }
        *more = !list_empty(from);
        if (!*more || http_scratch_full(s))
            return 0;
        take_turn(h2, s, LIST_ENTRY(list_pop_front(from), struct http_req, send_link));
    }
}

static int h2_flushed(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;

    while (!list_empty(&h2->drained))
        http_req_on_drained(LIST_ENTRY(list_pop_front(&h2->drained), struct http_req, send_link));
    while (!list_empty(&h2->reset))
        http_req_close(LIST_ENTRY(h2->reset.next, struct http_req, send_link));
    h2->through_bytes = 0;
    if (h2->is_ending && conn->req_count == 0 && h2->control.len == 0)
        http_conn_finish(conn);
    return 0;
}

/* ---- responses ---- */

void h2_schedule(struct h2 *h2, struct http_req *req)
{
    list_remove(&req->send_link);
    list_push_back(&h2->fresh, &req->send_link);
}

static void push_chunk(struct http_req *req, struct http_chunk *c)
{
    struct http_conn *conn = req->conn;
    struct h2 *h2 = conn->proto_state;

    if (req->queued == 0) {
        req->progress_ms = loop_now_ms(conn->server->loop);
        if (!req->head_due)
            h2_schedule(h2, req);
    }
    if (conn->queued == 0)
        h2->data_ms = req->progress_ms;
    http_chunk_push(&req->chunks, c);
    req->queued += c->len;
    conn->queued += c->len;
}

static void push_large(struct http_req *req, struct bytes data)
{
    for (size_t at = 0; at < data.len; at += CHUNK_BYTES_MAX) {
        struct bytes part = bytes_of(data.data + at, MIN(data.len - at, (size_t)CHUNK_BYTES_MAX));

        push_chunk(req, http_chunk_new(&req->conn->server->blocks, &part, 1, part.len));
    }
}

/* No other stream has to wait for it, and the response cannot end meanwhile. */
static bool can_write_through(const struct http_req *req)
{
    const struct h2 *h2 = req->conn->proto_state;
    const struct list *fresh = &h2->fresh;

    return !req->ended && req->queued < THROUGH_BYTES && h2->through_bytes < THROUGH_BYTES_MAX &&
           list_empty(&h2->bulk) &&
           (list_empty(fresh) || (fresh->next == &req->send_link && fresh->prev == fresh->next)) &&
           MIN(h2->send_window, h2_send_window(h2, req)) > (int64_t)req->queued &&
           http_conn_can_send_now(req->conn);
}

/* Writes from the caller's memory, and copies only what the windows or the socket leave over. */
static void write_through(struct http_req *req, struct bytes data)
{
    struct http_chunk lent = {.data = (uint8_t *)(uintptr_t)data.data, .len = data.len}, *c;
    struct h2 *h2 = req->conn->proto_state;
    struct http_chunk_queue left;

    push_chunk(req, &lent);
    http_conn_send_now(req->conn);
    h2->through_bytes += lent.off;
    left = req->chunks;
    req->chunks = (struct http_chunk_queue){0};
    while ((c = http_chunk_pop(&left)) != NULL && c != &lent)
        http_chunk_push(&req->chunks, c);
    req->queued -= lent.len - lent.off;
    req->conn->queued -= lent.len - lent.off;
    push_large(req, bytes_of(data.data + lent.off, lent.len - lent.off));
}

static void h2_data(struct http_req *req, const struct bytes *pieces, size_t count, size_t len)
{
    struct http_chunk *c;

    if (count == 1 && len >= THROUGH_BYTES && can_write_through(req)) {
        write_through(req, pieces[0]);
        return;
    }
    if (len > (size_t)2 * CHUNK_BYTES_MAX) {
        for (size_t i = 0; i < count; i++)
            push_large(req, pieces[i]);
        return;
    }
    if (len <= HTTP_REQ_ARENA_BYTES / 2 && req->ended) {
        c = http_req_alloc(req, sizeof(*c) + len);
        *c = (struct http_chunk){.data = (uint8_t *)(c + 1), .len = len, .heap = false};
        http_pieces_copy(c->data, pieces, count);
    } else {
        c = http_chunk_new(&req->conn->server->blocks, pieces, count, len);
    }
    push_chunk(req, c);
}

static void h2_data_shared(struct http_req *req, struct shared_bytes *shared, size_t off,
                           size_t len)
{
    push_chunk(req, http_chunk_new_shared(&req->conn->server->blocks, shared, off, len));
    req->conn->queued_shared += len;
}

/* The headers must stay until their frame is made. */
static void set_head(struct http_req *req, const struct http_header *headers, size_t count)
{
    struct h2 *h2 = req->conn->proto_state;

    req->headers = headers;
    req->header_count = count;
    req->head_due = true;
    h2->heads_due++;
    h2_schedule(h2, req);
}

static const struct http_header *
keep_headers(struct http_req *req, const struct http_header *headers, size_t count, bool is_static)
{
    return is_static ? headers : http_req_copy_headers(req, headers, count);
}

static void h2_respond(struct http_req *req, const struct http_response *r)
{
    size_t len = http_pieces_len(r->body, r->body_count);
    bool is_empty = r->status == 204 || r->status == 304;
    bool has_length =
        r->trailer_count == 0 && (req->head || (!is_empty && (len != 0 || r->status != 200)));

    req->response_length = has_length ? len : UINT64_MAX;
    req->has_no_body = req->head || is_empty;
    set_head(req, keep_headers(req, r->headers, r->header_count, r->headers_static),
             r->header_count);
    if (len != 0 && !req->has_no_body)
        h2_data(req, r->body, r->body_count, len);
    if (r->trailer_count != 0) {
        req->trailers = keep_headers(req, r->trailers, r->trailer_count, r->headers_static);
        req->trailer_count = r->trailer_count;
    }
}

static void h2_begin(struct http_req *req, int status, const struct http_header *headers,
                     size_t count)
{
    req->response_length = UINT64_MAX;
    req->has_no_body = req->head;
    set_head(req, http_req_copy_headers(req, headers, count), count);
}

static void h2_end(struct http_req *req, const struct http_header *trailers, size_t count)
{
    if (count != 0) {
        req->trailers = http_req_copy_headers(req, trailers, count);
        req->trailer_count = count;
    }
    if (req->queued == 0 && !req->has_sent_all)
        h2_schedule(req->conn->proto_state, req);
}

static void h2_resume(struct http_req *req)
{
    if (req->answered && !req->rst_sent && !req->has_sent_all)
        h2_schedule(req->conn->proto_state, req);
}

static void h2_proceed(struct http_req *req)
{
    req->continue_due = true;
    h2_schedule(req->conn->proto_state, req);
    http_conn_dirty(req->conn);
}

/* Frames that still come for the stream are ignored. Twice is fine. */
static void forget_stream(struct h2 *h2, struct http_req *req)
{
    hmap_remove(&h2->streams, req->stream_id);
    if (h2->newest == req)
        h2->newest = NULL;
    h2->heads_due -= req->head_due;
    req->head_due = false;
    list_remove(&req->send_link);
}

static void h2_reset(struct http_req *req, enum http_reset code)
{
    struct h2 *h2 = req->conn->proto_state;

    http_req_drop_queue(req);
    forget_stream(h2, req);
    list_push_back(&h2->reset, &req->send_link);
    h2_put_number(&h2->control, NGHTTP2_RST_STREAM, req->stream_id, (uint32_t)code);
}

static void h2_release(struct http_req *req)
{
    forget_stream(req->conn->proto_state, req);
    req->fields = req->room->fields;
    h2_block_unref(req->block);
}

/* A stream with an open window only waits for its share of a connection that may be busy. */
static uint64_t h2_stalled_since_ms(const struct http_req *req)
{
    const struct h2 *h2 = req->conn->proto_state;

    if (h2_send_window(h2, req) <= 0)
        return req->progress_ms;
    return MAX(h2->data_ms, req->conn->socket_full ? req->conn->write_ms : 0);
}

/* Queued DATA is no reason to stop reading: other streams' requests would wait behind it. */
static bool h2_is_backlogged(const struct http_conn *conn)
{
    const struct h2 *h2 = conn->proto_state;

    return h2->heads_due > BACKLOG_HEADS_MAX || h2->control.len > BACKLOG_CONTROL_BYTES_MAX;
}

/* ---- the connection ---- */

void h2_put_goaway(struct h2 *h2, uint32_t last_id, uint32_t code, const char *text)
{
    uint8_t head[H2_HEAD_BYTES + 8];
    struct bytes debug = bytes_str(text != NULL ? text : "");

    h2->goaway_id = MIN(h2->goaway_id, last_id);
    h2->is_ending = h2->is_ending || last_id != H2_ID_MAX;
    h2_store_head(head, 8 + debug.len, NGHTTP2_GOAWAY, 0, 0);
    wire_store_be32(head + H2_HEAD_BYTES, h2->goaway_id);
    wire_store_be32(head + H2_HEAD_BYTES + 4, code);
    buf_append(h2_control(h2), head, sizeof(head));
    buf_append_bytes(&h2->control, debug);
}

static void put_ping(struct h2 *h2)
{
    h2_put_frame(h2_control(h2), NGHTTP2_PING, 0, 0, BYTES_LIT("\0\0\0\0\0\0\0\0"));
}

/* Section 6.8: first a notice, then, when the client must have seen it, the real last stream. */
static void h2_drain(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;

    if (h2->goaway_id != H2_ID_MAX)
        return;
    h2->drain_ms = loop_now_ms(conn->server->loop) + 1;
    h2_put_goaway(h2, H2_ID_MAX, NGHTTP2_NO_ERROR, NULL);
    put_ping(h2);
}

void h2_drain_finally(struct h2 *h2)
{
    if (h2->drain_ms != 0)
        h2_put_goaway(h2, h2->last_id, NGHTTP2_NO_ERROR, NULL);
    h2->drain_ms = 0;
}

/* gRPC's C library repeats only calls above the last stream of a GOAWAY, not refused streams. */
static bool h2_go_away(struct http_req *req, bool with_later)
{
    struct h2 *h2 = req->conn->proto_state;
    bool is_first = h2->goaway_id == H2_ID_MAX && !req->conn->draining;
    uint32_t id = req->stream_id;

    if (with_later ? id <= h2->goaway_id : is_first)
        h2_put_goaway(h2, with_later || id == h2->last_id ? id - MIN(id, 2u) : h2->last_id,
                      NGHTTP2_NO_ERROR, NULL);
    return is_first;
}

static void h2_eof(struct http_conn *conn)
{
    http_conn_doom(conn);
}

static void h2_tick(struct http_conn *conn, uint64_t now_ms)
{
    struct h2 *h2 = conn->proto_state;
    const struct http_limits *limits = &conn->server->limits;

    if (h2->streams.count == 0 && h2->streams.mask >= STREAM_SLOTS_KEEP)
        hmap_fini(&h2->streams);
    if (now_ms >= h2->drain_ms + DRAIN_NOTICE_MS)
        h2_drain_finally(h2);
    if (h2->keepalive_ms != 0 && conn->read_ms >= h2->keepalive_ms)
        h2->keepalive_ms = 0;
    if (h2->keepalive_ms != 0) {
        if (now_ms >= h2->keepalive_ms + limits->keepalive_timeout_ms) {
            conn->server->counters.timeouts++;
            http_conn_report(conn, HTTP_LIMIT_KEEPALIVE, limits->keepalive_timeout_ms);
            http_conn_doom(conn);
        }
    } else if (limits->keepalive_ms != 0 && now_ms >= conn->read_ms + limits->keepalive_ms) {
        h2->keepalive_ms = now_ms;
        put_ping(h2);
    }
}

static void put_settings(struct h2 *h2)
{
    const struct http_limits *limits = &h2->conn->server->limits;
    uint8_t settings[4][H2_SETTING_BYTES];
    size_t count = limits->streams_max != UINT32_MAX ? 4 : 3;

    h2_store_setting(settings[0], NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1);
    h2_store_setting(settings[1], NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, h2->stream_recv_window);
    h2_store_setting(settings[2], NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE,
                     (uint32_t)MIN(limits->header_bytes_max, (size_t)UINT32_MAX));
    h2_store_setting(settings[3], NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits->streams_max);
    h2_put_frame(h2_control(h2), NGHTTP2_SETTINGS, 0, 0,
                 bytes_of(settings, count * H2_SETTING_BYTES));
    h2_start_conn_window(h2);
}

static int h2_start(struct http_conn *conn)
{
    struct h2 *h2 = xcalloc(1, sizeof(*h2));
    size_t header_bytes_max = conn->server->limits.header_bytes_max;

    h2->conn = conn;
    h2->goaway_id = H2_ID_MAX;
    list_init(&h2->fresh);
    list_init(&h2->bulk);
    list_init(&h2->shut);
    list_init(&h2->drained);
    list_init(&h2->reset);
    h2->send_window = h2->stream_send_window = NGHTTP2_INITIAL_WINDOW_SIZE;
    h2->frame_bytes = H2_FRAME_BYTES;
    h2->stream_recv_window = conn->intake.window_bytes;
    /* A block that is somewhat too large costs only its request. */
    h2->reader.block_bytes_max = 2 * (header_bytes_max + H2_FRAME_BYTES);
    h2_decoder_init(&h2->decoder, true, header_bytes_max);
    h2->encoder.keeps_entries = true;
    conn->proto_state = h2;
    conn->deadline_ms = 0;
    put_settings(h2);
    http_steer_hold(conn);
    return 0;
}

static void h2_fini(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;

    assert(h2->streams.count == 0);
    assert(h2->heads_due == 0);
    hmap_fini(&h2->streams);
    buf_fini(&h2->control);
    h2_reader_fini(&h2->reader);
    h2_decoder_fini(&h2->decoder);
    free(h2);
    conn->proto_state = NULL;
}

const struct http_proto h2_proto = {
    .start = h2_start,
    .input = h2_input,
    .produce = h2_produce,
    .flushed = h2_flushed,
    .eof = h2_eof,
    .tick = h2_tick,
    .drain = h2_drain,
    .go_away = h2_go_away,
    .fini = h2_fini,
    .respond = h2_respond,
    .begin = h2_begin,
    .data = h2_data,
    .data_shared = h2_data_shared,
    .end = h2_end,
    .reset = h2_reset,
    .resume = h2_resume,
    .stalled_since_ms = h2_stalled_since_ms,
    .is_backlogged = h2_is_backlogged,
    .proceed = h2_proceed,
    .admitted = h2_open_window,
    .announce_window = h2_announce_window,
    .release = h2_release,
};
