/*
 * The state that grpc_channel.c (the endpoints) and grpc_rpc.c (the calls) share.
 */
#ifndef CONCLAVE_LIB_GRPC_GRPC_CHANNEL_INTERNAL_H
#define CONCLAVE_LIB_GRPC_GRPC_CHANNEL_INTERNAL_H

#include "lib/grpc/grpc_channel.h"

#include "lib/http/http_endpoint.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"

enum {
    PAUSE_MS_MIN = 100,
};

struct endpoint {
    struct grpc_channel *channel;
    struct http_endpoint at;
    struct http_client *http;   /* NULL: idle */
    struct http_client *former; /* finishes its calls after a GOAWAY */
    bool is_ready;              /* its SETTINGS have arrived */
    bool up, answers;           /* it took the connection; it said something on it */
    struct loop_timer *timer;   /* the pause after a failure, or ADDRESS_MS */
    uint64_t pause_ms;
    char *error;   /* of the last attempt */
    char *refusal; /* the last call's status, if that was Unavailable */
};

struct grpc_channel {
    struct loop *loop;
    struct endpoint *endpoints;
    size_t endpoint_count;
    size_t next; /* round robin */
    struct tls_context *tls;
    char *tls_name;
    uint64_t dial_ms, keepalive_ms, keepalive_timeout_ms;
    uint64_t request_bytes_max, answer_bytes_max;
    char *token, *user, *password;
    const char *user_agent;
    void (*on_unreachable)(const char *endpoint, const char *why);
    struct loop_timer *outage; /* runs from the start of a call without a deadline to a response */
    bool token_expired, renewing;
    struct list waiting; /* struct grpc_rpc.link */
    struct list started;
    struct list renewal; /* wait for a new token */
};

struct grpc_rpc {
    struct list link;
    struct grpc_channel *channel;
    const struct etcd_method *method;
    const struct grpc_rpc_handler *handler;
    void *user;
    struct http_call *http;
    struct endpoint *endpoint;
    struct buf requests; /* framed */
    struct buf answer;
    uint64_t answer_bytes_max;
    uint64_t deadline_ns;     /* by loop_clock_ns; 0: none */
    struct loop_timer *timer; /* for the deadline, or for outage_ns */
    struct loop_timer *retry;
    bool stream, finished, require_leader, answered, had_token;
    const char *asked_field;
    bool has_sent_more; /* `requests` no longer holds all of them */
    unsigned logins;
    char *last_refusal; /* why a proxy could not serve an earlier attempt */
    int code;           /* decided before the stream closed; -1: not yet */
    size_t too_large;   /* the answer, if that was the reason */
};

/* grpc_channel.c */
struct endpoint *grpc_endpoint_pick(struct grpc_channel *channel);
/* What to add to the error of a connection that has ended; may be "". */
const char *grpc_endpoint_tls_hint(const struct endpoint *e);
void grpc_endpoint_report(const struct endpoint *e, const char *why); /* to on_unreachable */
/* Returns whether no endpoint serves, and reports each one's reason in that case. */
bool grpc_channel_report_outage(const struct grpc_channel *channel);
/* Has outages reported until the next response message. */
void grpc_channel_expect_response(struct grpc_channel *channel);

/* grpc_rpc.c */
void grpc_call_destroy(struct grpc_rpc *call);
void grpc_calls_start(struct grpc_channel *channel);

#endif
