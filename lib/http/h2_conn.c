/*
 * HTTP/2 for one server connection: an nghttp2 session fed from memory and drained to memory.
 *
 * What makes it cheap: header fields are references into nghttp2's own buffers, nothing is copied;
 * a usual answer is one submit with names and values in the request's arena (NO_COPY), its body is
 * copied once into the frame, and its trailers are submitted from the data callback, so all three
 * frames are in the same output round. RFC 7540 priorities are switched off (RFC 9218 section 2.1):
 * no dependency tree. Answers that take more than one DATA frame are marked incremental, which is
 * what makes nghttp2 take turns between them.
 *
 * Keepalive enforcement follows what grpc servers do, so that the settings mean what etcd's mean:
 * a ping sooner than ping_ms_min after the last one (two hours while no stream is open) is a
 * strike, too many strikes are GOAWAY ENHANCE_YOUR_CALM "too_many_pings". Sending headers or data
 * forgives them, and the next ping as well.
 */
#include "lib/http/h2_session.h"
#include "lib/http/http_internal.h"

#include <assert.h>
#include <errno.h>
#include <nghttp2/nghttp2.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

enum {
    H2_SKIP_BYTES_MAX = 1 << 20,
    H2_STREAM_WINDOW_BYTES = 1024 * 1024,
    H2_CONN_WINDOW_BYTES = 16 * 1024 * 1024,
    H2_FRAME_BYTES = 16384,
    H2_PING_IDLE_MS = 2 * 3600 * 1000, /* wanted between pings without an open stream */
    H2_DRAIN_NOTICE_MS = 1000,
    H2_NV_INLINE = 48,
    H2_FIELDS_KNOWN = 12,
    H2_RESET_PERIOD_S = 10,
    H2_BLOCKED_MS = 1000,         /* without a DATA frame; then the connection counts as blocked */
    H2_BACKLOG_FRAMES_MAX = 4096, /* other than DATA, waiting for a full socket */
    H2_CHUNK_BYTES_MAX = 64 * 1024, /* so that a large response is freed as it leaves */
    H2_TABLE_BYTES = 4096, /* of HPACK, for what a client sends: a larger field is never in it */
};

struct h2 {
    struct http_conn *conn;
    nghttp2_session *session;
    struct http_req *cur; /* whose header block is arriving */
    /* Fields that passed the checks, by their place in the last header blocks. Clients send the
     * same ones with each request, and for those nghttp2 hands out the same buffers of HPACK's
     * table. */
    struct known_field {
        nghttp2_rcbuf *name, *value; /* references */
    } known[H2_FIELDS_KNOWN];
    size_t field_at;          /* place of the next field */
    struct list drained;      /* requests whose on_drained is due */
    struct http_req *pausing; /* the DATA frame under way is the last one it has for now */
    struct http_req *framing; /* whose DATA frame nghttp2 has sized and not sent yet */
    size_t framing_bytes;
    uint64_t data_ms;   /* when DATA was last sent, or began to wait */
    uint64_t resets_ms; /* when the period of `resets` began */
    uint64_t resets;
    uint64_t ping_ms; /* when the client last pinged; 0: never */
    unsigned int ping_strikes;
    bool pings_forgiven;   /* something was sent since the last one */
    uint64_t keepalive_ms; /* when we pinged; 0: no answer is awaited */
    bool has_request;
    bool went_away;    /* by h2_go_away; no further stream is processed */
    uint64_t drain_ms; /* when the shutdown notice was sent; 0: not, or the final one is out */
};

static struct http_req *stream_req(nghttp2_session *session, int32_t stream_id)
{
    return nghttp2_session_get_stream_user_data(session, stream_id);
}

/* Input */

/* No stream can send, whatever its own window. */
static bool is_blocked(const struct h2 *h2)
{
    return (h2->conn->socket_full || nghttp2_session_get_remote_window_size(h2->session) <= 0 ||
            nghttp2_session_get_remote_settings(h2->session,
                                                NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE) == 0) &&
           h2->conn->read_ms >= h2->data_ms + H2_BLOCKED_MS;
}

static int refuse_stream(struct h2 *h2, int32_t stream_id, enum http_limit limit, uint64_t value)
{
    http_conn_report(h2->conn, limit, value);
    h2->conn->server->counters.resets_sent++;
    return nghttp2_submit_rst_stream(h2->session, NGHTTP2_FLAG_NONE, stream_id,
                                     NGHTTP2_REFUSED_STREAM);
}

