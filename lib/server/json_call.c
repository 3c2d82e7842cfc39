/* See json_call.h. */
#include "lib/server/json_call.h"

#include <errno.h>
#include <string.h>

#include "lib/grpc/grpc_timeout.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_error.h"
#include "lib/server/limits.h"
#include "lib/server/json_switch.h"
#include "lib/server/server_private.h"
#include "lib/util/xmalloc.h"

enum {
    TEXT_BYTES_PER_MESSAGE_BYTE = 2, /* base64 takes 4/3; the rest is for names and numbers */
    KEEP_BYTES = 64 << 10,           /* of a buffer, between messages */
};

/* A preflight request is left to the backend, because a proxy asks its members. */
bool json_call_route(struct server_request *r)
{
    struct bytes path = server_request_path_below_v3(r);

    if (path.data == NULL || server_request_verb_is(r, "OPTIONS") ||
        !(server_serves_json(r->server) || r->is_console || server_request_is_admin(r)))
        return false;
    r->method = etcd_method_find_json(path);
    return true;
}

struct server_call *json_call_new(struct server_request *r, const struct server_call_writer *writer,
                                  size_t state_size, const struct json_output_ops *ops)
{
    struct server_call *call = call_new(r, writer, state_size);

    json_output_init(&((struct json_call *)call->writer_state)->output, call, ops);
    return call;
}

void json_call_fini(struct server_call *call)
{
    struct json_call *j = call->writer_state;

    if ((call->method->flags & METHOD_SECRET) != 0)
        buf_wipe(&j->message);
    buf_fini(&j->input);
    buf_fini(&j->message);
    json_output_fini(&j->output);
}

size_t json_call_bytes_max(const struct server_request *r)
{
    /* lib/http's limit on all buffered bodies does not see what a WebSocket collects. */
    size_t max = r->protocol == SERVER_WEBSOCKET ? call_own_bytes_max(r->server)
                                                 : call_message_bytes_max(r->server, r->method);

    return TEXT_BYTES_PER_MESSAGE_BYTE * (max + GRPC_PREFIX_BYTES);
}

/* ---- requests ---- */

/* As in etcd's gateway, a timeout of 0 is no deadline. */
void json_call_run(struct server_call *call)
{
    struct json_call *j = call->writer_state;
    struct bytes text = http_req_header(call->request->http, "grpc-timeout");
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *complaint = NULL;
    uint64_t timeout_ns = 0;

    if (text.len != 0)
        error = grpc_timeout_decode(text, SIZE_MAX, &timeout_ns);
    if (error != NULL) {
        complaint = xasprintf("invalid grpc-timeout: %.*s", (int)text.len, text.data);
        server_call_end(call, GRPC_INVALID_ARGUMENT, complaint);
        return;
    }
    if (timeout_ns != 0)
        call_set_timeout(call, timeout_ns);
    call_run(call, buf_bytes(&j->message));
}

/* Decodes the object that begins at *at into j->message, and moves *at behind it. Returns as
 * json_to_pb does. Text that was scanned is not scanned again when more arrives. */
static int next_object(struct server_call *call, size_t *at, char **ret_error)
{
    struct json_call *j = call->writer_state;
    struct bytes text = bytes_after(buf_bytes(&j->input), *at);
    int r = json_scan(&j->scan, text, ret_error);

    buf_clear(&j->message);
    if (r == 0)
        r = json_object_to_pb(bytes_of(text.data + j->scan.start, j->scan.at - j->scan.start),
                              etcd_method_types(call->method)->input, &j->message, ret_error);
    if (r == 0 || r == -ENODATA) {
        *at += j->scan.at;
        j->scan = (struct json_scan){0};
    }
    return r;
}

static bool wants_input(const struct server_call *call)
{
    return !call->ended && (call->method->type == GRPC_BIDI_STREAM || !call->has_run);
}

void json_call_take(struct server_call *call, struct bytes text, bool is_last)
{
    struct json_call *j = call->writer_state;
    size_t at = 0;
    int r = 0;

    if (!wants_input(call))
        return;
    buf_append_bytes(&j->input, text);
    while (r == 0 && wants_input(call)) {
        CLEANUP(freep) char *error = NULL;

        r = next_object(call, &at, &error);
        if (r == 0 && call->method->type == GRPC_BIDI_STREAM)
            call_message(call, buf_bytes(&j->message));
        else if (r == 0)
            json_call_run(call);
        else if (r == -EINVAL)
            server_call_end(call, GRPC_INVALID_ARGUMENT, error);
        else if (r == -EAGAIN && is_last)
            server_call_end(call, GRPC_INVALID_ARGUMENT, "unexpected EOF");
    }
    buf_consume(&j->input, at);
    if (!wants_input(call))
        return;
    if (j->input.len > json_call_bytes_max(call->request)) {
        server_call_report(call, LIMIT_REQUEST_BYTES, json_call_bytes_max(call->request));
        server_call_end(call, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
    }
    if (j->input.len == 0)
        buf_trim(&j->input, KEEP_BYTES);
    buf_clear(&j->message);
    buf_trim(&j->message, KEEP_BYTES);
}

/* ---- responses ---- */

static struct json_output *output_of(const struct server_call *call)
{
    return &((struct json_call *)call->writer_state)->output;
}

void json_call_reply(struct server_call *call, struct bytes message)
{
    json_output_reply(output_of(call), message);
}

void json_call_write(struct server_call *call, const struct bytes *pieces, size_t piece_count)
{
    for (size_t i = 0; i < piece_count; i++)
        json_output_write(output_of(call), pieces[i]);
}

void json_call_write_shared(struct server_call *call, struct shared_bytes *shared, size_t off,
                            size_t len)
{
    json_output_write_shared(output_of(call), shared, off, len);
}

void json_call_end(struct server_call *call, enum grpc_code code, const char *text)
{
    json_output_end(output_of(call), code, text);
}

void json_call_on_drained(void *backend, struct server_request *r)
{
    struct server_call *call = r->state;

    if (call == NULL)
        return;
    json_output_resume(output_of(call));
    if (server_call_queued(call) == 0)
        call_on_drained(backend, r);
}

void json_call_put_error(const struct server_call *call, enum grpc_code code, const char *text,
                         struct buf *out)
{
    enum json_error_place place = JSON_ERROR_UNARY;

    if (call->method->type != GRPC_UNARY)
        place = call->streaming ? JSON_ERROR_IN_STREAM : JSON_ERROR_BEFORE_STREAM;
    json_error_put(out, place, code, text);
}
