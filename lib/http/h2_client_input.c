/*
 * The frames that a client receives (RFC 9113). A malformed response ends its call with -EPROTO, and a
 * malformed frame ends the connection. A handler may cancel any call, but the call's memory stays until
 * the flush hook, so has_stream tells afterwards whether it is still open.
 */
#include "lib/http/h2_client.h"
#include "lib/http/http_client_internal.h"

#include <errno.h>
#include <string.h>
#include "lib/http/h2_fields.h"

enum {
    ID_MASK = 0x7fffffff,
    WINDOW_MAX = 0x7fffffff,
    ACKS_MAX = 10000,          /* for a server that sends pings and does not read */
    BLOCK_BYTES_MAX = 1 << 20, /* must be decoded even if it is too large for its call */
};

struct frame {
    uint8_t type, flags;
    uint32_t id;
    struct bytes payload;
};

/* ---- responses ---- */

static void malformed(struct h2c *h2, struct http_call *call)
{
    h2c_reset(h2, call, -EPROTO, NGHTTP2_PROTOCOL_ERROR);
}

/* A request that is still being sent ends by itself, or by the server's RST_STREAM. */
static void end_response(struct h2c *h2, struct http_call *call)
{
    if (call->length_left != UINT64_MAX && call->length_left != 0) {
        malformed(h2, call);
        return;
    }
    call->answer_over = true;
    if (!call->request_over)
        return;
    h2c_forget(h2, call);
    http_call_over(call, 0);
}

static bool parse_number(struct bytes text, uint64_t *ret)
{
    uint64_t n = 0;

    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9')
            return false;
        n = n * 10 + (uint64_t)(text.data[i] - '0');
    }
    *ret = n;
    return text.len != 0 && text.len <= 18;
}

static bool take_status(struct http_call *call, struct bytes name, struct bytes value)
{
    uint64_t status;

    if (call->status != 0 || call->field_count != 0 || !bytes_eq(name, BYTES_LIT(":status")) ||
        !parse_number(value, &status) || status < 100 || status > 599 || status == 101)
        return false;
    call->status = (int)status;
    return true;
}

/* RFC 9113 section 8.2.1. A proxy may write the field into an HTTP/1.1 message. */
static bool take_field(struct http_call *call, struct bytes name, struct bytes value)
{
    struct http_field *f;
    uint8_t *text;

    if (!nghttp2_check_header_name(name.data, name.len) ||
        !nghttp2_check_header_value(value.data, value.len))
        return false;
    if (!call->headers_told && bytes_eq(name, BYTES_LIT("content-length")) &&
        !parse_number(value, &call->length_left))
        return false;
    text = http_call_alloc(call, name.len + value.len);
    memcpy(text, name.data, name.len);
    if (value.len != 0)
        memcpy(text + name.len, value.data, value.len);
    f = http_call_add_field(call);
    f->name = bytes_of(text, name.len);
    f->value = bytes_of(text + name.len, value.len);
    return true;
}

static void on_field(void *user, struct bytes name, struct bytes value)
{
    struct http_call *call = user;

    if (call == NULL || call->headers_bad)
        return;
    call->header_bytes += name.len + value.len + HTTP_HEADER_OVERHEAD;
    call->headers_bad =
        call->header_bytes > call->client->header_bytes_max || name.len == 0 ||
        !(name.data[0] == ':' ? take_status(call, name, value) : take_field(call, name, value));
}

static int on_block(struct h2c *h2, uint32_t id, uint8_t flags, struct bytes block)
{
    struct http_call *call = *h2c_slot(h2, id);
    bool ends = (flags & NGHTTP2_FLAG_END_STREAM) != 0;

    if (h2_fields_read(h2->decoder, block, on_field, call) != 0)
        return -EPROTO;
    if (call == NULL)
        return 0;
    if (call->headers_bad || call->status == 0 || call->answer_over ||
        (call->headers_told ? !ends : ends && call->status < 200)) {
        malformed(h2, call);
    } else if (call->headers_told) {
        http_call_on_trailers(call);
    } else if (call->status < 200) { /* the response is yet to come */
        call->status = 0;
        call->field_count = 0;
        call->length_left = UINT64_MAX;
    } else {
        if (call->head || call->status == 204 || call->status == 304)
            call->length_left = 0;
        call->trailer_start = call->field_count;
        http_call_on_headers(call, call->status);
    }
    if (ends && call->has_stream)
        end_response(h2, call);
    return 0;
}

/* Removes the padding, and `skip` bytes before the content. */
static bool unpad(struct frame *f, size_t skip)
{
    size_t padding = 0;

    if ((f->flags & NGHTTP2_FLAG_PADDED) != 0) {
        padding = f->payload.len != 0 ? f->payload.data[0] : 0;
        skip++;
    }
    if (skip + padding > f->payload.len)
        return false;
    f->payload = bytes_of(f->payload.data + skip, f->payload.len - skip - padding);
    return true;
}

