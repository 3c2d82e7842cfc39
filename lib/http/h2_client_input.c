/*
 * The frames that a client receives (RFC 9113). A malformed response ends its call with -EPROTO, and a
 * malformed frame ends the connection. A handler may cancel any call, but the call's memory stays until
 * the flush hook, so has_stream tells afterwards whether it is still open.
 */
#include "lib/http/h2_client.h"
#include "lib/http/http_client_internal.h"

#include <errno.h>
#include <string.h>

enum { ACKS_MAX = 10000 }; /* for a server that sends pings and does not read */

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

/* The call takes the reference to the block. */
static void take_fields(struct http_call *call, struct h2_block *block)
{
    call->blocks[call->headers_told] = block;
    for (size_t i = 0; i < block->count; i++)
        *http_call_add_field(call) = block->fields[i];
}

static bool suits_call(const struct http_call *call, const struct h2_block *b, bool ends)
{
    if (b->is_malformed || call->header_bytes > call->client->header_bytes_max || call->answer_over)
        return false;
    if (call->headers_told)
        return ends && b->status == 0;
    return b->status >= (ends ? 200 : 100);
}

/* Responses mostly come in the order of their requests. A wrong guess does no harm. */
static void prefetch_next(const struct h2c *h2, uint32_t id)
{
    const struct http_call *next = *h2c_bucket(h2, id + 2), *later = *h2c_bucket(h2, id + 4);

    if (later != NULL)
        http_prefetch(later, offsetof(struct http_call, inline_fields[2]));
    for (size_t i = 0; next != NULL && i < HTTP_CALL_STATES; i++)
        http_prefetch(next->state[i].data, next->state[i].len);
}

static uint32_t on_headers(struct h2c *h2, const struct h2_frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);
    struct h2_block *b = h2_decode(&h2->decoder, f->payload);
    bool ends = (f->flags & NGHTTP2_FLAG_END_STREAM) != 0;

    if (b == NULL)
        return NGHTTP2_COMPRESSION_ERROR;
    if (call != NULL) {
        call->header_bytes += b->bytes;
        if (!suits_call(call, b, ends))
            malformed(h2, TAKE(call));
    }
    if (call == NULL || (!call->headers_told && b->status < 200)) {
        h2_block_unref(b);
        return 0;
    }
    take_fields(call, b);
    if (call->headers_told) {
        http_call_on_trailers(call);
    } else {
        prefetch_next(h2, f->id);
        call->length_left = call->head || b->status == 204 || b->status == 304 ? 0 : b->length;
        call->trailer_start = call->field_count;
        http_call_on_headers(call, b->status);
    }
    if (ends && call->has_stream)
        end_response(h2, call);
    return 0;
}

/* The connection's window is returned at once, so a paused call holds only that of its stream. */
static uint32_t on_data(struct h2c *h2, const struct h2_frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);
    uint32_t len = f->window_bytes;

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

static uint32_t on_reset(struct h2c *h2, const struct h2_frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);

    if (call == NULL)
        return 0;
    call->reset_code = wire_load_be32(f->payload.data);
    h2->client->load.refusals_total += call->reset_code == NGHTTP2_REFUSED_STREAM;
    h2c_forget(h2, call);
    http_call_over(call, call->answer_over ? 0 : -ECONNRESET);
    return 0;
}

/* ---- the connection ---- */

static uint32_t acknowledge(struct h2c *h2, uint8_t type, struct bytes payload)
{
    h2c_put_frame(h2, type, NGHTTP2_FLAG_ACK, 0, payload);
    return ++h2->acks <= ACKS_MAX ? 0 : NGHTTP2_ENHANCE_YOUR_CALM;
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

static uint32_t on_settings(struct h2c *h2, const struct h2_frame *f)
{
    struct http_client *client = h2->client;
    bool is_first = !h2->has_settings;
    uint32_t r;

    if ((f->flags & NGHTTP2_FLAG_ACK) != 0)
        return 0;
    if (is_first)
        h2->streams_max = UINT32_MAX;
    h2->has_settings = true;
    for (const uint8_t *p = f->payload.data; p < bytes_end(f->payload); p += 6) {
        unsigned int id = (unsigned int)p[0] << 8 | p[1];
        uint32_t value = wire_load_be32(p + 2);

        if (id == NGHTTP2_SETTINGS_HEADER_TABLE_SIZE)
            h2_encoder_set_table_limit(&h2->encoder, value);
        else if (id == NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS)
            h2->streams_max = value;
        else if (id == NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE && value > H2_WINDOW_MAX)
            return NGHTTP2_FLOW_CONTROL_ERROR;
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

static uint32_t on_window_update(struct h2c *h2, const struct h2_frame *f)
{
    struct http_call *call = *h2c_slot(h2, f->id);
    int64_t *window = call != NULL ? &call->send_window : &h2->send_window;
    uint32_t increment = wire_load_be32(f->payload.data) & H2_WINDOW_MAX;

    if (call == NULL && f->id != 0)
        return 0;
    *window += increment;
    if (call != NULL)
        h2c_schedule(h2, call);
    else if (!list_empty(&h2->sending))
        http_client_dirty(h2->client);
    return *window <= H2_WINDOW_MAX ? 0 : NGHTTP2_FLOW_CONTROL_ERROR;
}

static uint32_t on_goaway(struct h2c *h2, const struct h2_frame *f)
{
    uint32_t last_id = wire_load_be32(f->payload.data) & H2_ID_MAX;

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

static uint32_t on_frame(void *user, const struct h2_frame *f)
{
    struct h2c *h2 = user;
    bool is_idle = f->id % 2 == 0 || f->id >= h2->next_id;

    switch (f->type) {
    case NGHTTP2_DATA:
        return is_idle ? NGHTTP2_PROTOCOL_ERROR : on_data(h2, f);
    case NGHTTP2_HEADERS:
        return is_idle ? NGHTTP2_PROTOCOL_ERROR : on_headers(h2, f);
    case NGHTTP2_RST_STREAM:
        return is_idle ? NGHTTP2_PROTOCOL_ERROR : on_reset(h2, f);
    case NGHTTP2_SETTINGS:
        return on_settings(h2, f);
    case NGHTTP2_PING:
        return (f->flags & NGHTTP2_FLAG_ACK) != 0 ? 0 : acknowledge(h2, NGHTTP2_PING, f->payload);
    case NGHTTP2_GOAWAY:
        return on_goaway(h2, f);
    case NGHTTP2_WINDOW_UPDATE:
        return on_window_update(h2, f);
    default:
        return 0;
    }
}

int h2c_input(struct http_client *client, const uint8_t *data, size_t len)
{
    struct h2c *h2 = client->proto_state;

    return h2_read(&h2->reader, bytes_of(data, len), on_frame, h2) == 0 ? 0 : -EPROTO;
}
