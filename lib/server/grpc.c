/*
 * The gRPC front (grpc/doc/PROTOCOL-HTTP2.md): takes messages out of their frames, and turns a
 * response into headers, messages and trailers. Errors have grpc-go's codes and texts.
 */
#include <string.h>

#include <inttypes.h>
#include "lib/grpc/grpc_compression.h"
#include "lib/grpc/grpc_timeout.h"
#include "lib/server/budget.h"
#include "lib/server/call_private.h"
#include "lib/server/fronts.h"
#include "lib/util/xmalloc.h"

enum { PARTIAL_KEEP_BYTES = 4096 }; /* of buffer, between the messages of a stream */

struct grpc_state {
    struct buf partial;      /* the beginning of a stream's next message */
    struct buf uncompressed; /* the current message, if the client compressed it */
};

/* ---- responses ---- */

/* The content type, the user and the incarnation for a proxy, and a status. */
struct fields {
    struct http_header list[5];
    size_t count;
    struct buf user, incarnation, election, message;
};

static void fields_fini(struct fields *f)
{
    buf_fini(&f->user);
    buf_fini(&f->incarnation);
    buf_fini(&f->election);
    buf_fini(&f->message);
}

static const struct http_header content_type = HTTP_HEADER("content-type", "application/grpc");

static void add_headers(struct fields *f, const struct server_request *r)
{
    f->list[f->count++] = content_type;
    f->count += server_request_user_field(r, &f->user, &f->list[f->count]);
    f->count += server_request_incarnation_field(r, &f->incarnation, &f->list[f->count]);
}

static void add_status(struct fields *f, enum grpc_code code, const char *text)
{
    grpc_message_encode(&f->message, bytes_str(text));
    f->list[f->count++] = (struct http_header){BYTES_LIT("grpc-status"), grpc_code_digits(code)};
    if (f->message.len != 0)
        f->list[f->count++] =
            (struct http_header){BYTES_LIT("grpc-message"), buf_bytes(&f->message)};
}

void grpc_front_refuse(struct server_request *r, int http_status, enum grpc_code code,
                       const char *text)
{
    CLEANUP(fields_fini) struct fields f = {0};

    add_headers(&f, r);
    add_status(&f, code, text);
    http_respond(r->http, &(struct http_response){
                              .status = http_status, .headers = f.list, .header_count = f.count});
    r->code = (int)code;
    server_request_finish(r);
}

/* If its client stalls, a read or a stream is evicted with an error that makes the client retry. */
static void note_repeatable(const struct server_call *call)
{
    if (call->method->type != GRPC_UNARY || etcd_request_reads(call->method, call->message))
        http_req_set_repeatable(call->request->http);
}

/* Headers, message and trailers leave together. */
static void write_reply(struct server_call *call, struct bytes message)
{
    static const struct http_header ok = HTTP_HEADER("grpc-status", "0");
    CLEANUP(fields_fini) struct fields f = {0};
    uint8_t prefix[GRPC_PREFIX_BYTES] = {0};
    const struct bytes body[] = {bytes_of(prefix, sizeof(prefix)), message};

    add_headers(&f, call->request);
    if (UNLIKELY(call->election_ms != 0)) {
        buf_appendf(&f.election, "%" PRIu64, call->election_ms);
        f.list[f.count++] =
            (struct http_header){BYTES_LIT(SERVER_ELECTION_FIELD), buf_bytes(&f.election)};
    }
    if (call->method != &etcd_method_txn || message.len > BUDGET_SMALL_BYTES)
        note_repeatable(call); /* a txn has to be parsed for that */
    grpc_put_prefix(prefix, message.len);
    http_respond(call->request->http, &(struct http_response){
                                          .status = 200,
                                          .headers = f.count == 1 ? &content_type : f.list,
                                          .header_count = f.count,
                                          .body = body,
                                          .body_count = ARRAY_LEN(body),
                                          .trailers = &ok,
                                          .trailer_count = 1,
                                          .headers_static = f.count == 1,
                                      });
}

static void write_begin(struct server_call *call)
{
    CLEANUP(fields_fini) struct fields f = {0};

    add_headers(&f, call->request);
    note_repeatable(call);
    http_respond_begin(call->request->http, 200, f.list, f.count);
}

static void write_data(struct server_call *call, const struct bytes *pieces, size_t piece_count)
{
    http_respond_data(call->request->http, pieces, piece_count);
}

static void write_shared(struct server_call *call, struct shared_bytes *shared, size_t off,
                         size_t len)
{
    http_respond_shared(call->request->http, shared, off, len);
}

/* Clients report an incomplete message as INTERNAL whatever the trailers say, so a reset carries the
 * cause. They take CANCEL for their deadline and REFUSED_STREAM for UNAVAILABLE. The latter also
 * promises that nothing was changed, so a write cannot get it. */
