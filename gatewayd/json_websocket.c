#include "gatewayd/json_websocket.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/json_call.h"
#include "lib/http/websocket.h"
#include "lib/http/websocket_server.h"
#include "lib/json/json_codec.h"
#include "lib/json/json_error.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct json_websocket {
    struct websocket frames;
    struct buf authorization; /* what the token came as, with "Bearer " before it */
    struct bytes authorization_value;
    struct buf message;      /* not a stream from the client: its request */
    bool running;            /* and it has been called with that */
    unsigned int close_code; /* that the client is answered with; 0: it goes on */
};

static void set_authorization(struct grpc_call *call, struct json_websocket *ws)
{
    struct bytes token = websocket_token(call->req);

    if (token.len == 0)
        return;
    buf_append_bytes(&ws->authorization, BYTES_LIT("Bearer "));
    buf_append_bytes(&ws->authorization, token);
    ws->authorization_value = buf_bytes(&ws->authorization);
    call->authorization = &ws->authorization_value;
}

/* ---- answers ---- */

static void send_line(struct grpc_call *call)
{
    struct json_call *j = call->writer_state;

    websocket_send(call->req, WEBSOCKET_TEXT, buf_bytes(&j->line));
    json_line_done(j);
}

static void put_result(struct grpc_call *call, struct bytes message)
{
    if (json_make_result(call, message) == 0)
        send_line(call);
}

static void ws_reply(struct grpc_call *call, struct bytes message)
{
    struct json_call *j = call->writer_state;

    buf_clear(&j->line);
    if (json_from_pb(message, call->method->types->output, &j->line) != 0) {
        buf_clear(&j->line);
        json_put_error(&j->line, call, GRPC_INTERNAL, "malformed answer");
    }
    send_line(call);
    websocket_end(call->req, WEBSOCKET_NORMAL);
}

static void ws_begin(struct grpc_call *call)
{
}

static void ws_data(struct grpc_call *call, const struct bytes *pieces, size_t piece_count)
{
    struct json_call *j = call->writer_state;

    if (call->method->type != GRPC_UNARY) {
        json_take_frames(call, pieces, piece_count, put_result);
        return;
    }
    for (size_t i = 0; i < piece_count; i++) /* in parts: at the end */
        buf_append_bytes(&j->framed, pieces[i]);
}

static void ws_end(struct grpc_call *call, enum grpc_code code, const char *text)
{
    struct json_call *j = call->writer_state;

    if (j->ws->close_code != 0) {
        websocket_end(call->req, j->ws->close_code);
        return;
    }
    if (code == GRPC_OK && call->method->type == GRPC_UNARY) {
        ws_reply(call,
                 bytes_of(j->framed.data + GRPC_PREFIX_BYTES, j->framed.len - GRPC_PREFIX_BYTES));
        return;
    }
    if (code != GRPC_OK) {
        buf_clear(&j->line);
        json_put_error(&j->line, call, code, text);
        send_line(call);
    }
    websocket_end(call->req, WEBSOCKET_NORMAL);
}

static void ws_closed(struct grpc_call *call)
{
    struct json_call *j = call->writer_state;

    websocket_fini(&j->ws->frames);
    buf_fini(&j->ws->authorization);
    buf_fini(&j->ws->message);
    free(j->ws);
    json_call_closed(call);
}

static const struct grpc_writer ws_writer = {
    .reply = ws_reply,
    .begin = ws_begin,
    .data = ws_data,
    .end = ws_end,
    .closed = ws_closed,
    .metadata_prefix = "grpc-metadata-",
};

/* ---- requests ---- */

enum http_body_mode json_websocket_on_headers(struct gatewayd *gw, struct http_req *req)
{
    struct grpc_method *method = json_find_method(gw, req);
    struct grpc_call *call;
    struct json_call *j;

    if (!websocket_open(req))
        return HTTP_BODY_BUFFER;
    if (method == NULL || method->secret) {
        CLEANUP(buf_fini) struct buf text = BUF_INIT;

        if (method == NULL)
            json_put_error(&text, NULL, GRPC_NOT_FOUND, "Not Found");
        else
            json_put_error(&text, NULL, GRPC_UNIMPLEMENTED, "not over a WebSocket");
        websocket_send(req, WEBSOCKET_TEXT, buf_bytes(&text));
        websocket_end(req, WEBSOCKET_NORMAL);
        return HTTP_BODY_STREAM;
    }
    call = json_call_begin(gw, req, method, &ws_writer);
    j = call->writer_state;
    j->ws = xcalloc(1, sizeof(*j->ws));
    websocket_init(&j->ws->frames, json_body_limit(gw));
    set_authorization(call, j->ws);
    if (method->type == GRPC_BIDI_STREAM)
        grpc_call_run(call, BYTES_EMPTY);
    return HTTP_BODY_STREAM;
}

/* The first object is the request; what follows it is nobody's. */
static void try_run(struct grpc_call *call)
{
    struct json_call *j = call->writer_state;
    CLEANUP(freep) char *error = NULL;
    size_t at = 0;
    int e;

    if (j->ws->running)
        return;
    e = json_next_message(call, &at, &j->ws->message, &error);
    buf_consume(&j->request, at); /* white space too, or each message would have it read again */
    if (e == -EINVAL) {
        grpc_fail(call, GRPC_INVALID_ARGUMENT, error);
    } else if (e == 0) {
        j->ws->running = true;
        grpc_call_run(call, buf_bytes(&j->ws->message));
    }
}

static void take_message(struct grpc_call *call, struct bytes message)
{
    struct json_call *j = call->writer_state;

    if (j->ws->running)
        return;
    buf_append_bytes(&j->request, message);
    buf_append_u8(&j->request, '\n');
    if (call->method->type == GRPC_BIDI_STREAM)
        json_take_messages(call, false);
    else if (j->request.len > json_body_limit(call->gw))
        grpc_fail(call, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
    else
        try_run(call);
}

/* The client leaves, or has to. What it asked for ends with its connection. */
static void leave(struct grpc_call *call, unsigned int code)
{
    struct json_call *j = call->writer_state;

    j->ws->close_code = code;
    backend_cancel(call->gw->backend, &call->backend);
    grpc_fail(call, GRPC_CANCELED, "context canceled");
}

void json_websocket_on_data(struct grpc_call *call, struct bytes data)
{
    struct json_call *j = call->writer_state;

    while (!call->ended) {
        struct websocket_event event;
        int r = websocket_next(&j->ws->frames, &data, &event);

        if (r == -EAGAIN)
            return;
        if (r != 0)
            leave(call, (unsigned int)r);
        else if (event.opcode == WEBSOCKET_CLOSE)
            leave(call, event.code);
        else if (event.opcode == WEBSOCKET_PING)
            websocket_send(call->req, WEBSOCKET_PONG, event.payload);
        else if (event.opcode != WEBSOCKET_PONG)
            take_message(call, event.payload);
    }
}
