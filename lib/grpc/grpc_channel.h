/*
 * A gRPC client of an etcd v3 cluster: one HTTP/2 connection per endpoint, calls go round-robin
 * over those that are up. A call waits while none is, up to its deadline. What was certainly not
 * executed is sent again elsewhere; a call that only reads also when its outcome is unknown.
 *
 * Calls have callbacks; grpc_channel_unary turns the loop until one is answered. Nothing calls back
 * before grpc_rpc_start returns. Everything is for the loop thread. Looking up a host name blocks that thread, so a channel suits commands and not daemons.
 */
#ifndef CONCLAVE_GRPC_GRPC_CHANNEL_H
#define CONCLAVE_GRPC_GRPC_CHANNEL_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include "lib/api/methods.h"
#include "lib/api/grpc_code.h"
#include "lib/util/bytes.h"

struct loop;
struct tls_context;
struct grpc_channel;
struct grpc_rpc;

enum { GRPC_REQUEST_BYTES_DEFAULT = 2 << 20 }; /* as etcd's client library */

struct grpc_channel_conf {
    /* "host:port", "http://host:port", "https://host:port", "unix://path", "unixs://path"; copied
     */
    char **endpoints;
    size_t endpoint_count;
    uint64_t dial_ms;
    uint64_t keepalive_ms, keepalive_timeout_ms; /* with open calls; 0: no pings */
    struct tls_context *tls;                     /* NULL: plain; borrowed */
    const char *tls_name;                        /* NULL: the endpoint's host */
    const char *token;                           /* sent with each call; NULL or "": none */
    uint64_t request_bytes_max;                  /* of one request; 0: GRPC_REQUEST_BYTES_DEFAULT */
    uint64_t answer_bytes_max;                   /* of one message; 0: INT32_MAX */
    const char *user_agent;                      /* required; borrowed */
    /* Says why an endpoint does not serve: when a call reaches its deadline without a connection,
     * and again and again while no endpoint serves a call without a deadline. May be NULL. */
    void (*on_unreachable)(const char *endpoint, const char *why);
};

/* NULL with *ret_error when an endpoint makes no sense. */
struct grpc_channel *grpc_channel_new(struct loop *loop, const struct grpc_channel_conf *conf,
                                      char **ret_error);
void grpc_channel_free(struct grpc_channel *channel); /* drops its calls without a word */
void grpc_channel_set_token(struct grpc_channel *channel, const char *token);
bool grpc_channel_has_token(const struct grpc_channel *channel);
/* With a user, a call that is refused for a missing, expired or outdated token causes a new login.
 * A unary call is then retried. A stream ends, and the next call waits for the login; it fails with
 * the login's error if the credentials are refused. */
void grpc_channel_set_user(struct grpc_channel *channel, const char *name, const char *password);
/* True if a new login can cure this error; the next call then logs in first. For the owner of a
 * stream, which passes the stream's error or a watch's cancel reason. */
bool grpc_channel_expire_token(struct grpc_channel *channel, const char *error);

struct grpc_error {
    int code;      /* 0: none */
    char *message; /* as the user reads it */
};
void grpc_error_fini(struct grpc_error *e);

struct grpc_rpc_handler {
    /* One message of the answer; a unary call has one. */
    void (*on_message)(void *user, struct bytes message);
    /* The value of the response's header `asked_field`, which is empty if there is none. */
    void (*on_field)(void *user, struct bytes value);
    /* The call is over and gone. message as the user reads it; "" when code is 0. */
    void (*on_done)(void *user, int code, const char *message);
};

struct grpc_rpc_args {
    const struct etcd_method *method;
    const ProtobufCMessage *request; /* NULL: none yet (streams) */
    bool stream;                     /* more requests follow; is never sent again by itself */
    bool require_leader;
    const char *asked_field; /* NULL, or a header to send with the value "?"; borrowed */
    uint64_t timeout_ns;     /* 0: none. One that is over before it began sends nothing */
    uint64_t outage_ns; /* without a timeout: it fails once no endpoint serves after this time */
    uint64_t answer_bytes_max; /* if it is lower than the channel's; 0: that one */
    const struct grpc_rpc_handler *handler;
    void *user;
};
struct grpc_rpc *grpc_rpc_start(struct grpc_channel *channel, const struct grpc_rpc_args *args);
void grpc_rpc_send(struct grpc_rpc *call, const ProtobufCMessage *message);
/* Gone at once, without on_done. */
void grpc_rpc_free(struct grpc_rpc *call);

/* Turns the loop until the answer is there. 0 and *ret (protobuf_c_message_free_unpacked), or the
 * code and *ret_error filled. */
int grpc_channel_unary(struct grpc_channel *channel, const struct etcd_method *method,
                       const ProtobufCMessage *request, uint64_t timeout_ns, ProtobufCMessage **ret,
                       struct grpc_error *ret_error);

/* "etcdserver: ..." as it is, anything else as "rpc error: code = ... desc = ...". free() */
char *grpc_error_text(int code, const char *message);

#endif
