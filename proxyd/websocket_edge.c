#include "proxyd/websocket_edge.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/websocket_server.h"
#include "lib/json/json_scan.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { MESSAGE_BYTES_MAX = 4 << 20 };

struct websocket_edge {
    struct http_req *req;
    struct websocket frames;
    struct buf line; /* of the answer, as far as it has come */
    enum websocket_edge_state state;
    bool asks_once, over;
    struct json_scan scan; /* of the only request, as far as it has come */
};

struct websocket_edge *websocket_edge_new(struct http_req *req, bool asks_once)
{
    struct websocket_edge *e;

    if (!websocket_open(req))
        return NULL;
    e = xcalloc(1, sizeof(*e));
    e->req = req;
    e->asks_once = asks_once;
    e->line = BUF_INIT;
    websocket_init(&e->frames, MESSAGE_BYTES_MAX);
    return e;
}

void websocket_edge_free(struct websocket_edge *e)
{
    if (e == NULL)
        return;
    websocket_fini(&e->frames);
    buf_fini(&e->line);
    free(e);
}

static void end(struct websocket_edge *e, unsigned int code)
{
    if (!e->over)
        websocket_end(e->req, code);
    e->over = true;
}

/* A mistake in the syntax ends the request too, so that the member can refuse it. */
static void take_message(struct websocket_edge *e, struct bytes message, struct buf *lines)
{
    CLEANUP(freep) char *error = NULL;
    int r;

    if (e->state != WEBSOCKET_ASKS || message.len == 0)
        return;
    buf_append_bytes(lines, message);
    buf_append_u8(lines, '\n');
    if (!e->asks_once)
        return;
    r = json_scan(&e->scan, buf_bytes(lines), &error);
    if (r == 0 || r == -EINVAL)
        e->state = WEBSOCKET_HAS_ASKED;
}

enum websocket_edge_state websocket_edge_take(struct websocket_edge *e, struct bytes data,
                                              struct buf *lines)
{
    struct websocket_event event;
    int r;

    while (!e->over && (r = websocket_next(&e->frames, &data, &event)) != -EAGAIN) {
        if (r != 0 || event.opcode == WEBSOCKET_CLOSE) {
            end(e, r != 0 ? (unsigned int)r : event.code);
            e->state = WEBSOCKET_LEFT;
        } else if (event.opcode == WEBSOCKET_PING) {
            websocket_send(e->req, WEBSOCKET_PONG, event.payload);
        } else if (event.opcode != WEBSOCKET_PONG) {
            take_message(e, event.payload, lines);
        }
    }
    return e->state;
}

static void send_line(struct websocket_edge *e)
{
    if (!e->over && e->line.len != 0)
        websocket_send(e->req, WEBSOCKET_TEXT, buf_bytes(&e->line));
    buf_clear(&e->line);
}

void websocket_edge_answer(struct websocket_edge *e, struct bytes data)
{
    const uint8_t *newline;

    while (data.len != 0 && (newline = memchr(data.data, '\n', data.len)) != NULL) {
        size_t len = (size_t)(newline - data.data);

        buf_append(&e->line, data.data, len);
        send_line(e);
        data = bytes_of(newline + 1, data.len - len - 1);
    }
    buf_append_bytes(&e->line, data);
}

void websocket_edge_end(struct websocket_edge *e)
{
    send_line(e);
    end(e, WEBSOCKET_NORMAL);
}

void websocket_edge_fail(struct websocket_edge *e, int grpc_code, const char *text)
{
    buf_clear(&e->line);
    buf_appendf(&e->line, "{\"error\":\"%s\",\"code\":%d,\"message\":\"%s\"}", text, grpc_code,
                text);
    websocket_edge_end(e);
}
