/*
 * A call of API 3 that ends at the proxy, because it has to outlive any single member: a watch, a
 * stream of renewals, a wait for a lock. This file hides whether the client speaks gRPC, JSON or JSON
 * over a WebSocket. A service sees protobuf messages only, and talks gRPC to the members.
 */
#ifndef CONCLAVE_PROXYD_LOCAL_CALL_H
#define CONCLAVE_PROXYD_LOCAL_CALL_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include "lib/util/bytes.h"
#include "proxyd/grpc_call.h"

struct http_req;
struct local_call;
struct proxyd;
struct shared_bytes;
struct websocket_edge;

struct local_service {
    const ProtobufCMessageDescriptor *input, *output;
    bool streams_in, streams_out;
    bool translates_keys; /* the service applies the namespace itself */
    /* Returns the state that the other functions get. */
    void *(*open)(struct proxyd *p, struct local_call *call);
    void (*message)(void *state, struct bytes message);
    void (*half_closed)(void *state); /* may be NULL */
    void (*close)(void *state);       /* the call must not be used afterwards */
};

/* ---- for the owner of the request ---- */

/* `websocket` is borrowed, and NULL for gRPC and plain JSON. */
struct local_call *local_call_new(struct proxyd *p, struct http_req *req,
                                  const struct local_service *service, bool is_grpc,
                                  struct websocket_edge *websocket);
void local_call_free(struct local_call *call); /* accepts NULL */
/* Takes a piece of the request: gRPC frames or JSON text. */
void local_call_data(struct local_call *call, struct bytes data);
void local_call_half_close(struct local_call *call);
/* Tells all clients that the proxy stops. */
void local_calls_stop(struct proxyd *p);

/* ---- for the service; sending does nothing once the call has ended ---- */

const struct caller *local_call_caller(const struct local_call *call);
void local_call_send(struct local_call *call, struct bytes message);
/* Sends one message made of `head` and `rest`. gRPC clients share the memory of `rest`. */
void local_call_send_shared(struct local_call *call, struct bytes head, struct shared_bytes *rest);
/* `text` is percent-encoded, as members send it in grpc-message. */
void local_call_end(struct local_call *call, int code, struct bytes text);
bool local_call_has_ended(const struct local_call *call);
/* Ends the call if its unread answers and the service's `held_bytes` exceed the limit. */
void local_call_limit_backlog(struct local_call *call, size_t held_bytes);

#endif