static int on_headers(struct h2c *h2, struct frame *f)
{
    if (!unpad(f, (f->flags & NGHTTP2_FLAG_PRIORITY) != 0 ? 5 : 0))
        return -EPROTO;
    if ((f->flags & NGHTTP2_FLAG_END_HEADERS) != 0)
        return on_block(h2, f->id, f->flags, f->payload);
    h2->block_id = f->id;
    h2->block_flags = f->flags;
    buf_append_bytes(&h2->block, f->payload);
    return 0;
}

static int on_continuation(struct h2c *h2, const struct frame *f)
{
    int r;

    if (f->type != NGHTTP2_CONTINUATION || f->id != h2->block_id || h2->block.len > BLOCK_BYTES_MAX)
        return -EPROTO;
    buf_append_bytes(&h2->block, f->payload);
    if ((f->flags & NGHTTP2_FLAG_END_HEADERS) == 0)
        return 0;
    h2->block_id = 0;
    r = on_block(h2, f->id, h2->block_flags, buf_bytes(&h2->block));
    buf_clear(&h2->block);
    buf_trim(&h2->block, 0);
    return r;
}

/* The connection's window is returned at once, so a paused call holds only that of its stream. */
static int on_data(struct h2c *h2, struct frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);
    uint32_t len = (uint32_t)f->payload.len;

    if (!unpad(f, 0))
        return -EPROTO;
    h2->recv_credit += len;
    if (h2->recv_credit >= h2->recv_window / 2) {
        h2c_put_number(h2, NGHTTP2_WINDOW_UPDATE, 0, h2->recv_credit);
        h2->recv_credit = 0;
    }
    if (call == NULL)
        return 0;
    call->recv_used += len;
    if (!call->headers_told || call->answer_over || f->payload.len > call->length_left ||
        call->recv_used > MAX(h2->stream_recv_window, (uint32_t)NGHTTP2_INITIAL_WINDOW_SIZE)) {
        malformed(h2, call);
        return 0;
    }
    if (call->length_left != UINT64_MAX)
        call->length_left -= f->payload.len;
    h2c_consumed(call, call->paced ? len - f->payload.len : len);
    http_call_on_data(call, f->payload.data, f->payload.len);
    if ((f->flags & NGHTTP2_FLAG_END_STREAM) != 0 && call->has_stream)
        end_response(h2, call);
    return 0;
}

static int on_reset(struct h2c *h2, const struct frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);

    if (f->payload.len != 4)
        return -EPROTO;
    if (call == NULL)
        return 0;
    call->reset_code = wire_load_be32(f->payload.data);
    h2->client->load.refusals_total += call->reset_code == NGHTTP2_REFUSED_STREAM;
    h2c_forget(h2, call);
    http_call_over(call, call->answer_over ? 0 : -ECONNRESET);
    return 0;
}

/* ---- the connection ---- */

static int acknowledge(struct h2c *h2, uint8_t type, struct bytes payload)
{
    h2c_put_frame(h2, type, NGHTTP2_FLAG_ACK, 0, payload);
    return ++h2->acks <= ACKS_MAX ? 0 : -EPROTO;
}

static void set_stream_windows(struct h2c *h2, uint32_t window)
{
    LIST_FOREACH(it, &h2->client->calls) {
        struct http_call *call = LIST_ENTRY(it, struct http_call, link);

        if (!call->has_stream)
            continue;
        call->send_window += window - h2->stream_send_window;
        h2c_schedule(h2, call);
    }
    h2->stream_send_window = window;
}

static int on_settings(struct h2c *h2, const struct frame *f)
{
    struct http_client *client = h2->client;
    bool is_first = !h2->has_settings;
    int r;

    if (f->payload.len % 6 != 0)
        return -EPROTO;
    if ((f->flags & NGHTTP2_FLAG_ACK) != 0)
        return 0;
    if (is_first)
        h2->streams_max = UINT32_MAX;
    h2->has_settings = true;
    for (const uint8_t *p = f->payload.data; p < f->payload.data + f->payload.len; p += 6) {
        unsigned int id = (unsigned int)p[0] << 8 | p[1];
        uint32_t value = wire_load_be32(p + 2);

        if (id == NGHTTP2_SETTINGS_HEADER_TABLE_SIZE)
            h2_encoder_set_table_limit(&h2->encoder, value);
        else if (id == NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS)
            h2->streams_max = value;
        else if (id == NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE && value > WINDOW_MAX)
            return -EPROTO;
        else if (id == NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE)
            set_stream_windows(h2, value);
    }
    r = acknowledge(h2, NGHTTP2_SETTINGS, BYTES_EMPTY);
    if (r == 0 && is_first && client->on_settings != NULL) {
        client->depth++;
        client->on_settings(client->user, client);
        client->depth--;
    }
    return r;
}

