/*
 * The JSON gateway (etcd's grpc-gateway): POST /v3/... with a JSON body, over HTTP/1.1 or HTTP/2,
 * for every method that has a path there. It stands in front of the same handlers as gRPC, as a
 * grpc_writer. Answers are those of grpc-gateway v2, as etcd 3.6 and later have it; json_error.h
 * says how errors look.
 *
 * A request of a stream in both directions is a sequence of JSON objects; the answer of a stream is
 * one line {"result":...} per message, and {"error":{...}} at a bad end.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/front.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/grpc.h"
#include "gatewayd/http_mux.h"
#include "gatewayd/json_call.h"
#include "gatewayd/json_websocket.h"
#include "lib/http/http_path.h"
#include "lib/http/websocket_server.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_error.h"
#include "lib/util/xmalloc.h"

enum {
    /* Base64 is 4/3; and some room for names and numbers. */
    BODY_BYTES_PER_REQUEST_BYTE = 2,
    LINE_KEEP_BYTES = 64 << 10,
};

void json_put_error(struct buf *b, const struct grpc_call *call, enum grpc_code code,
                    const char *text)
{
    enum json_error_place place = JSON_ERROR_UNARY;

    if (call != NULL && call->method->type != GRPC_UNARY)
        place = call->streaming ? JSON_ERROR_IN_STREAM : JSON_ERROR_BEFORE_STREAM;
    json_error_put(b, place, code, text);
}

/* call: NULL when none was begun. */
static void respond_status(struct gatewayd *gw, struct http_req *req, const struct grpc_call *call,
                           enum grpc_code code, const char *text)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct http_header challenge = {BYTES_LIT("www-authenticate"), bytes_str(text)};

    json_put_error(&body, call, code, text);
    http_mux_respond_with(req, gw, json_http_status(code), "application/json", &challenge,
                          code == GRPC_UNAUTHENTICATED, buf_bytes(&body));
}

static const struct http_header grpc_type =
    HTTP_HEADER("grpc-metadata-content-type", "application/grpc");

/* ---- answers ---- */

static void json_reply(struct grpc_call *call, struct bytes message)
{
    struct json_call *j = call->writer_state;

    buf_clear(&j->line);
    if (json_from_pb(message, call->method->types->output, &j->line) != 0)
        respond_status(call->gw, call->req, call, GRPC_INTERNAL, "malformed answer");
    else
        http_mux_respond_with(call->req, call->gw, 200, "application/json", &grpc_type, 1,
                              buf_bytes(&j->line));
}

static void json_begin(struct grpc_call *call)
{
    if (call->method->type != GRPC_UNARY)
        http_mux_begin(call->req, call->gw, 200, "application/json", &grpc_type, 1);
}

int json_make_result(struct grpc_call *call, struct bytes message)
{
    struct json_call *j = call->writer_state;

    buf_clear(&j->line);
    buf_appendf(&j->line, "{\"result\":");
    if (json_from_pb(message, call->method->types->output, &j->line) != 0)
        return -EBADMSG; /* none of ours is */
    buf_append_u8(&j->line, '}');
    return 0;
}

void json_line_done(struct json_call *j)
{
    buf_clear(&j->line);
    buf_trim(&j->line, LINE_KEEP_BYTES);
}

static void put_line(struct grpc_call *call, struct bytes message)
{
    struct json_call *j = call->writer_state;
    struct bytes line;

    if (json_make_result(call, message) != 0)
        return;
    buf_append_u8(&j->line, '\n');
    line = buf_bytes(&j->line);
    http_respond_data(call->req, &line, 1);
    json_line_done(j);
}

void json_take_frames(struct grpc_call *call, const struct bytes *pieces, size_t piece_count,
                      void (*put)(struct grpc_call *call, struct bytes message))
{
    struct json_call *j = call->writer_state;
    struct bytes rest, message;

    for (size_t i = 0; i < piece_count; i++)
        buf_append_bytes(&j->framed, pieces[i]);
    rest = buf_bytes(&j->framed);
    while (grpc_frame_next(&rest, &message))
        put(call, message);
    buf_consume(&j->framed, j->framed.len - rest.len);
    if (j->framed.len == 0)
        buf_trim(&j->framed, LINE_KEEP_BYTES);
}