static int on_begin_headers(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct h2 *h2 = user;
    struct http_conn *conn = h2->conn;
    const struct http_limits *limits = &conn->server->limits;
    struct http_req *req;

    h2->cur = NULL;
    h2->field_at = 0;
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST)
        return 0;
    h2->has_request = true;
    http_steer_release(conn);
    if (h2->went_away)
        return nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, frame->hd.stream_id,
                                         NGHTTP2_REFUSED_STREAM);
    if (conn->server->counters.requests >= limits->requests_max)
        return refuse_stream(h2, frame->hd.stream_id, HTTP_LIMIT_REQUESTS, limits->requests_max);
    if (conn->queued > limits->queued_bytes_max && is_blocked(h2))
        return refuse_stream(h2, frame->hd.stream_id, HTTP_LIMIT_QUEUED_BYTES,
                             limits->queued_bytes_max);
    req = http_req_new(conn, HTTP_VERSION_2);
    req->stream_id = frame->hd.stream_id;
    nghttp2_session_set_stream_user_data(session, frame->hd.stream_id, req);
    h2->cur = req;
    conn->awaits_headers = true;
    if (limits->header_ms_max != 0)
        conn->deadline_ms = conn->read_ms + limits->header_ms_max;
    return 0;
}

/* No more of this header block is of interest. */
static void header_block_over(struct h2 *h2)
{
    h2->cur = NULL;
    h2->conn->deadline_ms = 0;
    h2->conn->awaits_headers = false;
}

static inline bool is_text(const nghttp2_vec *v, const char *text)
{
    return v->len == strlen(text) && memcmp(v->base, text, v->len) == 0;
}

/* Fields of HTTP/1.1 that say something about the connection (RFC 9113 section 8.2.2). */
static bool is_of_connections(const nghttp2_vec *name)
{
    switch (name->len) {
    case 7:
        return is_text(name, "upgrade");
    case 10:
        return is_text(name, "connection") || is_text(name, "keep-alive");
    case 16:
        return is_text(name, "proxy-connection");
    case 17:
        return is_text(name, "transfer-encoding");
    default:
        return false;
    }
}

static void forget_field(struct known_field *k)
{
    if (k->name == NULL)
        return;
    nghttp2_rcbuf_decref(k->name);
    nghttp2_rcbuf_decref(k->value);
}

/* RFC 9113 section 8.2: names in lower case, no control characters. */
static bool has_valid_text(struct h2 *h2, nghttp2_rcbuf *name, nghttp2_rcbuf *value)
{
    struct known_field *k = &h2->known[MIN(h2->field_at, (size_t)H2_FIELDS_KNOWN - 1)];
    nghttp2_vec n, v;

    h2->field_at++;
    if (k->name == name && k->value == value)
        return true;
    n = nghttp2_rcbuf_get_buf(name);
    v = nghttp2_rcbuf_get_buf(value);
    if ((n.len == 0 || n.base[0] != ':') && !nghttp2_check_header_name(n.base, n.len))
        return false;
    if (!nghttp2_check_header_value_rfc9113(v.base, v.len))
        return false;
    if (n.len + v.len > H2_TABLE_BYTES)
        return true;
    forget_field(k);
    nghttp2_rcbuf_incref(name);
    nghttp2_rcbuf_incref(value);
    *k = (struct known_field){name, value};
    return true;
}

static bool take_pseudo(struct http_req *req, int slot, struct bytes *to, nghttp2_rcbuf *value)
{
    nghttp2_vec v = nghttp2_rcbuf_get_buf(value);

    if (req->pseudo_refs[slot] != NULL)
        return false;
    nghttp2_rcbuf_incref(value);
    req->pseudo_refs[slot] = value;
    *to = bytes_of(v.base, v.len);
    return true;
}

/*
 * RFC 9113 section 8.3.1, except that :authority may be any field value: etcdctl 3.4 names a whole
 * URL there ("http://127.0.0.1:2379"), which nghttp2 refuses and etcd does not mind. That is why
 * nghttp2's own checks are switched off and the rules of section 8.2 are here.
 */
static bool take_pseudo_field(struct http_req *req, const nghttp2_vec *n, nghttp2_rcbuf *value)
{
    nghttp2_vec v = nghttp2_rcbuf_get_buf(value);

    if (req->field_count != 0)
        return false;
    if (is_text(n, ":path"))
        return nghttp2_check_path(v.base, v.len) && take_pseudo(req, 1, &req->path, value);
    if (is_text(n, ":method"))
        return nghttp2_check_method(v.base, v.len) && take_pseudo(req, 0, &req->method, value);
    if (is_text(n, ":authority"))
        return take_pseudo(req, 2, &req->authority, value);
    if (is_text(n, ":scheme") && !req->scheme_seen) {
        req->scheme_seen = true;
        return true;
    }
    return false;
}