static enum http_reset reset_code(const struct server_call *call, enum grpc_code code)
{
    if (code == GRPC_DEADLINE_EXCEEDED || code == GRPC_CANCELED)
        return HTTP_RESET_CANCEL;
    if (code == GRPC_UNAVAILABLE && etcd_request_reads(call->method, call->message))
        return HTTP_RESET_REFUSED_STREAM;
    return HTTP_RESET_INTERNAL_ERROR;
}

static void write_end(struct server_call *call, enum grpc_code code, const char *text)
{
    CLEANUP(fields_fini) struct fields f = {0};

    if (!call->streaming) {
        grpc_front_refuse(call->request, 200, code, text);
    } else if (code != GRPC_OK && call->method->type == GRPC_UNARY) {
        http_req_reset(call->request->http, reset_code(call, code));
    } else {
        add_status(&f, code, text);
        http_respond_end(call->request->http, f.list, f.count);
    }
}

static void release_state(struct server_call *call)
{
    struct grpc_state *state = call->writer_state;

    buf_fini(&state->partial);
    if ((call->method->flags & METHOD_SECRET) != 0)
        buf_wipe(&state->uncompressed);
    buf_fini(&state->uncompressed);
}

static const struct server_call_writer writer = {
    .reply = write_reply,
    .begin = write_begin,
    .data = write_data,
    .data_shared = write_shared,
    .end = write_end,
    .closed = release_state,
    .metadata_prefix = "",
};

/* ---- messages; the functions that return false for a bad one have ended the call ---- */

static bool fits(struct server_call *call, size_t len)
{
    size_t max = call_message_bytes_max(call->request->server, call->method);
    CLEANUP(freep) char *text = NULL;

    if (len <= max)
        return true;
    if (call->method->type == GRPC_BIDI_STREAM) /* lib/http reports the others */
        server_call_report(call, LIMIT_REQUEST_BYTES, max);
    text = xasprintf("grpc: received message larger than max (%zu vs. %zu)", len, max);
    server_call_end(call, GRPC_RESOURCE_EXHAUSTED, text);
    return false;
}

/* `flag` is the first byte of the message's prefix. The result is valid until the next message. */
static bool uncompress(struct server_call *call, uint8_t flag, struct bytes *message)
{
    struct grpc_state *state = call->writer_state;
    const struct server *s = call->request->server;
    size_t max = call_own_bytes_max(s);
    CLEANUP(freep) char *error = NULL;
    enum grpc_code code = GRPC_INTERNAL;

    if (flag == 0)
        return true;
    if (flag != 1)
        error = xasprintf("grpc: received unexpected payload format %u", flag);
    else
        error = grpc_uncompress(http_req_header(call->request->http, "grpc-encoding"), *message,
                                max, &state->uncompressed, &code);
    if (error != NULL && code == GRPC_RESOURCE_EXHAUSTED &&
        call_message_bytes_max(s, call->method) > max) {
        if ((call->method->flags & METHOD_SECRET) != 0)
            buf_wipe(&state->uncompressed);
        buf_fini(&state->uncompressed);
        call->is_compressed = true;
        return true;
    }
    if (error != NULL && code == GRPC_RESOURCE_EXHAUSTED)
        server_call_report(call, LIMIT_REQUEST_BYTES, max);
    if (error != NULL)
        server_call_end(call, code, error);
    *message = buf_bytes(&state->uncompressed);
    return error == NULL;
}

/* Takes one message off the front of *data. Also returns false while it is incomplete. */
static bool next_message(struct server_call *call, struct bytes *data, struct bytes *ret)
{
    uint8_t flag;

    if (call->ended || data->len < GRPC_PREFIX_BYTES)
        return false;
    flag = data->data[0];
    return fits(call, grpc_frame_len(data->data)) && grpc_frame_next(data, ret) &&
           uncompress(call, flag, ret);
}

static void on_request(void *backend, struct server_request *r)
{
    struct server_call *call = r->state;
    struct bytes body = http_req_body(r->http), message;
    bool is_whole = next_message(call, &body, &message);

    if (call->ended)
        return;
    if (is_whole && body.len == 0)
        call_run(call, message);
    else if (is_whole)
        server_call_end(call, GRPC_INTERNAL,
                        "cardinality violation: received multiple request messages for "
                        "non-client-streaming RPC");
    else if (body.len == 0)
        server_call_end(call, GRPC_INTERNAL,
                        "cardinality violation: received no request message from "
                        "non-client-streaming RPC");
    else
        server_call_end(call, GRPC_INTERNAL, "unexpected EOF");
}

static void on_too_large(void *backend, struct server_request *r)
{
    struct bytes body = http_req_body(r->http);
    CLEANUP(freep) char *text = NULL;

    if (body.len >= GRPC_PREFIX_BYTES && !fits(r->state, grpc_frame_len(body.data)))
        return;
    text = xasprintf("grpc: received message larger than max (%zu)",
                     call_message_bytes_max(r->server, r->method));
    server_call_end(r->state, GRPC_RESOURCE_EXHAUSTED, text);
}

