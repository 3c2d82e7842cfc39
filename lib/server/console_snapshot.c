/*
 * POST /console/snapshot: the Snapshot call as a file download. It is a form, because only then does
 * a browser write the response to disk as it arrives; a form cannot set headers, so the token is a
 * field. The backend sees an ordinary call, and produces it no faster than the client reads.
 *
 * The first message tells the size. A download that ends before that is cut off with a reset, so
 * that the browser reports it as failed.
 */
#include <stdio.h>
#include <time.h>

#include "lib/server/console_fronts.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_path.h"
#include "lib/json/json_error.h"
#include "lib/server/call_private.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { FORM_BYTES_MAX = 64 << 10, HASH_BYTES = 32 };

struct download {
    struct buf partial; /* an incomplete message */
    uint64_t left_bytes;
};

/* ---- the response ---- */

/* The form's target is a hidden frame, from which the page reads an error. */
static const struct http_header framing =
    HTTP_HEADER("content-security-policy", "default-src 'none'; frame-ancestors 'self'");

static void begin_file(struct server_request *r, uint64_t total_bytes)
{
    struct http_header fields[] = {{.name = BYTES_LIT("content-disposition")}, framing};
    time_t now = time(NULL);
    char text[96];
    struct tm utc;

    strftime(text, sizeof(text), "attachment; filename=\"snapshot-%Y%m%dT%H%M%SZ.db\"",
             gmtime_r(&now, &utc));
    fields[0].value = bytes_str(text);
    http_req_set_response_length(r->http, total_bytes);
    server_respond_begin(r->http, 200, "application/octet-stream", fields, ARRAY_LEN(fields));
}

static struct bytes blob_of(struct bytes message)
{
    struct pb_reader reader = pb_reader(message);
    struct pb_field field;

    while (pb_next(&reader, &field))
        if (field.number == PB_SNAPSHOT_RESPONSE__BLOB && field.type == PB_LENGTH)
            return field.bytes;
    return BYTES_EMPTY;
}

static void write_message(void *user, struct bytes message)
{
    struct server_call *call = user;
    struct download *d = call->writer_state;
    struct http_req *req = call->request->http;
    struct bytes blob = blob_of(message);

    if (!http_req_answered(req)) {
        d->left_bytes =
            blob.len + pb_find_u64(message, PB_SNAPSHOT_RESPONSE__REMAINING_BYTES) + HASH_BYTES;
        begin_file(call->request, d->left_bytes);
    }
    if (blob.len > d->left_bytes) {
        http_req_reset(req, HTTP_RESET_INTERNAL_ERROR);
        return;
    }
    d->left_bytes -= blob.len;
    http_respond_data(req, &blob, 1);
}

static void write_data(struct server_call *call, const struct bytes *pieces, size_t piece_count)
{
    struct download *d = call->writer_state;

    for (size_t i = 0; i < piece_count; i++)
        grpc_frames_feed(&d->partial, pieces[i], write_message, call);
}

static void write_end(struct server_call *call, enum grpc_code code, const char *text)
{
    const struct download *d = call->writer_state;
    struct http_req *req = call->request->http;
    CLEANUP(freep)
    char *line = xasprintf("No snapshot: %s\n", code != GRPC_OK ? text : "the member sent no data");

    if (!http_req_answered(req))
        server_respond_with(req, code != GRPC_OK ? json_http_status(code) : 502,
                            "text/plain; charset=utf-8", &framing, 1, bytes_str(line));
    else if (code == GRPC_OK && d->left_bytes == 0)
        http_respond_end(req, NULL, 0);
    else
        http_req_reset(req, HTTP_RESET_INTERNAL_ERROR);
}

static void release_state(struct server_call *call)
{
    buf_fini(&((struct download *)call->writer_state)->partial);
}

static const struct server_call_writer writer = {
    .data = write_data,
    .end = write_end,
    .closed = release_state,
    .metadata_prefix = "grpc-metadata-",
};

/* ---- the request ---- */

/* A proxy puts the token into a header. */
static bool is_printable(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < ' ' || text.data[i] > '~')
            return false;
    return true;
}

/* Returns false if the field is malformed. */
static bool read_token(struct bytes form, struct buf *out)
{
    static const struct bytes name = BYTES_LIT("token=");
    struct bytes bad;

    for (size_t at = 0, len; at < form.len; at += len + 1) {
        const uint8_t *field = form.data + at, *end = memchr(field, '&', form.len - at);

        len = end != NULL ? (size_t)(end - field) : form.len - at;
        if (len > name.len && bytes_has_prefix(bytes_of(field, len), name))
            return http_unescape(out, bytes_of(field + name.len, len - name.len), true, &bad) ==
                       0 &&
                   is_printable(buf_bytes(out));
    }
    return true;
}

struct bytes console_snapshot_token(const struct server_request *r)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (!read_token(http_req_body(r->http), &text) || text.len == 0)
        return BYTES_EMPTY;
    return bytes_of(memcpy(http_req_memory(r->http, text.len), text.data, text.len), text.len);
}

static enum http_body_mode on_headers(void *backend, struct server_request *r,
                                      size_t *body_bytes_max)
{
    static const struct http_header allow = HTTP_HEADER("allow", "POST");

    *body_bytes_max = FORM_BYTES_MAX;
    if (!server_request_verb_is(r, "POST"))
        server_respond_with(r->http, 405, "text/plain; charset=utf-8", &allow, 1,
                            BYTES_LIT("Method Not Allowed\n"));
    return HTTP_BODY_BUFFER;
}

static void on_request(void *backend, struct server_request *r)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct server_call *call;

    if (!read_token(http_req_body(r->http), &text)) {
        server_respond_text(r->http, 400, BYTES_LIT("The form field token is malformed.\n"));
        return;
    }
    call = call_new(r, &writer, sizeof(struct download));
    call->token = console_snapshot_token(r);
    call_run(call, BYTES_EMPTY);
}

const struct server_front console_snapshot_front = {
    .protocol = SERVER_HTTP,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_drained = call_on_drained,
    .on_closed = call_on_closed,
};