static bool is_allowed_field(const nghttp2_vec *n, const nghttp2_vec *v)
{
    if (n->len == 2 && is_text(n, "te"))
        return is_text(v, "trailers");
    return !is_of_connections(n);
}

static int on_header(nghttp2_session *session, const nghttp2_frame *frame, nghttp2_rcbuf *name,
                     nghttp2_rcbuf *value, uint8_t flags, void *user)
{
    struct h2 *h2 = user;
    struct http_req *req = h2->cur;
    nghttp2_vec n, v;
    struct http_field *f;

    if (req == NULL)
        return 0;
    n = nghttp2_rcbuf_get_buf(name);
    v = nghttp2_rcbuf_get_buf(value);
    req->header_bytes += n.len + v.len + HTTP_HEADER_OVERHEAD;
    if (req->header_bytes > h2->conn->server->limits.header_bytes_max) {
        req->headers_too_large = true;
        return 0;
    }
    if (!has_valid_text(h2, name, value)) {
        req->malformed = true;
        return 0;
    }
    if (n.len != 0 && n.base[0] == ':') {
        if (!take_pseudo_field(req, &n, value))
            req->malformed = true;
        return 0;
    }
    if (!is_allowed_field(&n, &v) || (is_text(&n, "host") && req->host_seen)) {
        req->malformed = true; /* of two hosts a proxy may take the other one */
        return 0;
    }
    req->host_seen = req->host_seen || is_text(&n, "host");
    f = http_req_add_field(req);
    nghttp2_rcbuf_incref(name);
    nghttp2_rcbuf_incref(value);
    f->name = bytes_of(n.base, n.len);
    f->value = bytes_of(v.base, v.len);
    f->name_ref = name;
    f->value_ref = value;
    return 0;
}

/* UINT64_MAX when there is none; one that is no number makes the request malformed. */
static uint64_t content_length(struct http_req *req)
{
    struct bytes v = http_req_header(req, "content-length");
    uint64_t n = 0;

    if (v.data == NULL)
        return UINT64_MAX;
    req->malformed = req->malformed || v.len == 0 || v.len > 18;
    for (size_t i = 0; i < v.len && !req->malformed; i++) {
        req->malformed = v.data[i] < '0' || v.data[i] > '9';
        n = n * 10 + (v.data[i] - '0');
    }
    return n;
}

/* The request is not HTTP: its stream ends, the connection goes on. */
static void reset_malformed(struct h2 *h2, struct http_req *req)
{
    h2->conn->server->counters.protocol_errors++;
    nghttp2_submit_rst_stream(h2->session, NGHTTP2_FLAG_NONE, req->stream_id,
                              NGHTTP2_PROTOCOL_ERROR);
    req->discard = true; /* and on_stream_close closes it */
}

static void headers_complete(struct h2 *h2, bool end)
{
    struct http_req *req = h2->cur;

    header_block_over(h2);
    if (req == NULL)
        return;
    if (req->headers_too_large) {
        req->body_complete = end;
        http_conn_report(h2->conn, HTTP_LIMIT_HEADER_BYTES,
                         h2->conn->server->limits.header_bytes_max);
        http_req_refuse(req, 431, NULL);
        return;
    }
    req->body_left = content_length(req);
    if (req->malformed || req->method.len == 0 || req->path.len == 0 || !req->scheme_seen ||
        (end && req->body_left != UINT64_MAX && req->body_left != 0)) {
        reset_malformed(h2, req);
        return;
    }
    http_req_on_headers(req, !end, end ? UINT64_MAX : req->body_left);
    if (end)
        http_req_on_end(req);
}

/* The body is over, with trailers or without. */
static void body_over(struct h2 *h2, struct http_req *req)
{
    if (req->body_left != UINT64_MAX && req->body_left != 0)
        reset_malformed(h2, req);
    else
        http_req_on_end(req);
}

static void calm_down(struct h2 *h2, enum http_limit limit, uint64_t value, const char *text)
{
    if (h2->conn->finish)
        return;
    http_conn_report(h2->conn, limit, value);
    h2->conn->server->counters.protocol_errors++;
    nghttp2_submit_goaway(h2->session, NGHTTP2_FLAG_NONE,
                          nghttp2_session_get_last_proc_stream_id(h2->session),
                          NGHTTP2_ENHANCE_YOUR_CALM, (const uint8_t *)text, strlen(text));
    http_conn_finish(h2->conn);
}

