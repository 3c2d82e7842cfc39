/*
 * The client's side of a JSON call over a WebSocket: towards its member it is one of HTTP, a line for each
 * message.
 */
#ifndef CONCLAVE_PROXYD_WEBSOCKET_EDGE_H
#define CONCLAVE_PROXYD_WEBSOCKET_EDGE_H

#include <stdbool.h>
#include "lib/util/buf.h"

struct http_req;
struct websocket_edge;

/* From within on_headers. NULL: the handshake is wrong (websocket_refuse). asks_once: the first message is
 * the whole request. */
struct websocket_edge *websocket_edge_new(struct http_req *req, bool asks_once);
void websocket_edge_free(struct websocket_edge *e); /* NULL is fine */

enum websocket_edge_state { WEBSOCKET_ASKS, WEBSOCKET_HAS_ASKED, WEBSOCKET_LEFT };
/* Appends the client's messages to `lines`, which must keep its content if the client asks once. */
enum websocket_edge_state websocket_edge_take(struct websocket_edge *e, struct bytes data,
                                              struct buf *lines);

void websocket_edge_answer(struct websocket_edge *e, struct bytes data); /* what the member sent */
void websocket_edge_end(struct websocket_edge *e);
void websocket_edge_fail(struct websocket_edge *e, int grpc_code, const char *text);

#endif
