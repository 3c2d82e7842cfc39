/*
 * For the two ways JSON reaches a client, json_gateway.c (HTTP) and json_websocket.c: a call's JSON
 * side, and what both do with it.
 */
#ifndef CONCLAVE_GATEWAYD_JSON_CALL_H
#define CONCLAVE_GATEWAYD_JSON_CALL_H

#include <stdbool.h>
#include <stddef.h>
#include "gatewayd/grpc.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/json/json_scan.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct json_websocket;

/* Its grpc_call's writer_state. */
struct json_call {
    struct buf request;    /* unary: its wire form; bidirectional: the beginning of a JSON object */
    struct json_scan scan; /* of that object, as far as it came */
    struct buf framed;     /* of the answer: what does not make a whole message yet */
    struct buf line;       /* scratch */
    struct json_websocket *ws; /* json_websocket.c's own; NULL: HTTP */
};

/* The method that the request's path names. NULL: none. */
struct grpc_method *json_find_method(struct gatewayd *gw, const struct http_req *req);
struct grpc_call *json_call_begin(struct gatewayd *gw, struct http_req *req,
                                  struct grpc_method *method, const struct grpc_writer *writer);
/* The writer's `closed`, for both. */
void json_call_closed(struct grpc_call *call);

/* How much JSON one call may have waiting. */
size_t json_body_limit(const struct gatewayd *gw);

/* The next whole object of the call's j->request, which begins at *at, as a message; *at is then
 * behind it. As json_to_pb, but what has been looked at is not looked at again when more comes. */
int json_next_message(struct grpc_call *call, size_t *at, struct buf *message, char **ret_error);
/* Takes whole objects off the front of j->request, for the method; `last`: nothing follows. */
void json_take_messages(struct grpc_call *call, bool last);
/* Adds pieces to j->framed, takes whole messages off its front and gives each to put. */
void json_take_frames(struct grpc_call *call, const struct bytes *pieces, size_t piece_count,
                      void (*put)(struct grpc_call *call, struct bytes message));

/* {"result":...} into j->line, without an end of line. Negative errno: the message is malformed. */
int json_make_result(struct grpc_call *call, struct bytes message);
/* Appends the error in the form that fits the call, which is NULL when none was begun. */
void json_put_error(struct buf *b, const struct grpc_call *call, enum grpc_code code,
                    const char *text);
/* j->line has left. */
void json_line_done(struct json_call *j);

#endif
