/* See local_call.h. Errors have the codes and forms that a member gives them. */
#include "proxyd/local_call.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/grpc/grpc_compression.h"
#include "lib/grpc/grpc_timeout.h"
#include "lib/http/http_access.h"
#include "lib/http/http_server.h"
#include "lib/http/websocket_server.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_error.h"
#include "lib/json/json_scan.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"
#include "proxyd/namespace.h"
#include "proxyd/origin_check.h"
#include "proxyd/proxyd.h"
#include "proxyd/websocket_edge.h"

enum {
    MESSAGE_BYTES_MAX = 2 << 20, /* a member's default */
    JSON_BYTES_MAX = 2 * MESSAGE_BYTES_MAX,
    BACKLOG_BYTES_MAX = 8 << 20,
};

struct local_call {
    struct proxyd *p;
    struct http_req *req;
    const struct local_service *service;
    struct list link; /* in p->local_calls */
    void *state;
    struct websocket_edge *websocket;
    struct json_scan *scan;                /* NULL: the client speaks gRPC */
    const struct namespace_method *shapes; /* NULL: keys pass as they are */
    struct loop_timer *deadline;
    struct caller caller;
    struct buf in;                     /* an incomplete message */
    struct origin_check *origin_check; /* requests wait in `in` while it runs */
    enum origin_rights rights;
    bool has_request, half_closed, begun, ended;
};

/* ---- answers ---- */

/* `challenge` is the text of an error that asks the client to log in, or NULL. */
static void write_json(struct local_call *call, int status, const char *challenge, struct buf *text)
{
    struct http_header headers[2 + HTTP_CORS_HEADERS] = {
        HTTP_HEADER("content-type", "application/json")};
    bool is_line = call->begun || (call->service->streams_out && status == 200);
    size_t count = 1;
    struct bytes body;

    if (text->len != 0 && (is_line || call->websocket != NULL))
        buf_append_u8(text, '\n');
    body = buf_bytes(text);
    if (call->websocket != NULL) {
        websocket_edge_answer(call->websocket, body);
        return;
    }
    if (call->begun) {
        http_respond_data(call->req, &body, 1);
        return;
    }
    if (call->rights == ORIGIN_MAY_READ)
        count += http_cors_headers(call->req, call->p->conf->cors, headers + count);
    if (status == 200)
        headers[count++] = HTTP_HEADER("grpc-metadata-content-type", "application/grpc");
    else if (challenge != NULL)
        headers[count++] =
            (struct http_header){BYTES_LIT("www-authenticate"), bytes_str(challenge)};
    if (is_line) {
        http_respond_begin(call->req, status, headers, count);
        http_respond_data(call->req, &body, 1);
        return;
    }
    http_respond(call->req, &(struct http_response){.status = status,
                                                    .headers = headers,
                                                    .header_count = count,
                                                    .body = &body,
                                                    .body_count = 1});
}

static void end_json(struct local_call *call, int code, struct bytes encoded)
{
    CLEANUP(freep) char *text = grpc_message_decode(encoded);
    CLEANUP(buf_fini) struct buf error = BUF_INIT;
    enum json_error_place place = !call->service->streams_out ? JSON_ERROR_UNARY
                                  : call->begun               ? JSON_ERROR_IN_STREAM
                                                              : JSON_ERROR_BEFORE_STREAM;

    if (code != GRPC_OK)
        json_error_put(&error, place, code, text);
    if (code != GRPC_OK || !call->begun)
        write_json(call, json_http_status(code), code == GRPC_UNAUTHENTICATED ? text : NULL,
                   &error);
    if (call->websocket != NULL)
        websocket_edge_end(call->websocket);
    else if (call->service->streams_out && (call->begun || code == GRPC_OK))
        http_respond_end(call->req, NULL, 0);
}

