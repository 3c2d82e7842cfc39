/*
 * The JSON front (etcd's grpc-gateway): POST /v3/... over HTTP/1.1 or HTTP/2, for every method that
 * has a JSON path. Responses are those of grpc-gateway v2, which etcd has since 3.6.
 * lib/json/json_error.h describes the errors.
 */
#include <errno.h>

#include "lib/json/json_codec.h"
#include "lib/json/json_error.h"
#include "lib/server/fronts.h"
#include "lib/server/json_call.h"
#include "lib/server/json_switch.h"
#include "lib/server/patroni.h"
#include "lib/util/xmalloc.h"

static const char json_type[] = "application/json";
static const struct http_header grpc_type =
    HTTP_HEADER(JSON_METADATA_PREFIX "content-type", "application/grpc");

/* ---- responses ---- */

static void respond_error(struct server_request *r, enum grpc_code code, const char *text,
                          struct bytes body)
{
    const struct http_header challenge = {BYTES_LIT("www-authenticate"), bytes_str(text)};

    r->code = (int)code;
    server_respond_with(r->http, json_http_status(code), json_type, &challenge,
                        code == GRPC_UNAUTHENTICATED, body);
}

/* For a request that has not become a call. */
static void refuse(struct server_request *r, enum grpc_code code, const char *text)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    json_error_put(&body, JSON_ERROR_UNARY, code, text);
    respond_error(r, code, text, buf_bytes(&body));
}

static void begin_response(struct server_call *call)
{
    if (http_req_answered(call->request->http))
        return;
    server_respond_begin(call->request->http, 200, json_type, &grpc_type, 1);
}

/* A unary response begins with its first text, so that it can be an error until then. */
static void write_begin(struct server_call *call)
{
    if (call->method->type != GRPC_UNARY)
        begin_response(call);
}

static void send_text(struct server_call *call, struct bytes text, bool is_first, bool is_last)
{
    struct http_req *req = call->request->http;
    const struct bytes pieces[] = {text, BYTES_LIT("\n")};
    bool is_unary = call->method->type == GRPC_UNARY;

    if (is_unary && is_first && is_last) {
        server_respond_with(req, 200, json_type, &grpc_type, 1, text);
        return;
    }
    begin_response(call);
    http_respond_data(req, pieces, is_last && !is_unary ? 2 : 1);
    if (is_last && is_unary)
        http_respond_end(req, NULL, 0);
}

static void send_end(struct server_call *call, enum grpc_code code, const char *text)
{
    CLEANUP(buf_fini) struct buf error = BUF_INIT;
    bool is_unary = call->method->type == GRPC_UNARY;

    if (code != GRPC_OK)
        json_call_put_error(call, code, text, &error);
    if (code != GRPC_OK && !http_req_answered(call->request->http) &&
        !patroni_needs_error_in_stream(call, text)) {
        respond_error(call->request, code, text, buf_bytes(&error));
    } else if (!is_unary) {
        begin_response(call);
        if (code != GRPC_OK)
            send_text(call, buf_bytes(&error), true, true);
        http_respond_end(call->request->http, NULL, 0);
    }
}

static const struct json_output_ops output_ops = {.send = send_text, .end = send_end};

static const struct server_call_writer writer = {
    .reply = json_call_reply,
    .begin = write_begin,
    .data = json_call_write,
    .data_shared = json_call_write_shared,
    .end = json_call_end,
    .closed = json_call_fini,
    .metadata_prefix = JSON_METADATA_PREFIX,
};

/* ---- requests ---- */

static struct server_call *open_call(struct server_request *r)
{
    return json_call_new(r, &writer, sizeof(struct json_call), &output_ops);
}

static bool owns(void *backend, struct server_request *r)
{
    return json_call_route(r);
}

static enum http_body_mode on_headers(void *backend, struct server_request *r,
                                      size_t *body_bytes_max)
{
    *body_bytes_max = json_call_bytes_max(r);
    if (r->method == NULL) {
        refuse(r, GRPC_NOT_FOUND, "Not Found");
    } else if (!server_request_verb_is(r, "POST") && !server_relays_json_question(r)) {
        refuse(r, GRPC_UNIMPLEMENTED, "Method Not Allowed");
    } else if (r->method->type == GRPC_BIDI_STREAM) {
        json_call_run(open_call(r));
        return HTTP_BODY_STREAM;
    }
    return HTTP_BODY_BUFFER;
}

/* An empty body stands for {}. */
static void on_request(void *backend, struct server_request *r)
{
    struct server_call *call = open_call(r);
    struct json_call *j = call->writer_state;
    CLEANUP(freep) char *error = NULL;
    size_t used;
    int result = json_to_pb(http_req_body(r->http), etcd_method_types(r->method)->input,
                            &j->message, &used, &error);

    if (result == -EAGAIN)
        server_call_end(call, GRPC_INVALID_ARGUMENT, "unexpected EOF");
    else if (result == -EINVAL)
        server_call_end(call, GRPC_INVALID_ARGUMENT, error);
    else
        json_call_run(call);
}

static void on_too_large(void *backend, struct server_request *r)
{
    refuse(r, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
}

static void on_data(void *backend, struct server_request *r, struct bytes data)
{
    json_call_take(r->state, data, false);
}

static void on_end(void *backend, struct server_request *r)
{
    json_call_take(r->state, BYTES_EMPTY, true);
    call_half_close(r->state);
}

const struct server_front json_front = {
    .protocol = SERVER_JSON,
    .ports = SERVER_PORT_HTTP,
    .owns = owns,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = json_call_on_drained,
    .on_closed = call_on_closed,
};