static int on_window_update(struct h2c *h2, const struct frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);
    int64_t *window = call != NULL ? &call->send_window : &h2->send_window;
    uint32_t increment = f->payload.len == 4 ? wire_load_be32(f->payload.data) & WINDOW_MAX : 0;

    if (increment == 0)
        return -EPROTO;
    if (call == NULL && f->id != 0)
        return 0;
    *window += increment;
    if (call != NULL)
        h2c_schedule(h2, call);
    else if (!list_empty(&h2->sending))
        http_client_dirty(h2->client);
    return *window <= WINDOW_MAX ? 0 : -EPROTO;
}

static int on_goaway(struct h2c *h2, const struct frame *f)
{
    uint32_t last_id;

    if (f->payload.len < 8)
        return -EPROTO;
    last_id = wire_load_be32(f->payload.data) & ID_MASK;
    LIST_FOREACH_SAFE(it, tmp, &h2->client->calls) {
        struct http_call *call = LIST_ENTRY(it, struct http_call, link);

        /* Frames that are made cannot be taken back, so only the server's word counts for those. */
        if (!call->has_stream || call->stream_id > last_id)
            h2c_refuse(h2, call);
    }
    http_client_on_goaway(h2->client);
    http_client_dirty(h2->client);
    return 0;
}

static int on_stream_frame(struct h2c *h2, struct frame *f)
{
    if (f->id % 2 == 0 || f->id >= h2->next_id)
        return -EPROTO;
    if (f->type == NGHTTP2_DATA)
        return on_data(h2, f);
    return f->type == NGHTTP2_HEADERS ? on_headers(h2, f) : on_reset(h2, f);
}

static int on_frame(struct h2c *h2, const uint8_t *head, size_t len)
{
    struct frame f = {.type = head[3],
                      .flags = head[4],
                      .id = wire_load_be32(head + 5) & ID_MASK,
                      .payload = bytes_of(head + H2C_HEAD_BYTES, len)};

    if (h2->block_id != 0)
        return on_continuation(h2, &f);
    if (!h2->has_settings && f.type != NGHTTP2_SETTINGS)
        return -EPROTO;
    switch (f.type) {
    case NGHTTP2_DATA:
    case NGHTTP2_HEADERS:
    case NGHTTP2_RST_STREAM:
        return on_stream_frame(h2, &f);
    case NGHTTP2_SETTINGS:
        return f.id == 0 ? on_settings(h2, &f) : -EPROTO;
    case NGHTTP2_PING:
        if (f.id != 0 || len != 8)
            return -EPROTO;
        return (f.flags & NGHTTP2_FLAG_ACK) != 0 ? 0 : acknowledge(h2, NGHTTP2_PING, f.payload);
    case NGHTTP2_GOAWAY:
        return f.id == 0 ? on_goaway(h2, &f) : -EPROTO;
    case NGHTTP2_WINDOW_UPDATE:
        return on_window_update(h2, &f);
    case NGHTTP2_PUSH_PROMISE:
    case NGHTTP2_CONTINUATION:
        return -EPROTO;
    default:
        return 0; /* RFC 9113 section 5.5 */
    }
}

/* Of the frame that `data` begins with, as far as that is known. */
static size_t frame_bytes(struct bytes data)
{
    return H2C_HEAD_BYTES + (data.len >= H2C_HEAD_BYTES ? wire_load_be32(data.data) >> 8 : 0);
}

/* Only a frame that is split between two reads is copied. */
int h2c_input(struct http_client *client, const uint8_t *data, size_t len)
{
    struct h2c *h2 = client->proto_state;
    int r = 0;

    while (len != 0 && r == 0) {
        size_t n = frame_bytes(h2->rest.len != 0 ? buf_bytes(&h2->rest) : bytes_of(data, len));

        if (n > H2C_HEAD_BYTES + H2C_FRAME_BYTES)
            return -EPROTO;
        if (h2->rest.len == 0 && n <= len) {
            r = on_frame(h2, data, n - H2C_HEAD_BYTES);
        } else {
            n = MIN(n - h2->rest.len, len);
            buf_append(&h2->rest, data, n);
            if (h2->rest.len == frame_bytes(buf_bytes(&h2->rest))) {
                r = on_frame(h2, h2->rest.data, h2->rest.len - H2C_HEAD_BYTES);
                buf_clear(&h2->rest);
            }
        }
        data += n;
        len -= n;
    }
    return r;
}