static void end_grpc(struct local_call *call, int code, struct bytes text)
{
    const struct http_header fields[] = {
        HTTP_HEADER("content-type", "application/grpc"),
        {BYTES_LIT("grpc-status"), grpc_code_digits(code)},
        {BYTES_LIT("grpc-message"), text},
    };
    size_t count = text.len != 0 ? 3 : 2;

    if (call->begun)
        http_respond_end(call->req, fields + 1, count - 1);
    else
        http_respond(call->req, &(struct http_response){
                                    .status = 200, .headers = fields, .header_count = count});
}

void local_call_end(struct local_call *call, int code, struct bytes text)
{
    if (call->ended)
        return;
    call->ended = true;
    if (call->scan != NULL)
        end_json(call, code < GRPC_CODE_COUNT ? code : GRPC_UNKNOWN, text);
    else
        end_grpc(call, code, text);
}

static void fail(struct local_call *call, int code, const char *text)
{
    CLEANUP(buf_fini) struct buf encoded = BUF_INIT;

    grpc_message_encode(&encoded, bytes_str(text));
    local_call_end(call, code, buf_bytes(&encoded));
}

static void send_json(struct local_call *call, struct bytes message)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (call->service->streams_out)
        buf_append_bytes(&text, BYTES_LIT("{\"result\":"));
    if (json_from_pb(message, call->service->output, &text) != 0) {
        fail(call, GRPC_INTERNAL, "malformed answer");
        return;
    }
    if (call->service->streams_out)
        buf_append_u8(&text, '}');
    write_json(call, 200, NULL, &text);
    call->begun = true;
}

/* The caller adds the last `rest_len` bytes of the message. */
static void send_frame(struct local_call *call, struct bytes head, size_t rest_len)
{
    static const struct http_header type = HTTP_HEADER("content-type", "application/grpc");
    uint8_t prefix[GRPC_PREFIX_BYTES] = {0};
    const struct bytes pieces[] = {bytes_of(prefix, sizeof(prefix)), head};

    grpc_put_prefix(prefix, head.len + rest_len);
    if (!call->begun)
        http_respond_begin(call->req, 200, &type, 1);
    call->begun = true;
    http_respond_data(call->req, pieces, head.len != 0 ? 2 : 1);
}

/* Afterwards *message may lie in `room`. */
static bool translate(const struct local_call *call, const struct shape *shape,
                      struct bytes *message, struct buf *room)
{
    if (shape == NULL)
        return true;
    if (!namespace_translate(shape, bytes_str(call->p->conf->namespace), *message, room))
        return false;
    *message = buf_bytes(room);
    return true;
}

void local_call_send(struct local_call *call, struct bytes message)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;

    if (call->ended)
        return;
    if (call->shapes != NULL && !translate(call, call->shapes->response, &message, &room))
        fail(call, GRPC_UNAVAILABLE,
             "httpproxy: the member's answer has keys outside of the namespace");
    else if (call->scan != NULL)
        send_json(call, message);
    else
        send_frame(call, message, 0);
}

void local_call_send_shared(struct local_call *call, struct bytes head, struct shared_bytes *rest)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    if (call->ended)
        return;
    if (call->scan == NULL && call->shapes == NULL) {
        send_frame(call, head, rest->len);
        http_respond_shared(call->req, rest, 0, rest->len);
        return;
    }
    buf_append_bytes(&message, head);
    buf_append(&message, rest->data, rest->len);
    local_call_send(call, buf_bytes(&message));
}

bool local_call_has_ended(const struct local_call *call)
{
    return call->ended;
}

void local_call_limit_backlog(struct local_call *call, size_t held_bytes)
{
    if (http_req_queued(call->req) + held_bytes > BACKLOG_BYTES_MAX)
        fail(call, GRPC_UNAVAILABLE, "httpproxy: the client does not read its events");
}

/* ---- requests ---- */

static bool wants_message(const struct local_call *call)
{
    return !call->ended && (call->service->streams_in || !call->has_request);
}