static void json_data(struct grpc_call *call, const struct bytes *pieces, size_t piece_count)
{
    struct json_call *j = call->writer_state;

    if (call->method->type != GRPC_UNARY) {
        json_take_frames(call, pieces, piece_count, put_line);
        return;
    }
    for (size_t i = 0; i < piece_count; i++) /* in parts: at the end */
        buf_append_bytes(&j->framed, pieces[i]);
}

static void json_end(struct grpc_call *call, enum grpc_code code, const char *text)
{
    struct json_call *j = call->writer_state;

    if (code != GRPC_OK && (!call->streaming || call->method->type == GRPC_UNARY)) {
        respond_status(call->gw, call->req, call, code, text);
    } else if (call->method->type == GRPC_UNARY) {
        json_reply(call,
                   bytes_of(j->framed.data + GRPC_PREFIX_BYTES, j->framed.len - GRPC_PREFIX_BYTES));
    } else {
        if (!call->streaming)
            json_begin(call);
        if (code != GRPC_OK) {
            struct bytes line;

            buf_clear(&j->line);
            json_put_error(&j->line, call, code, text);
            buf_append_u8(&j->line, '\n');
            line = buf_bytes(&j->line);
            http_respond_data(call->req, &line, 1);
        }
        http_respond_end(call->req, NULL, 0);
    }
}

void json_call_closed(struct grpc_call *call)
{
    struct json_call *j = call->writer_state;

    if (call->method->secret)
        buf_wipe(&j->request);
    buf_fini(&j->request);
    buf_fini(&j->framed);
    buf_fini(&j->line);
    free(j);
}

static const struct grpc_writer json_writer = {
    .reply = json_reply,
    .begin = json_begin,
    .data = json_data,
    .end = json_end,
    .closed = json_call_closed,
    .metadata_prefix = "grpc-metadata-",
};

/* ---- requests ---- */

/* The path behind /v3, or what etcd 3.2 and 3.3 called it, without query; data NULL: it is not below
 * it. */
static struct bytes path_below(const struct http_req *req)
{
    static const struct bytes prefixes[] = {BYTES_LIT("/v3/"), BYTES_LIT("/v3beta/"),
                                            BYTES_LIT("/v3alpha/")};
    struct bytes path = http_path_only(http_req_path(req));

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        size_t len = prefixes[i].len;

        if (path.len >= len && memcmp(path.data, prefixes[i].data, len) == 0)
            return bytes_of(path.data + len - 1, path.len - len + 1);
    }
    return (struct bytes){0};
}

static bool owns(const struct gatewayd *gw, const struct http_req *req)
{
    return gw->conf->enable_grpc_gateway && path_below(req).data != NULL;
}

struct grpc_method *json_find_method(struct gatewayd *gw, const struct http_req *req)
{
    return grpc_find_json_method(gw->grpc, path_below(req));
}

struct grpc_call *json_call_begin(struct gatewayd *gw, struct http_req *req,
                                  struct grpc_method *method, const struct grpc_writer *writer)
{
    return grpc_call_begin(gw, req, method, writer, xcalloc(1, sizeof(struct json_call)));
}

size_t json_body_limit(const struct gatewayd *gw)
{
    return BODY_BYTES_PER_REQUEST_BYTE * grpc_body_limit(gw);
}

static enum http_body_mode on_headers(struct gatewayd *gw, struct http_req *req,
                                      size_t *body_bytes_max)
{
    struct grpc_method *method = json_find_method(gw, req);

    *body_bytes_max = json_body_limit(gw);
    if (websocket_wanted(req) && !grpc_auth_name_is_ignored(gw, req))
        return json_websocket_on_headers(gw, req);
    if (method != NULL && method->secret)
        http_req_set_secret(req);
    if (method == NULL || method->type != GRPC_BIDI_STREAM ||
        !bytes_eq(http_req_method(req), BYTES_LIT("POST")) || grpc_auth_name_is_ignored(gw, req))
        return HTTP_BODY_BUFFER;
    grpc_call_run(json_call_begin(gw, req, method, &json_writer), BYTES_EMPTY);
    return HTTP_BODY_STREAM;
}

