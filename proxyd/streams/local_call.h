/*
 * A call of API 3 that ends at the proxy, because it has to outlive any single member: a watch, a
 * stream of renewals, a wait for a lock. A service sees protobuf messages, with the
 * namespace applied, and talks gRPC to the members.
 */
#ifndef CONCLAVE_PROXYD_LOCAL_CALL_H
#define CONCLAVE_PROXYD_LOCAL_CALL_H

#include <stdbool.h>
#include "lib/proto/outcome.h"
#include "lib/util/bytes.h"
#include "proxyd/upstream/grpc_call.h"

struct local_call;
struct proxyd;
struct server_call;
struct shared_bytes;

struct local_service {
    bool translates_keys; /* the service applies the namespace itself */
    /* Returns the state that the other functions get. */
    void *(*open)(struct proxyd *p, struct local_call *call);
    void (*message)(void *state, struct bytes message);
    void (*half_closed)(void *state); /* may be NULL */
    void (*drained)(void *state);     /* the client has taken all that was sent; may be NULL */
    void (*close)(void *state);       /* the call must not be used afterwards */
};

/* ---- for the owner of the request ---- */

struct local_call *local_call_new(struct proxyd *p, struct server_call *client,
                                  const struct local_service *service);
void local_call_free(struct local_call *call); /* accepts NULL */
void local_call_message(struct local_call *call, struct bytes message);
void local_call_half_close(struct local_call *call);
void local_call_drained(struct local_call *call);
/* Ends every open call that has this header field with Unavailable; NULL: all. */
void local_calls_end(struct proxyd *p, const char *field, const char *text);

/* ---- for the service; sending does nothing once the call has ended ---- */

const struct caller *local_call_caller(const struct local_call *call);
/* From now on, the caller gets and keeps a ticket. Further calls do nothing. */
void local_call_outlive_token(struct local_call *call);
void local_call_send(struct local_call *call, struct bytes message); /* ends a unary call */
/* Sends one message made of `head` and `rest`. gRPC clients share the memory of `rest`. */
void local_call_send_shared(struct local_call *call, struct bytes head, struct shared_bytes *rest);
/* `text` is percent-encoded, as members send it in grpc-message. */
void local_call_end(struct local_call *call, int code, struct bytes text);
void local_call_fail(struct local_call *call, int outcome); /* from the table of errors */
bool local_call_has_ended(const struct local_call *call);
/* Bytes that were sent and that the client has not taken yet. */
size_t local_call_queued(const struct local_call *call);

#endif