static void deliver(struct local_call *call, struct bytes message)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;

    call->has_request = true;
    if (call->shapes != NULL && !translate(call, call->shapes->request, &message, &room))
        fail(call, GRPC_INVALID_ARGUMENT, "httpproxy: malformed request");
    else
        call->service->message(call->state, message);
}

/* Returns the number of bytes taken: 0 while the frame is incomplete. */
static size_t take_frame(struct local_call *call, struct bytes in)
{
    CLEANUP(buf_fini) struct buf plain = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    enum grpc_code code = GRPC_RESOURCE_EXHAUSTED;
    struct bytes rest = in, message = BYTES_EMPTY;

    if (in.len >= GRPC_PREFIX_BYTES && grpc_frame_len(in.data) > MESSAGE_BYTES_MAX) {
        error = xasprintf("grpc: received message larger than max (%zu vs. %d)",
                          grpc_frame_len(in.data), MESSAGE_BYTES_MAX);
    } else if (!grpc_frame_next(&rest, &message)) {
        return 0;
    } else if (grpc_frame_is_compressed(in.data)) {
        error = grpc_uncompress(http_req_header(call->req, "grpc-encoding"), message,
                                MESSAGE_BYTES_MAX, &plain, &code);
        message = buf_bytes(&plain);
    }
    if (error != NULL)
        fail(call, code, error);
    else
        deliver(call, message);
    return in.len - rest.len;
}

/* As take_frame, for a JSON object. */
static size_t take_object(struct local_call *call, struct bytes in)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    int r = json_scan(call->scan, in, &error);
    size_t start = call->scan->start, end = call->scan->at;

    if (r == -EAGAIN) {
        if (in.len > JSON_BYTES_MAX)
            fail(call, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
        return 0;
    }
    *call->scan = (struct json_scan){0};
    if (r == 0)
        r = json_object_to_pb(bytes_of(in.data + start, end - start), call->service->input,
                              &message, &error);
    if (r == 0)
        deliver(call, buf_bytes(&message));
    else if (r == -EINVAL)
        fail(call, GRPC_INVALID_ARGUMENT, error);
    return end;
}