static void on_ping(struct h2 *h2)
{
    const struct http_conn *conn = h2->conn;
    const struct http_limits *limits = &conn->server->limits;
    uint64_t wanted_ms = conn->req_count != 0 ? limits->ping_ms_min : H2_PING_IDLE_MS;
    uint64_t last_ms = h2->ping_ms;

    h2->ping_ms = conn->read_ms;
    if (h2->pings_forgiven) {
        h2->pings_forgiven = false;
        h2->ping_strikes = 0;
        return;
    }
    if (limits->ping_ms_min == 0 || last_ms == 0 || conn->read_ms >= last_ms + wanted_ms)
        return;
    if (++h2->ping_strikes > limits->ping_strikes_max)
        calm_down(h2, HTTP_LIMIT_PINGS, limits->ping_ms_min, "too_many_pings");
}

static void on_reset(struct h2 *h2)
{
    struct http_conn *conn = h2->conn;
    uint64_t per_s_max = conn->server->limits.resets_per_s_max;

    conn->server->counters.resets_received++;
    if (conn->read_ms >= h2->resets_ms + H2_RESET_PERIOD_S * UINT64_C(1000)) {
        h2->resets_ms = conn->read_ms;
        h2->resets = 0;
    }
    if (per_s_max != 0 && ++h2->resets > per_s_max * H2_RESET_PERIOD_S)
        calm_down(h2, HTTP_LIMIT_RESETS, per_s_max, "too_many_resets");
}

static void drain_finally(struct h2 *h2)
{
    if (h2->drain_ms == 0)
        return;
    h2->drain_ms = 0;
    nghttp2_submit_goaway(h2->session, NGHTTP2_FLAG_NONE,
                          nghttp2_session_get_last_proc_stream_id(h2->session), NGHTTP2_NO_ERROR,
                          NULL, 0);
    http_conn_dirty(h2->conn);
}

static int on_frame_recv(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct h2 *h2 = user;
    bool end = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    struct http_req *req;

    switch (frame->hd.type) {
    case NGHTTP2_HEADERS:
        if (frame->headers.cat == NGHTTP2_HCAT_REQUEST) {
            headers_complete(h2, end);
            break;
        }
        /* trailers */
        __attribute__((fallthrough));
    case NGHTTP2_DATA:
        req = stream_req(session, frame->hd.stream_id);
        if (req != NULL && end)
            body_over(h2, req);
        else if (req != NULL && frame->hd.type == NGHTTP2_HEADERS)
            reset_malformed(h2, req); /* trailers that are not the end */
        break;
    case NGHTTP2_SETTINGS:
        if ((frame->hd.flags & NGHTTP2_FLAG_ACK) != 0 && !h2->has_request)
            h2->conn->awaited_settings = true;
        break;
    case NGHTTP2_RST_STREAM:
        on_reset(h2);
        break;
    case NGHTTP2_PING:
        if ((frame->hd.flags & NGHTTP2_FLAG_ACK) == 0)
            on_ping(h2);
        else
            drain_finally(h2);
        break;
    default:
        break;
    }
    return 0;
}

static int on_data_chunk(nghttp2_session *session, uint8_t flags, int32_t stream_id,
                         const uint8_t *data, size_t len, void *user)
{
    struct http_req *req = stream_req(session, stream_id);

    if (req == NULL)
        return 0;
    if (req->body_left != UINT64_MAX) {
        if (len > req->body_left) {
            reset_malformed(user, req);
            return 0;
        }
        req->body_left -= len;
    }
    http_req_on_data(req, data, len);
    return 0;
}

static int on_stream_close(nghttp2_session *session, int32_t stream_id, uint32_t code, void *user)
{
    struct h2 *h2 = user;
    struct http_req *req = stream_req(session, stream_id);

    if (req == NULL)
        return 0;
    if (h2->cur == req)
        header_block_over(h2);
    if (h2->pausing == req)
        h2->pausing = NULL;
    if (h2->framing == req)
        h2->framing = NULL;
    nghttp2_session_set_stream_user_data(session, stream_id, NULL);
    http_req_close(req);
    return 0;
}

static int on_invalid_frame(nghttp2_session *session, const nghttp2_frame *frame, int error,
                            void *user)
{
    struct h2 *h2 = user;
    uint32_t streams_max = h2->conn->server->limits.streams_max;

    h2->conn->server->counters.protocol_errors++;
    if (frame->hd.type != NGHTTP2_HEADERS)
        return 0;
    header_block_over(h2);
    if (h2->conn->req_count >= streams_max)
        http_conn_report(h2->conn, HTTP_LIMIT_STREAMS, streams_max);
    return 0;
}

/* Output. DATA is submitted when there is some, and again when there is more: to let nghttp2 ask in
 * vain, defer the stream and resume it costs a third more. */

