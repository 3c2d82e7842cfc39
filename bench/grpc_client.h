/*
 * gRPC over HTTP/2 for a load generator: one connection and its calls, with as little work for each
 * as can be, because whatever the generator takes of the processors is taken from the server that
 * it measures. So frames are written and read here (RFC 9113); who needs a client that copes with
 * everything has lib/http.
 *
 * A server sees what it sees of other gRPC clients: fields that repeat are references (RFC 7541),
 * windows are kept and given back. Not supported, and told on stderr: header tables smaller than
 * usual, header blocks in several frames.
 *
 * Calls made in one turn of the loop leave with one write at its end. No function calls back before
 * it returns, except grpc_client_free. Loop thread only.
 */
#ifndef CONCLAVE_BENCH_GRPC_CLIENT_H
#define CONCLAVE_BENCH_GRPC_CLIENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/api/grpc_code.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"

struct grpc_client;
struct loop;
struct tls_context;

/* How a call ended: a gRPC code (0 is OK), or one of these. */
enum {
    GRPC_NO_STATUS = GRPC_CODE_COUNT, /* an answer without one */
    GRPC_REFUSED,                     /* REFUSED_STREAM: it was not applied */
    GRPC_BROKEN,                      /* any other reset, or the connection was lost */
    GRPC_OUTCOMES,
};

struct grpc_client_handler {
    void (*on_connected)(void *user); /* calls can be made */
    /* Refused or lost; each call has had its on_closed. The client must still be freed, also from
     * in here. */
    void (*on_disconnected)(void *user);
};

/* host: a numeric address. NULL with errno set. tls is borrowed; NULL: none. */
struct grpc_client *grpc_client_connect(struct loop *loop, const char *host, uint16_t port,
                                        struct tls_context *tls,
                                        const struct grpc_client_handler *handler, void *user);
void grpc_client_free(struct grpc_client *c); /* NULL is fine */
bool grpc_client_connected(const struct grpc_client *c);

struct grpc_call_handler {
    void (*on_data)(void *user, struct bytes data); /* may be NULL */
    void (*on_closed)(void *user, size_t outcome);  /* the call may be started again in here */
};

/* The caller's memory, from grpc_call_start to on_closed; its fields are the client's. */
struct grpc_call {
    struct grpc_client *client; /* NULL: not open */
    const struct grpc_call_handler *handler;
    void *user;
    uint32_t id;
    int64_t window;     /* what the server still takes of this call */
    size_t taken;       /* of its data, and not given back to its window */
    bool open;          /* messages may follow */
    struct buf waiting; /* for the windows, from waiting_at on */
    size_t waiting_at;
    struct list link;
};

static inline bool grpc_call_is_open(const struct grpc_call *call)
{
    return call->client != NULL;
}
/* path is a literal; messages are finished ones, one after the other, or none. open: more follow
 * with grpc_call_send. false: there is no connection. */
bool grpc_call_start(struct grpc_client *c, struct grpc_call *call, const char *path,
                     struct bytes messages, bool open, const struct grpc_call_handler *handler,
                     void *user);
void grpc_call_send(struct grpc_call *call, struct bytes messages);

#endif