void local_call_data(struct local_call *call, struct bytes data)
{
    size_t at = 0;

    if (!wants_message(call))
        return;
    buf_append_bytes(&call->in, data);
    if (call->origin_check != NULL) {
        if (call->in.len > JSON_BYTES_MAX)
            fail(call, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
        return;
    }
    while (at < call->in.len && wants_message(call)) {
        struct bytes in = bytes_of(call->in.data + at, call->in.len - at);
        size_t taken = call->scan != NULL ? take_object(call, in) : take_frame(call, in);

        if (taken == 0)
            break;
        at += taken;
    }
    buf_consume(&call->in, at);
    if (call->in.len == 0)
        buf_trim(&call->in, 0);
}

void local_call_half_close(struct local_call *call)
{
    call->half_closed = true;
    if (!wants_message(call) || call->origin_check != NULL)
        return;
    if (call->in.len != 0 || (call->scan == NULL && !call->service->streams_in))
        fail(call, call->scan != NULL ? GRPC_INVALID_ARGUMENT : GRPC_INTERNAL, "unexpected EOF");
    else if (!call->service->streams_in)
        deliver(call, BYTES_EMPTY); /* an empty body stands for {} */
    else if (call->service->half_closed != NULL)
        call->service->half_closed(call->state);
}

static void on_origin_checked(void *user, enum origin_rights rights)
{
    struct local_call *call = user;

    origin_check_free(TAKE(call->origin_check));
    call->rights = rights;
    if (rights == ORIGIN_REFUSED)
        fail(call, GRPC_PERMISSION_DENIED, "httpproxy: the members refuse a foreign Origin header");
    local_call_data(call, BYTES_EMPTY);
    if (call->half_closed)
        local_call_half_close(call);
}

/* ---- life ---- */

static void on_deadline(void *user)
{
    fail(user, GRPC_DEADLINE_EXCEEDED, "context deadline exceeded");
}

static void read_timeout(struct local_call *call)
{
    struct bytes text = http_req_header(call->req, "grpc-timeout");
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *complaint = NULL;
    bool is_json = call->scan != NULL;
    uint64_t timeout_ns = 0;

    if (text.len == 0)
        return;
    error = grpc_timeout_decode(text, is_json ? SIZE_MAX : GRPC_TIMEOUT_DIGITS_MAX, &timeout_ns);
    if (error != NULL) {
        complaint = xasprintf("invalid grpc-timeout: %.*s", (int)text.len, text.data);
        fail(call, is_json ? GRPC_INVALID_ARGUMENT : GRPC_INTERNAL, complaint);
    } else if (timeout_ns < 1000000) {
        /* A timer counts milliseconds and would come after the write. For JSON, 0 is no deadline. */
        if (timeout_ns != 0 || !is_json)
            on_deadline(call);
    } else {
        call->deadline = loop_timer_new(call->p->loop, "call deadline", on_deadline, call);
        loop_timer_start(call->deadline, timeout_ns / 1000000 + 1, 0);
    }
}

static char *text_of(struct bytes value)
{
    return value.data != NULL ? xstrndup((const char *)value.data, value.len) : NULL;
}

static void read_caller(struct local_call *call)
{
    const struct http_req *req = call->req;
    struct bytes bearer = call->websocket != NULL ? websocket_token(req) : BYTES_EMPTY;
    bool is_json = call->scan != NULL;

    call->caller = (struct caller){
        .token = text_of(http_req_header(req, is_json ? "grpc-metadata-token" : "token")),
        .authorization = text_of(bearer.len != 0 ? bearer : http_req_header(req, "authorization")),
        .requires_leader =
            bytes_eq(http_req_header(req, is_json ? "grpc-metadata-hasleader" : "hasleader"),
                     BYTES_LIT("true")),
    };
}

const struct caller *local_call_caller(const struct local_call *call)
{
    return &call->caller;
}

struct local_call *local_call_new(struct proxyd *p, struct http_req *req,
                                  const struct local_service *service, bool is_grpc,
                                  struct websocket_edge *websocket)
{
    struct local_call *call = xcalloc(1, sizeof(*call));
    CLEANUP(freep) char *error = NULL;

    list_push_back(&p->local_calls, &call->link);
    call->p = p;
    call->req = req;
    call->service = service;
    call->websocket = websocket;
    if (is_grpc)
        error = grpc_encoding_check(http_req_header(req, "grpc-encoding"));
    else
        call->scan = xcalloc(1, sizeof(*call->scan));
    if (*p->conf->namespace != '\0' && !service->translates_keys)
        call->shapes = namespace_method_find(http_req_path(req));
    read_caller(call);
    read_timeout(call);
    if (error != NULL)
        fail(call, GRPC_UNIMPLEMENTED, error);
    if (!is_grpc && http_origin_is_foreign(req))
        call->origin_check =
            origin_check_new(p, http_req_header(req, "origin"), on_origin_checked, call);
    call->state = service->open(p, call);
    return call;
}

void local_call_free(struct local_call *call)
{
    if (call == NULL)
        return;
    call->ended = true;
    list_remove(&call->link);
    call->service->close(call->state);
    loop_timer_free(call->deadline);
    origin_check_free(call->origin_check);
    caller_fini(&call->caller);
    buf_fini(&call->in);
    free(call->scan);
    free(call);
}

void local_calls_stop(struct proxyd *p)
{
    LIST_FOREACH(node, &p->local_calls)
        fail(LIST_ENTRY(node, struct local_call, link), GRPC_UNAVAILABLE,
             "etcdserver: server stopped");
}
