/*
 * One call of a v3 method. The backend sees protobuf messages, whether the client speaks gRPC, JSON
 * or JSON over a WebSocket.
 *
 * A call ends exactly once: by server_call_reply, server_call_end or one of its variants, or
 * because the client leaves. Sending and ending do nothing afterwards, because a deadline or a stop
 * can end a call whose backend is still at work. The object lives until the backend's on_closed,
 * which is never called from within one of these functions.
 */
#ifndef CONCLAVE_SERVER_CALL_H
#define CONCLAVE_SERVER_CALL_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/api/errors.h"
#include "lib/server/audit_request.h"
#include "lib/grpc/grpc_frame.h"
#include "lib/metrics/metrics.h"
#include "lib/server/limits.h"
#include "lib/server/request.h"
#include "lib/util/containers/list.h"

struct loop_timer;
struct server_call_writer;
struct shared_bytes;

struct server_call {
    struct server_request *request;
    const struct etcd_method *method;
    struct bytes
        message; /* the request, valid as long as the call; empty for a bidirectional stream */
    struct bytes token;   /* the client's, without "Bearer "; data is NULL if it sent none */
    uint64_t deadline_ns; /* the client's grpc-timeout on the loop clock; 0: none */
    bool requires_leader; /* the client prefers an error to waiting for a leader */
    /* The message exceeds max-request-bytes when uncompressed, and was left as it came. This happens
     * only with a backend that has request_bytes_max. */
    bool is_compressed;
    uint64_t election_ms; /* if not 0, a gRPC reply names it in SERVER_ELECTION_FIELD */
    bool streaming;       /* the response has begun */
    bool ended;
    struct audit_call audit;

    /* Private to this folder. */
    const struct server_call_writer *writer;
    void *writer_state;
    bool has_run, is_held, half_closed;
    size_t backlog_bytes; /* of the response, that wait in the writer */
    struct buf held;      /* messages, framed */
    struct list waiting;
    struct loop_timer *deadline_timer;
};

/* A metadata value of the client; `name` in lower case. data is NULL if it is absent. */
struct bytes server_call_metadata(const struct server_call *call, const char *name);
/* What the names of HTTP fields that carry metadata begin with; "" for gRPC. */
const char *server_call_metadata_prefix(const struct server_call *call);
bool server_call_is_late(const struct server_call *call); /* its deadline has passed */

/* Makes the client's deadline end the call. Handlers that bound their own time need no timer. */
void server_call_arm_deadline(struct server_call *call);
/* The same for a call that may last indefinitely. It also ends when the server stops. */
void server_call_waits(struct server_call *call);
/* Undoes that for a call that is about to be run, unless it is a bidirectional stream. */
void server_call_stops_waiting(struct server_call *call);
/* Fails the calls that wait and for which `selects` is true; all of them if it is NULL. */
void server_fail_waiting_calls(struct server *s, int outcome,
                               bool (*selects)(const struct server_call *call));

/* While a stream is held, its messages and its end are queued. Release delivers them. */
void server_call_hold(struct server_call *call);
void server_call_release(struct server_call *call);

/* The whole response of a unary call. */
void server_call_reply(struct server_call *call, struct bytes message);
/* One message of a stream. */
void server_call_send(struct server_call *call, struct bytes message);
/* The next bytes of the response, framed as in gRPC and cut anywhere. `message_count` is the number
 * of messages that begin in them. A large unary response is sent this way too. */
void server_call_write(struct server_call *call, struct bytes framed, size_t message_count);
/* Continues a message with a part of shared bytes, without a copy where the protocol allows it. */
void server_call_write_shared(struct server_call *call, struct shared_bytes *shared, size_t off,
                              size_t len);
/* Bytes that were sent and that the client has not taken yet. */
size_t server_call_queued(const struct server_call *call);

/* Counts and logs that the call has reached a limit. */
void server_call_report(const struct server_call *call, enum limit limit, uint64_t value);

void server_call_end(struct server_call *call, enum grpc_code code, const char *text);
/* Ends the call with an error from the table of errors. */
void server_call_fail(struct server_call *call, int outcome);
/* Ends the call with the status that another server sent. */
void server_call_relay_end(struct server_call *call, int code, struct bytes grpc_message);
/* Ends a call whose response has not begun with a plain HTTP error. A WebSocket, which has had its
 * HTTP response, gets `code` and `text` as its last message. */
void server_call_refuse(struct server_call *call, int http_status, enum grpc_code code,
                        const char *text);

/* ---- statistics, with the meanings that grpc-prometheus gives them ---- */

struct server_method_stats {
    uint64_t started;
    uint64_t handled[GRPC_CODE_COUNT];
    uint64_t messages_received, messages_sent;
    struct metrics_histogram handling;
};

struct server_call_stats {
    struct server_method_stats methods[ETCD_METHOD_COUNT];
    uint64_t bytes_received, bytes_sent;
};

void server_call_stats_init(struct server_call_stats *stats);
const struct server_call_stats *server_call_stats(const struct server *s);

#endif
