/*
 * HTTP/1.1 for a client connection: one call at a time in order of start, no pipelining; the others
 * wait. The connection ends after an answer that says so; calls that were not written then end with
 * -ECONNRESET like the rest, and the caller opens another connection.
 */
#include "lib/http/h1_message.h"
#include "lib/http/http_client_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

struct h1c {
    struct http_client *client;
    struct h1_reader reader;
    struct http_call *cur; /* written, its answer is awaited */
    bool keep_alive;
};

static struct http_header *add_field(void *call)
{
    return http_call_add_field(call);
}

static enum h1_fault take_head(struct h1c *h1)
{
    struct http_call *call = h1->cur;
    struct h1_head head;
    enum h1_fault r = h1_parse_answer(&call->text, add_field, call, &head);

    if (r != H1_FINE)
        return r;
    if (head.status == 101)
        return H1_NO_HTTP;   /* nobody asked for another protocol */
    if (head.status < 200) { /* the answer is yet to come */
        call->field_count = 0;
        buf_clear(&call->text);
        h1->reader = (struct h1_reader){0};
        return H1_FINE;
    }
    if (call->head)
        head.framing = H1_NO_BODY;
    h1->keep_alive = head.keep_alive && head.framing != H1_TO_THE_END;
    h1_begin_body(&h1->reader, head.framing, head.length);
    call->trailer_start = call->field_count;
    if (call->error == H1_FINE)
        http_call_on_headers(call, head.status);
    return H1_FINE;
}

static enum h1_fault read_head(struct h1c *h1, const uint8_t *data, size_t len, size_t *used)
{
    enum h1_fault r =
        h1_collect_head(&h1->reader, &h1->cur->text, data, len, h1->client->header_bytes_max, used);

    return r == H1_FINE && h1->reader.state == H1_HEAD_COMPLETE ? take_head(h1) : r;
}

/* Trailers of chunked answers are skipped: no endpoint of ours sends any. */
static enum h1_fault read_body(struct h1c *h1, const uint8_t *data, size_t len, size_t *used)
{
    struct bytes piece;
    enum h1_fault r = h1_read_body(&h1->reader, data, len, used, &piece);

    if (piece.len != 0 && h1->cur->error == H1_FINE)
        http_call_on_data(h1->cur, piece.data, piece.len);
    return r;
}

static void answer_over(struct h1c *h1)
{
    struct http_client *client = h1->client;
    struct http_call *call = h1->cur;

    h1->reader = (struct h1_reader){0};
    h1->cur = NULL;
    if (!h1->keep_alive) {
        client->ending = true;
        http_client_down(client, 0);
    }
    http_call_over(call, call->error);
    http_client_dirty(client);
}

static int h1c_input(struct http_client *client, const uint8_t *data, size_t len)
{
    struct h1c *h1 = client->proto_state;

    while (len != 0 && !client->down) {
        size_t n = 0;
        enum h1_fault r = H1_NO_HTTP; /* an answer nobody asked for */

        if (h1->cur != NULL)
            r = h1->reader.state == H1_HEAD ? read_head(h1, data, len, &n)
                                            : read_body(h1, data, len, &n);
        if (r != H1_FINE) {
            if (h1->cur != NULL && h1->cur->error == 0)
                h1->cur->error = -EPROTO;
            return -EPROTO;
        }
        data += n;
        len -= n;
        if (h1->reader.state == H1_COMPLETE)
            answer_over(h1);
    }
    return 0;
}

static void h1c_eof(struct http_client *client)
{
    struct h1c *h1 = client->proto_state;

    /* an answer without a length ends with the connection */
    if (h1->reader.state == H1_DATA && h1->reader.left == UINT64_MAX)
        answer_over(h1);
}

static void put(struct buf *out, struct bytes v)
{
    for (size_t i = 0; i < v.len; i++)
        if (v.data[i] == '\r' || v.data[i] == '\n' || v.data[i] == '\0')
            return; /* never let a value end its line */
    buf_append_bytes(out, v);
}

static void h1c_call(struct http_call *call, const struct http_call_args *args)
{
    struct buf *out = &call->text;
    bool body_due;

    http_call_push(call, args->body, args->body_count);
    body_due = call->queued != 0 || bytes_eq(args->method, BYTES_LIT("POST")) ||
               bytes_eq(args->method, BYTES_LIT("PUT"));
    if (call->open) {
        call->error = -EINVAL;
        return;
    }
    put(out, args->method);
    buf_append(out, " ", 1);
    put(out, args->path);
    buf_append_bytes(out, BYTES_LIT(" HTTP/1.1\r\nHost: "));
    put(out, bytes_str(call->client->authority));
    buf_append(out, "\r\n", 2);
    for (size_t i = 0; i < args->header_count; i++) {
        if (http_header_is_ours(args->headers[i].name))
            continue;
        put(out, args->headers[i].name);
        buf_append(out, ": ", 2);
        put(out, args->headers[i].value);
        buf_append(out, "\r\n", 2);
    }
    if (body_due)
        buf_appendf(out, "Content-Length: %zu\r\n", call->queued);
    buf_append(out, "\r\n", 2);
}

static void h1c_data(struct http_call *call)
{
}

static void h1c_cancel(struct http_call *call)
{
    if (!call->started) {
        http_call_over_later(call, call->error);
        return;
    }
    http_client_down(call->client, 0); /* there is no other way to stop an answer */
}

static int h1c_produce(struct http_client *client)
{
    struct h1c *h1 = client->proto_state;
    struct http_call *call;
    struct http_chunk *c;

    if (h1->cur != NULL || list_empty(&client->calls) || client->ending)
        return 0;
    call = LIST_ENTRY(client->calls.next, struct http_call, link);
    call->started = true;
    h1->cur = call;
    client->wrote_secret = client->wrote_secret || call->secret;
    http_scratch_copy(&client->scratch, call->text.data, call->text.len);
    buf_clear(&call->text);
    while ((c = http_chunk_pop(&call->chunks)) != NULL) {
        http_scratch_copy(&client->scratch, c->data, c->len);
        if (c->heap)
            http_chunk_push(&client->spent, c);
    }
    call->queued = 0;
    return 0;
}

static uint32_t h1c_streams_max(const struct http_client *client)
{
    return 1;
}

static void h1c_release(struct http_call *call)
{
    struct h1c *h1 = call->client->proto_state;

    if (h1->cur == call)
        h1->cur = NULL;
}

static void h1c_start(struct http_client *client)
{
    struct h1c *h1 = xcalloc(1, sizeof(*h1));

    h1->client = client;
    client->proto_state = h1;
}

static void h1c_fini(struct http_client *client)
{
    free(client->proto_state);
}

const struct http_client_proto h1_client_proto = {
    .start = h1c_start,
    .call = h1c_call,
    .data = h1c_data,
    .cancel = h1c_cancel,
    .input = h1c_input,
    .eof = h1c_eof,
    .produce = h1c_produce,
    .streams_max = h1c_streams_max,
    .release = h1c_release,
    .fini = h1c_fini,
};