static void submit_trailers(struct h2 *h2, const struct http_req *req)
{
    nghttp2_nv inline_nv[H2_NV_INLINE];
    nghttp2_nv *nv = inline_nv;

    assert(req->trailer_count != 0);
    inline_nv[0] = (nghttp2_nv){0};
    if (req->trailer_count > H2_NV_INLINE)
        nv = xreallocarray(NULL, req->trailer_count, sizeof(*nv));
    h2_fill_nv(nv, req->trailers, req->trailer_count);
    nghttp2_submit_trailer(h2->session, req->stream_id, nv, req->trailer_count);
    if (nv != inline_nv)
        free(nv);
}

/* How long the next DATA frame is to be; send_data then writes it. */
static ssize_t read_data(nghttp2_session *session, int32_t stream_id, uint8_t *to, size_t len,
                         uint32_t *flags, nghttp2_data_source *source, void *user)
{
    struct h2 *h2 = user;
    struct http_req *req = source->ptr;
    size_t n = MIN(req->queued, len);

    assert(n > 0 || req->ended);
    if (req->rst_sent)
        return NGHTTP2_ERR_DEFERRED; /* its queue is gone, and it must not seem complete */
    h2->framing = req;
    h2->framing_bytes = n;
    *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    if (n < req->queued)
        return (ssize_t)n;
    *flags |= NGHTTP2_DATA_FLAG_EOF;
    if (!req->ended || req->trailer_count != 0)
        *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
    if (!req->ended)
        h2->pausing = req;
    else if (req->trailer_count != 0)
        submit_trailers(h2, req);
    return (ssize_t)n;
}

static void submit_data(struct h2 *h2, struct http_req *req)
{
    nghttp2_data_provider provider = {.source.ptr = req, .read_callback = read_data};

    /* Fails only when the stream is gone, and then on_stream_close is on its way. */
    nghttp2_submit_data(h2->session, NGHTTP2_FLAG_END_STREAM, req->stream_id, &provider);
}

static int on_frame_send(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct h2 *h2 = user;
    struct http_req *req;

    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA)
        return 0;
    h2->pings_forgiven = true;
    if (frame->hd.type == NGHTTP2_DATA && h2->pausing != NULL) {
        req = TAKE(h2->pausing);
        if (req->queued > 0 || req->ended) /* since read_data */
            submit_data(h2, req);
        else
            req->paused = true;
        return 0;
    }
    if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) == 0)
        return 0;
    req = stream_req(session, frame->hd.stream_id);
    /* Answered before the request was complete: ask the client to stop sending (RFC 9113
     * section 8.1). curl 7.88 takes that for an error and drops the response, so a short rest of
     * known length is skipped instead. */
    if (req != NULL && !req->body_complete && req->body_left > H2_SKIP_BYTES_MAX)
        nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, frame->hd.stream_id,
                                  NGHTTP2_NO_ERROR);
    return 0;
}

static int send_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *head,
                     size_t len, nghttp2_data_source *source, void *user)
{
    struct h2 *h2 = user;
    struct http_req *req = source->ptr;
    struct http_conn *conn = h2->conn;
    struct http_scratch *s = &conn->server->scratch;

    if (http_scratch_full(s))
        return NGHTTP2_ERR_WOULDBLOCK;
    assert(frame->data.padlen == 0);
    http_scratch_copy(s, head, 9);
    assert(len <= req->queued);
    req->queued -= len;
    conn->queued -= len;
    conn->queued_shared -= http_scratch_take(s, &req->chunks, len, &conn->spent);
    h2->framing = NULL;
    h2->data_ms = req->progress_ms = loop_now_ms(conn->server->loop);
    if (req->queued == 0 && req->drain_due && !req->ended)
        list_push_back(&h2->drained, &req->drain_link);
    return 0;
}

static int h2_produce(struct http_conn *conn, struct http_scratch *s, bool *more)
{
    struct h2 *h2 = conn->proto_state;

    if (h2_session_produce(h2->session, s) < 0)
        return -EPROTO;
    *more = http_scratch_full(s);
    return 0;
}

static int h2_flushed(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;
    struct list due;

    if (!list_empty(&h2->drained)) {
        due = h2->drained;
        due.next->prev = &due;
        due.prev->next = &due;
        list_init(&h2->drained);
        for (struct list *it; (it = list_pop_front(&due)) != NULL;) {
            struct http_req *req = LIST_ENTRY(it, struct http_req, drain_link);

            if (req->queued == 0)
                http_req_on_drained(req);
        }
    }
    if (!nghttp2_session_want_read(h2->session) && !nghttp2_session_want_write(h2->session))
        http_conn_finish(conn);
    return 0;
}

