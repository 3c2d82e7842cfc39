/*
 * HTTP/2 for a client connection: requests and their data (RFC 9113).
 *
 * A call usually gets its stream at once, and its headers and a small body
 * go straight into the output. Only a call that must wait has its fields copied. Larger bodies are sent
 * at the flush, one frame of each stream in turn.
 */
#include "lib/http/h2_client.h"
#include "lib/http/http_client_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"

enum {
    STREAMS_BEFORE_SETTINGS = 100, /* RFC 9113 section 6.5.2 recommends no less */
    BLOCK_BYTES_MAX = 1 << 20,     /* must be decoded even if it is too large for its call */
    BUCKETS_MIN = 16,
    PSEUDO_FIELDS = 4,
    OUT_KEEP_BYTES = 128 * 1024,
};

/* ---- requests ---- */

static void open_stream(struct h2c *h2, struct http_call *call, const struct http_header *pseudo,
                        const struct http_header *fields, size_t count, bool has_body)
{
    size_t at = h2_begin_headers(&h2->out);

    h2c_add_stream(h2, call);
    h2_encoder_begin(&h2->encoder, false, &h2->out);
    h2_encoder_put(&h2->encoder, pseudo, PSEUDO_FIELDS, &h2->out);
    h2_encoder_put(&h2->encoder, fields, count, &h2->out);
    h2_end_headers(&h2->out, at, call->stream_id, has_body ? 0 : NGHTTP2_FLAG_END_STREAM);
    call->request_over = !has_body;
}

static struct bytes keep(struct http_call *call, struct bytes v)
{
    uint8_t *copy = http_call_alloc(call, v.len);

    if (v.len != 0)
        memcpy(copy, v.data, v.len);
    return bytes_of(copy, v.len);
}

static void wait_for_stream(struct h2c *h2, struct http_call *call,
                            const struct http_header *pseudo, const struct http_call_args *args)
{
    size_t count = PSEUDO_FIELDS + args->header_count;

    call->request_fields = http_call_alloc(call, count * sizeof(struct http_header));
    call->request_field_count = count;
    for (size_t i = 0; i < count; i++) {
        struct http_header f = i < PSEUDO_FIELDS ? pseudo[i] : args->headers[i - PSEUDO_FIELDS];

        call->request_fields[i] =
            args->headers_static ? f
                                 : (struct http_header){keep(call, f.name), keep(call, f.value)};
    }
    if (args->skips_hold)
        list_push_front(&h2->waiting, &call->queue_link);
    else
        list_push_back(&h2->waiting, &call->queue_link);
    call->skips_hold = args->skips_hold;
}

static void send_whole_body(struct h2c *h2, struct http_call *call,
                            const struct http_call_args *args, size_t len)
{
    uint8_t *to = buf_reserve(&h2->out, H2_HEAD_BYTES + len);

    h2_store_head(to, len, NGHTTP2_DATA, NGHTTP2_FLAG_END_STREAM, call->stream_id);
    http_pieces_copy(to + H2_HEAD_BYTES, args->body, args->body_count);
    h2->out.len += H2_HEAD_BYTES + len;
    h2->send_window -= (int64_t)len;
    call->request_over = true;
}

/* A password is not copied into `out`, which is never wiped. */
static void h2c_call(struct http_call *call, const struct http_call_args *args)
{
    struct http_client *client = call->client;
    struct h2c *h2 = client->proto_state;
    size_t len = http_pieces_len(args->body, args->body_count);
    const struct http_header pseudo[PSEUDO_FIELDS] = {
        {BYTES_LIT(":method"), args->method},
        {BYTES_LIT(":scheme"), h2->scheme},
        {BYTES_LIT(":authority"), h2->authority},
        {BYTES_LIT(":path"), args->path},
    };

    if (h2->next_id > H2_ID_MAX) {
        call->error = -ENOBUFS;
        return;
    }
    if (h2->stream_count >= h2->streams_max || !client->connected ||
        (!args->skips_hold && (client->held || !list_empty(&h2->waiting)))) {
        wait_for_stream(h2, call, pseudo, args);
        http_call_push(call, args->body, args->body_count);
        return;
    }
    open_stream(h2, call, pseudo, args->headers, args->header_count, len != 0 || call->open);
    if (len != 0 && len <= HTTP_COPY_BYTES_MAX && !call->open && !call->secret &&
        (int64_t)len <= MIN(h2->send_window, call->send_window)) {
        send_whole_body(h2, call, args, len);
        return;
    }
    http_call_push(call, args->body, args->body_count);
    h2c_schedule(h2, call);
}

static void h2c_data(struct http_call *call)
{
    h2c_schedule(call->client->proto_state, call);
}

static void h2c_cancel(struct http_call *call)
{
    h2c_reset(call->client->proto_state, call, call->error, NGHTTP2_CANCEL);
}

static void h2c_release(struct http_call *call)
{
    h2c_forget(call->client->proto_state, call);
    h2_block_unref(call->blocks[0]);
    h2_block_unref(call->blocks[1]);
}

/* ---- the flush ---- */