static void on_request(struct gatewayd *gw, struct http_req *req)
{
    struct grpc_method *method = json_find_method(gw, req);
    CLEANUP(freep) char *error = NULL;
    struct grpc_call *call;
    struct json_call *j;
    size_t used;
    int e;

    if (grpc_auth_name_is_ignored(gw, req)) {
        http_respond_text(
            req, 400, NULL,
            BYTES_LIT("CommonName of client sending a request against gateway will be "
                      "ignored and not used as expected\n"));
        return;
    }
    if (websocket_wanted(req)) {
        websocket_refuse(req);
        return;
    }
    if (method == NULL) {
        respond_status(gw, req, NULL, GRPC_NOT_FOUND, "Not Found");
        return;
    }
    if (!bytes_eq(http_req_method(req), BYTES_LIT("POST"))) {
        respond_status(gw, req, NULL, GRPC_UNIMPLEMENTED, "Method Not Allowed");
        return;
    }
    call = json_call_begin(gw, req, method, &json_writer);
    j = call->writer_state;
    e = json_to_pb(http_req_body(req), method->types->input, &j->request, &used, &error);
    if (e == -EAGAIN)
        grpc_fail(call, GRPC_INVALID_ARGUMENT, "unexpected EOF");
    else if (e == -EINVAL)
        grpc_fail(call, GRPC_INVALID_ARGUMENT, error);
    else
        grpc_call_run(call, buf_bytes(&j->request));
}

static void on_too_large(struct gatewayd *gw, struct http_req *req)
{
    respond_status(gw, req, NULL, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
}

int json_next_message(struct grpc_call *call, size_t *at, struct buf *message, char **ret_error)
{
    struct json_call *j = call->writer_state;
    struct bytes text = bytes_of(j->request.data + *at, j->request.len - *at);
    int e = json_scan(&j->scan, text, ret_error);

    if (e == 0)
        e = json_object_to_pb(bytes_of(text.data + j->scan.start, j->scan.at - j->scan.start),
                              call->method->types->input, message, ret_error);
    if (e == 0 || e == -ENODATA) {
        *at += j->scan.at;
        j->scan = (struct json_scan){0};
    }
    return e;
}

void json_take_messages(struct grpc_call *call, bool last)
{
    struct json_call *j = call->writer_state;
    size_t at = 0;
    int e = 0;

    while (!call->ended && e == 0) {
        CLEANUP(buf_fini) struct buf message = BUF_INIT;
        CLEANUP(freep) char *error = NULL;

        e = json_next_message(call, &at, &message, &error);
        if (e == 0)
            grpc_call_message(call, buf_bytes(&message));
        else if (e == -EINVAL)
            grpc_fail(call, GRPC_INVALID_ARGUMENT, error);
        else if (e == -EAGAIN && last)
            grpc_fail(call, GRPC_INVALID_ARGUMENT, "unexpected EOF");
    }
    buf_consume(&j->request, at);
    if (!call->ended && j->request.len > json_body_limit(call->gw))
        grpc_fail(call, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
}

static void on_data(struct gatewayd *gw, struct http_req *req, struct bytes data)
{
    struct grpc_call *call = http_req_user(req);
    struct json_call *j;

    if (call->ended)
        return;
    j = call->writer_state;
    if (j->ws != NULL) {
        json_websocket_on_data(call, data);
        return;
    }
    buf_append_bytes(&j->request, data);
    json_take_messages(call, false);
}

static void on_end(struct gatewayd *gw, struct http_req *req)
{
    struct grpc_call *call = http_req_user(req);

    if (!call->ended)
        json_take_messages(call, true);
    if (!call->ended)
        grpc_call_half_close(call);
}

const struct front json_front = {
    .ports = FRONT_HTTP,
    .owns = owns,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = grpc_on_drained,
    .on_closed = grpc_on_closed,
};