static const struct http_header *status_header(struct http_req *req, int status)
{
    struct http_header *h = http_req_alloc(req, sizeof(*h) + 4);
    char *text = (char *)(h + 1);

    text[0] = (char)('0' + status / 100 % 10);
    text[1] = (char)('0' + status / 10 % 10);
    text[2] = (char)('0' + status % 10);
    *h = (struct http_header){BYTES_LIT(":status"), bytes_of(text, 3)};
    return h;
}

/* headers: kept until the frame is made */
static void submit_response(struct h2 *h2, struct http_req *req, int status,
                            const struct http_header *headers, size_t count, uint64_t length,
                            bool end)
{
    nghttp2_nv inline_nv[H2_NV_INLINE];
    nghttp2_nv *nv = inline_nv;
    size_t n = 0;

    if (count + 2 > H2_NV_INLINE)
        nv = xreallocarray(NULL, count + 2, sizeof(*nv));
    n += h2_fill_nv(nv, status_header(req, status), 1);
    n += h2_fill_nv(nv + n, headers, count);
    if (length != UINT64_MAX) {
        char *text = http_req_alloc(req, 21);
        const struct http_header h = {
            BYTES_LIT("content-length"),
            bytes_of(text, (size_t)snprintf(text, 21, "%llu", (unsigned long long)length)),
        };

        n += h2_fill_nv(nv + n, &h, 1);
    }
    nghttp2_submit_headers(h2->session, end ? NGHTTP2_FLAG_END_STREAM : NGHTTP2_FLAG_NONE,
                           req->stream_id, NULL, nv, n, NULL);
    if (nv != inline_nv)
        free(nv);
}

/* What stays until the frames are made. */
static const struct http_header *
keep_headers(struct http_req *req, const struct http_header *headers, size_t count, bool is_static)
{
    return is_static ? headers : http_req_copy_headers(req, headers, count);
}

/* From now on this stream takes turns with others, one DATA frame each. */
static void take_turns(struct h2 *h2, const struct http_req *req)
{
    nghttp2_extpri pri = {.urgency = NGHTTP2_EXTPRI_DEFAULT_URGENCY, .inc = 1};

    nghttp2_session_change_extpri_stream_priority(h2->session, req->stream_id, &pri, 1);
}

static void push_chunk(struct http_req *req, struct http_chunk *c)
{
    struct http_conn *conn = req->conn;

    if (req->queued == 0)
        req->progress_ms = loop_now_ms(conn->server->loop);
    if (conn->queued == 0)
        ((struct h2 *)conn->proto_state)->data_ms = req->progress_ms;
    http_chunk_push(&req->chunks, c);
    req->queued += c->len;
    conn->queued += c->len;
}

static void push_large(struct http_req *req, struct bytes data)
{
    for (size_t at = 0; at < data.len; at += H2_CHUNK_BYTES_MAX) {
        struct bytes part =
            bytes_of(data.data + at, MIN(data.len - at, (size_t)H2_CHUNK_BYTES_MAX));

        push_chunk(req, http_chunk_new(&req->conn->server->blocks, &part, 1, part.len));
    }
}