static void on_data(void *backend, struct server_request *r, struct bytes data)
{
    struct server_call *call = r->state;
    struct buf *partial = &((struct grpc_state *)call->writer_state)->partial;
    bool was_partial = partial->len != 0;
    struct bytes message;

    if (was_partial) {
        buf_append_bytes(partial, data);
        data = buf_bytes(partial);
    }
    while (next_message(call, &data, &message))
        call_message(call, message);
    if (was_partial)
        buf_consume(partial, partial->len - data.len);
    else
        buf_append_bytes(partial, data);
    if (partial->len == 0)
        buf_trim(partial, PARTIAL_KEEP_BYTES);
}

static void on_end(void *backend, struct server_request *r)
{
    struct server_call *call = r->state;
    const struct grpc_state *state = call->writer_state;

    if (state->partial.len != 0)
        server_call_end(call, GRPC_INTERNAL, "unexpected EOF");
    else
        call_half_close(call);
}

/* ---- headers ---- */

bool grpc_front_recognizes(const struct http_req *req)
{
    struct bytes want = content_type.value, type = http_req_header(req, "content-type");

    return http_req_version(req) == HTTP_VERSION_2 && type.len >= want.len &&
           memcmp(type.data, want.data, want.len) == 0 &&
           (type.len == want.len || type.data[want.len] == '+' || type.data[want.len] == ';');
}

static bool owns(void *backend, struct server_request *r)
{
    if (!grpc_front_recognizes(r->http))
        return false;
    r->method = etcd_method_find(http_req_path(r->http));
    return true;
}

static char *describe_unknown_path(struct bytes path)
{
    const char *p = (const char *)path.data, *slash;
    int service_len, method_len;

    if (path.len < 2 || p[0] != '/' || (slash = memrchr(p + 1, '/', path.len - 1)) == NULL)
        return xasprintf("malformed method name: \"%.*s\"", (int)path.len, p);
    service_len = (int)(slash - p - 1);
    method_len = (int)(path.len - (size_t)service_len - 2);
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
        if (bytes_eq(bytes_str(etcd_methods[i]->service->name),
                     bytes_of(p + 1, (size_t)service_len)))
            return xasprintf("unknown method %.*s for service %.*s", method_len, slash + 1,
                             service_len, p + 1);
    return xasprintf("unknown service %.*s", service_len, p + 1);
}

/* Returns what is wrong with any of the grpc-timeout fields, or NULL. The last one counts. */
static char *read_timeout(const struct http_req *req, uint64_t *ret_ns)
{
    char *error = NULL;

    for (size_t i = 0; i < http_req_header_count(req) && error == NULL; i++) {
        struct http_header h = http_req_header_at(req, i);

        if (bytes_eq(h.name, BYTES_LIT("grpc-timeout")))
            error = grpc_timeout_decode(h.value, GRPC_TIMEOUT_DIGITS_MAX, ret_ns);
    }
    return error;
}

/* Returns NULL after refusing the request. */
static struct server_call *open_call(struct server_request *r)
{
    struct bytes verb = http_req_method(r->http);
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *text = NULL;
    uint64_t timeout_ns = UINT64_MAX;
    struct server_call *call = NULL;

    if (r->method == NULL) {
        text = describe_unknown_path(http_req_path(r->http));
        grpc_front_refuse(r, 200, GRPC_UNIMPLEMENTED, text);
    } else if (!server_request_verb_is(r, "POST")) {
        text = xasprintf("Received a HEADERS frame with :method \"%.*s\" which should be POST",
                         (int)verb.len, verb.data);
        grpc_front_refuse(r, 405, GRPC_INTERNAL, text);
    } else if ((error = read_timeout(r->http, &timeout_ns)) != NULL) {
        text = xasprintf("malformed grpc-timeout: %s", error);
        grpc_front_refuse(r, 400, GRPC_INTERNAL, text);
    } else {
        call = call_new(r, &writer, sizeof(struct grpc_state));
        if (timeout_ns != UINT64_MAX)
            call_set_timeout(call, timeout_ns);
    }
    return call;
}

static enum http_body_mode on_headers(void *backend, struct server_request *r,
                                      size_t *body_bytes_max)
{
    struct server_call *call = open_call(r);
    CLEANUP(freep) char *error = NULL;

    if (call == NULL)
        return HTTP_BODY_BUFFER;
    *body_bytes_max = call_message_bytes_max(r->server, r->method) + GRPC_PREFIX_BYTES;
    http_req_set_prefixed(r->http);
    error = grpc_encoding_check(http_req_header(r->http, "grpc-encoding"));
    if (error != NULL)
        server_call_end(call, GRPC_UNIMPLEMENTED, error);
    else if (r->method->type == GRPC_BIDI_STREAM)
        call_run(call, BYTES_EMPTY);
    return r->method->type == GRPC_BIDI_STREAM ? HTTP_BODY_STREAM : HTTP_BODY_BUFFER;
}

const struct server_front grpc_front = {
    .protocol = SERVER_GRPC,
    .ports = SERVER_PORT_GRPC,
    .owns = owns,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = call_on_drained,
    .on_closed = call_on_closed,
};