static void open_waiting(struct h2c *h2)
{
    while (!list_empty(&h2->waiting) && h2->stream_count < h2->streams_max) {
        struct http_call *call = LIST_ENTRY(h2->waiting.next, struct http_call, queue_link);

        if (h2->client->held && !call->skips_hold)
            return;
        list_remove(&call->queue_link);
        if (h2->next_id > H2_ID_MAX) {
            h2c_refuse(h2, call);
            continue;
        }
        open_stream(h2, call, call->request_fields, call->request_fields + PSEUDO_FIELDS,
                    call->request_field_count - PSEUDO_FIELDS, call->queued != 0 || call->open);
        h2c_schedule(h2, call);
    }
}

static void send_frame(struct h2c *h2, struct http_call *call)
{
    struct http_client *client = h2->client;
    int64_t window = MIN(MIN(h2->send_window, call->send_window), (int64_t)H2_FRAME_BYTES);
    size_t len = MIN(call->queued, (size_t)MAX(window, (int64_t)0));
    uint8_t head[H2_HEAD_BYTES];

    call->request_over = len == call->queued && !call->open;
    if (len == 0 && !call->request_over)
        return; /* SETTINGS has taken its window */
    h2_store_head(head, len, NGHTTP2_DATA, call->request_over ? NGHTTP2_FLAG_END_STREAM : 0,
                  call->stream_id);
    http_scratch_copy(&client->scratch, head, sizeof(head));
    http_scratch_take(&client->scratch, &call->chunks, len, &client->spent);
    client->wrote_secret = client->wrote_secret || call->secret;
    call->queued -= len;
    call->send_window -= (int64_t)len;
    h2->send_window -= (int64_t)len;
    if (call->request_over && call->answer_over) {
        h2c_forget(h2, call);
        http_call_over_later(call, 0);
    }
    h2c_schedule(h2, call);
}

static int h2c_produce(struct http_client *client)
{
    struct h2c *h2 = client->proto_state;

    open_waiting(h2);
    http_scratch_copy(&client->scratch, h2->out.data, h2->out.len);
    buf_clear(&h2->out);
    buf_trim(&h2->out, OUT_KEEP_BYTES);
    h2->acks = 0;
    client->first_unsent_id = h2->next_id;
    while (!list_empty(&h2->sending) && h2->send_window > 0 && !http_scratch_full(&client->scratch))
        send_frame(h2, LIST_ENTRY(list_pop_front(&h2->sending), struct http_call, queue_link));
    if (client->ending && h2->stream_count == 0)
        http_client_down(client, 0);
    return 0;
}

/* ---- the connection ---- */

static void h2c_ping(struct http_client *client)
{
    h2c_put_frame(client->proto_state, NGHTTP2_PING, 0, 0, BYTES_LIT("\0\0\0\0\0\0\0\0"));
}

static void h2c_eof(struct http_client *client)
{
}

static uint32_t h2c_streams_max(const struct http_client *client)
{
    const struct h2c *h2 = client->proto_state;

    return h2->streams_max;
}

static void h2c_start(struct http_client *client)
{
    struct h2c *h2 = xcalloc(1, sizeof(*h2));
    uint32_t window = client->window_bytes;
    uint8_t settings[12] = {
        [1] = NGHTTP2_SETTINGS_ENABLE_PUSH, [7] = NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE};

    client->proto_state = h2;
    h2->client = client;
    h2->scheme = bytes_str(client->transport.ops->scheme);
    h2->authority = bytes_str(client->authority);
    list_init(&h2->waiting);
    list_init(&h2->sending);
    h2->bucket_count = BUCKETS_MIN;
    h2->buckets = xcalloc(BUCKETS_MIN, sizeof(struct http_call *));
    h2->reader.block_bytes_max = BLOCK_BYTES_MAX;
    h2_decoder_init(&h2->decoder, false, client->header_bytes_max);
    h2->next_id = 1;
    h2->streams_max = STREAMS_BEFORE_SETTINGS;
    h2->send_window = h2->stream_send_window = NGHTTP2_INITIAL_WINDOW_SIZE;
    h2->stream_recv_window = window != 0 ? window : HTTP_CALL_WINDOW_BYTES;
    h2->recv_window =
        MAX(window != 0 ? window : HTTP_CONN_WINDOW_BYTES, (uint32_t)NGHTTP2_INITIAL_WINDOW_SIZE);
    wire_store_be32(settings + 8, h2->stream_recv_window);
    buf_append_bytes(&h2->out, BYTES_LIT(HTTP_PREFACE));
    h2c_put_frame(h2, NGHTTP2_SETTINGS, 0, 0, bytes_of(settings, sizeof(settings)));
    if (h2->recv_window > NGHTTP2_INITIAL_WINDOW_SIZE)
        h2c_put_number(h2, NGHTTP2_WINDOW_UPDATE, 0, h2->recv_window - NGHTTP2_INITIAL_WINDOW_SIZE);
}

static void h2c_fini(struct http_client *client)
{
    struct h2c *h2 = client->proto_state;

    h2_decoder_fini(&h2->decoder);
    buf_fini(&h2->out);
    h2_reader_fini(&h2->reader);
    free(h2->buckets);
    free(h2);
}

const struct http_client_proto h2_client_proto = {
    .start = h2c_start,
    .call = h2c_call,
    .data = h2c_data,
    .cancel = h2c_cancel,
    .input = h2c_input,
    .eof = h2c_eof,
    .produce = h2c_produce,
    .ping = h2c_ping,
    .consumed = h2c_consumed,
    .show_progress = h2c_show_progress,
    .streams_max = h2c_streams_max,
    .release = h2c_release,
    .fini = h2c_fini,
};