static void push_pieces(struct http_req *req, const struct bytes *pieces, size_t count, size_t len)
{
    struct http_chunk *c;

    if (len > (size_t)2 * H2_CHUNK_BYTES_MAX) {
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

static void h2_respond(struct http_req *req, const struct http_response *r)
{
    struct h2 *h2 = req->conn->proto_state;
    size_t len = http_pieces_len(r->body, r->body_count);
    bool no_body = req->head || r->status == 204 || r->status == 304;
    bool has_body = !no_body && (len != 0 || r->trailer_count != 0);
    uint64_t length = r->trailer_count != 0 || (no_body && !req->head) ||
                              (len == 0 && !req->head && r->status == 200)
                          ? UINT64_MAX
                          : len;

    submit_response(h2, req, r->status,
                    keep_headers(req, r->headers, r->header_count, r->headers_static),
                    r->header_count, length, !has_body);
    if (!has_body)
        return;
    if (len != 0)
        push_pieces(req, r->body, r->body_count, len);
    submit_data(h2, req);
    if (len > H2_FRAME_BYTES)
        take_turns(h2, req);
    if (r->trailer_count != 0) {
        req->trailers = keep_headers(req, r->trailers, r->trailer_count, r->headers_static);
        req->trailer_count = r->trailer_count;
    }
}

static void h2_begin(struct http_req *req, int status, const struct http_header *headers,
                     size_t count)
{
    struct h2 *h2 = req->conn->proto_state;

    submit_response(h2, req, status, http_req_copy_headers(req, headers, count), count, UINT64_MAX,
                    req->head);
    req->paused = !req->head;
    take_turns(h2, req);
}

static void h2_resume(struct http_req *req)
{
    struct h2 *h2 = req->conn->proto_state;

    if (!req->paused)
        return;
    req->paused = false;
    submit_data(h2, req);
}

static void h2_data(struct http_req *req, const struct bytes *pieces, size_t count, size_t len)
{
    push_pieces(req, pieces, count, len);
    h2_resume(req);
}

static void h2_data_shared(struct http_req *req, struct shared_bytes *shared, size_t off,
                           size_t len)
{
    push_chunk(req, http_chunk_new_shared(&req->conn->server->blocks, shared, off, len));
    req->conn->queued_shared += len;
    h2_resume(req);
}

static void h2_end(struct http_req *req, const struct http_header *trailers, size_t count)
{
    if (count != 0) {
        req->trailers = http_req_copy_headers(req, trailers, count);
        req->trailer_count = count;
    }
    h2_resume(req);
}

/* The queue goes at once, since RST_STREAM may wait long for a full socket. Only a frame that
 * nghttp2 has already sized must still be sent. */
static void h2_reset(struct http_req *req, enum http_reset code)
{
    struct h2 *h2 = req->conn->proto_state;
    CLEANUP(buf_fini) struct buf frame = BUF_INIT;
    size_t len = h2->framing == req ? h2->framing_bytes : 0;

    for (const struct http_chunk *c = req->chunks.head; frame.len < len; c = c->next)
        buf_append(&frame, c->data + c->off, MIN(c->len - c->off, len - frame.len));
    http_req_drop_queue(req);
    push_large(req, buf_bytes(&frame));
    nghttp2_submit_rst_stream(h2->session, NGHTTP2_FLAG_NONE, req->stream_id, (uint32_t)code);
}

/* A stream with an open window only waits for its share of a connection that may be busy. */
static uint64_t h2_stalled_since_ms(const struct http_req *req)
{
    const struct h2 *h2 = req->conn->proto_state;

    if (nghttp2_session_get_stream_remote_window_size(h2->session, req->stream_id) <= 0)
        return req->progress_ms;
    return MAX(h2->data_ms, req->conn->socket_full ? req->conn->write_ms : 0);
}

/* Queued DATA is no reason to stop reading: other streams' requests would wait behind it. */
static bool h2_is_backlogged(const struct http_conn *conn)
{
    const struct h2 *h2 = conn->proto_state;

    return nghttp2_session_get_outbound_queue_size(h2->session) > H2_BACKLOG_FRAMES_MAX;
}

static void h2_proceed(struct http_req *req)
{
    struct h2 *h2 = req->conn->proto_state;
    const struct http_header status = HTTP_HEADER(":status", "100");
    nghttp2_nv nv;

    h2_fill_nv(&nv, &status, 1);
    nghttp2_submit_headers(h2->session, NGHTTP2_FLAG_NONE, req->stream_id, NULL, &nv, 1, NULL);
    http_conn_dirty(req->conn);
}

static void h2_release(struct http_req *req)
{
    for (size_t i = 0; i < ARRAY_LEN(req->pseudo_refs); i++)
        if (req->pseudo_refs[i] != NULL)
            nghttp2_rcbuf_decref(req->pseudo_refs[i]);
    for (size_t i = 0; i < req->field_count; i++) {
        nghttp2_rcbuf_decref(req->fields[i].name_ref);
        nghttp2_rcbuf_decref(req->fields[i].value_ref);
    }
}

/* The connection */

static int h2_input(struct http_conn *conn, const uint8_t *data, size_t len)
{
    struct h2 *h2 = conn->proto_state;
    ssize_t n = nghttp2_session_mem_recv(h2->session, data, len);

    /* also for window updates and acknowledgements that nobody else asks to send */
    if (nghttp2_session_want_write(h2->session) || !nghttp2_session_want_read(h2->session))
        http_conn_dirty(conn);
    return n < 0 ? -EPROTO : 0;
}

static void h2_eof(struct http_conn *conn)
{
    http_conn_doom(conn);
}

static void h2_tick(struct http_conn *conn, uint64_t now_ms)
{
    struct h2 *h2 = conn->proto_state;
    const struct http_limits *limits = &conn->server->limits;

    if (h2->drain_ms != 0 && now_ms >= h2->drain_ms + H2_DRAIN_NOTICE_MS)
        drain_finally(h2);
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
        nghttp2_submit_ping(h2->session, NGHTTP2_FLAG_NONE, NULL);
        http_conn_dirty(conn);
    }
}

static void h2_drain(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;

    if (h2->went_away)
        return;
    /* RFC 9113 section 6.8: first a notice, then, when the client must have seen it, the real last
     * stream. */
    h2->drain_ms = loop_now_ms(conn->server->loop) + 1;
    nghttp2_submit_shutdown_notice(h2->session);
    nghttp2_submit_ping(h2->session, NGHTTP2_FLAG_NONE, NULL);
    http_conn_dirty(conn);
}

/* gRPC's C library repeats only calls above the last stream of a GOAWAY, not refused streams. */
static bool h2_go_away(struct http_req *req)
{
    struct h2 *h2 = req->conn->proto_state;
    int32_t last = nghttp2_session_get_last_proc_stream_id(h2->session);

    if (h2->went_away || req->conn->draining)
        return false;
    h2->went_away = true;
    nghttp2_submit_goaway(h2->session, NGHTTP2_FLAG_NONE,
                          req->stream_id == last ? MAX(last - 2, 0) : last, NGHTTP2_NO_ERROR, NULL,
                          0);
    return true;
}

static nghttp2_session_callbacks *make_callbacks(void)
{
    nghttp2_session_callbacks *cb;

    if (nghttp2_session_callbacks_new(&cb) != 0)
        PANIC("out of memory");
    nghttp2_session_callbacks_set_on_begin_headers_callback(cb, on_begin_headers);
    nghttp2_session_callbacks_set_on_header_callback2(cb, on_header);
    nghttp2_session_callbacks_set_on_frame_recv_callback(cb, on_frame_recv);
    nghttp2_session_callbacks_set_on_invalid_frame_recv_callback(cb, on_invalid_frame);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(cb, on_data_chunk);
    nghttp2_session_callbacks_set_on_stream_close_callback(cb, on_stream_close);
    nghttp2_session_callbacks_set_on_frame_send_callback(cb, on_frame_send);
    nghttp2_session_callbacks_set_send_data_callback(cb, send_data);
    return cb;
}

static nghttp2_option *make_options(void)
{
    nghttp2_option *o;

    if (nghttp2_option_new(&o) != 0)
        PANIC("out of memory");
    nghttp2_option_set_no_closed_streams(o, 1);
    nghttp2_option_set_no_http_messaging(o, 1); /* see take_pseudo_field */
    nghttp2_option_set_stream_reset_rate_limit(o, UINT32_MAX, UINT32_MAX); /* see on_reset */
    return o;
}

static void submit_settings(struct h2 *h2)
{
    const struct http_limits *limits = &h2->conn->server->limits;
    nghttp2_settings_entry iv[4];
    size_t n = 0;

    iv[n++] = (nghttp2_settings_entry){NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1};
    iv[n++] =
        (nghttp2_settings_entry){NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, H2_STREAM_WINDOW_BYTES};
    iv[n++] = (nghttp2_settings_entry){NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE,
                                       (uint32_t)MIN(limits->header_bytes_max, (size_t)UINT32_MAX)};
    if (limits->streams_max != UINT32_MAX)
        iv[n++] =
            (nghttp2_settings_entry){NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits->streams_max};
    nghttp2_submit_settings(h2->session, NGHTTP2_FLAG_NONE, iv, n);
    nghttp2_session_set_local_window_size(h2->session, NGHTTP2_FLAG_NONE, 0, H2_CONN_WINDOW_BYTES);
}

static int h2_start(struct http_conn *conn)
{
    struct h2 *h2 = xcalloc(1, sizeof(*h2));
    nghttp2_session_callbacks *callbacks = make_callbacks();
    nghttp2_option *options = make_options();
    nghttp2_mem mem = h2_memory(&conn->server->blocks);
    int r = nghttp2_session_server_new3(&h2->session, callbacks, h2, options, &mem);

    nghttp2_session_callbacks_del(callbacks);
    nghttp2_option_del(options);
    if (r != 0)
        PANIC("nghttp2_session_server_new3: %s", nghttp2_strerror(r));
    h2->conn = conn;
    list_init(&h2->drained);
    conn->proto_state = h2;
    conn->deadline_ms = 0;
    submit_settings(h2);
    http_steer_hold(conn);
    http_conn_dirty(conn);
    return 0;
}

static void h2_fini(struct http_conn *conn)
{
    struct h2 *h2 = conn->proto_state;

    for (size_t i = 0; i < H2_FIELDS_KNOWN; i++)
        forget_field(&h2->known[i]);
    nghttp2_session_del(h2->session); /* calls nothing back */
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
    .stalled_since_ms = h2_stalled_since_ms,
    .is_backlogged = h2_is_backlogged,
    .proceed = h2_proceed,
    .release = h2_release,
};
