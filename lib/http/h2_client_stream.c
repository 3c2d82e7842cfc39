/* The streams of a client's HTTP/2 connection: what both input and output do to them. */
#include "lib/http/h2_client.h"
#include "lib/http/http_client_internal.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

void h2c_put_frame(struct h2c *h2, uint8_t type, uint8_t flags, uint32_t id, struct bytes payload)
{
    h2_put_frame(&h2->out, type, flags, id, payload);
    http_client_dirty(h2->client);
}

void h2c_put_number(struct h2c *h2, uint8_t type, uint32_t id, uint32_t number)
{
    h2_put_number(&h2->out, type, id, number);
    http_client_dirty(h2->client);
}

static void insert(struct h2c *h2, struct http_call *call)
{
    struct http_call **bucket = h2c_bucket(h2, call->stream_id);

    call->bucket_next = *bucket;
    *bucket = call;
}

static void grow(struct h2c *h2)
{
    struct http_call **old = h2->buckets;
    size_t old_count = h2->bucket_count;

    h2->bucket_count *= 2;
    h2->buckets = xcalloc(h2->bucket_count, sizeof(struct http_call *));
    for (size_t i = 0; i < old_count; i++) {
        for (struct http_call *call = old[i], *next; call != NULL; call = next) {
            next = call->bucket_next;
            insert(h2, call);
        }
    }
    free(old);
}

void h2c_add_stream(struct h2c *h2, struct http_call *call)
{
    if (++h2->stream_count > h2->bucket_count)
        grow(h2);
    call->stream_id = h2->next_id;
    h2->next_id += 2;
    call->has_stream = true;
    call->request_over = false;
    call->send_window = h2->stream_send_window;
    call->recv_used = call->recv_credit = 0;
    call->length_left = UINT64_MAX;
    insert(h2, call);
}

void h2c_forget(struct h2c *h2, struct http_call *call)
{
    list_remove(&call->queue_link);
    if (!call->has_stream)
        return;
    call->has_stream = false;
    *h2c_slot(h2, call->stream_id) = call->bucket_next;
    h2->stream_count--;
    if (!list_empty(&h2->waiting) || h2->client->ending)
        http_client_dirty(h2->client);
}

void h2c_reset(struct h2c *h2, struct http_call *call, int error, uint32_t code)
{
    if (call->has_stream) {
        h2c_put_number(h2, NGHTTP2_RST_STREAM, call->stream_id, code);
        h2->client->load.resets_total++;
    }
    h2c_forget(h2, call);
    http_call_over_later(call, error);
}

void h2c_refuse(struct h2c *h2, struct http_call *call)
{
    call->reset_code = HTTP_RESET_REFUSED_STREAM;
    h2c_forget(h2, call);
    http_call_over_later(call, -ECONNRESET);
}

void h2c_schedule(struct h2c *h2, struct http_call *call)
{
    if (!call->has_stream || call->request_over || !list_empty(&call->queue_link) ||
        (call->queued != 0 ? call->send_window <= 0 : call->open))
        return;
    list_push_back(&h2->sending, &call->queue_link);
    http_client_dirty(h2->client);
}

void h2c_consumed(struct http_call *call, size_t len)
{
    struct h2c *h2 = call->client->proto_state;

    if (!call->has_stream || call->answer_over)
        return;
    call->recv_credit = (uint32_t)MIN(call->recv_credit + len, (size_t)call->recv_used);
    if (call->recv_credit < h2->stream_recv_window / 2)
        return;
    h2c_put_number(h2, NGHTTP2_WINDOW_UPDATE, call->stream_id, call->recv_credit);
    call->recv_used -= call->recv_credit;
    call->recv_credit = 0;
}

void h2c_show_progress(struct http_call *call)
{
    if (!call->has_stream || call->answer_over || call->recv_used == 0)
        return;
    h2c_put_number(call->client->proto_state, NGHTTP2_WINDOW_UPDATE, call->stream_id, 1);
    call->recv_used--;
    call->recv_credit = MIN(call->recv_credit, call->recv_used);
}
