/*
 * Makes the clients of an unavailable server use other servers, without an error.
 *
 * A gRPC client balances over the connections whose SETTINGS have arrived, and silently repeats a
 * call that a GOAWAY has excluded. So an unavailable server holds its SETTINGS back, and turns a
 * call away with GOAWAY. It cannot hold them for good, as a client that only wants its status waits
 * for them too. It holds them briefly, and for longer only from a host that was just turned away:
 * that is the same client reconnecting, and if it knows no other server, its call now waits. The
 * clients of one host or load balancer are told apart by library, which their SETTINGS give away.
 * Those of one library cannot be, so what awaits them does not depend on who connects first: all
 * their connections are closed if one client needs that, and otherwise the shortest hold applies.
 */
#ifndef CONCLAVE_HTTP_HTTP_STEER_H
#define CONCLAVE_HTTP_HTTP_STEER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct http_req;

enum {
    HTTP_HOLD_MS =
        400, /* Status is due within a second, and most short commands finish elsewhere. */
    HTTP_PARTLY_HOLD_MS = 2000,
    HTTP_REFUSAL_MS = 300,
};

/* What awaits a client that reconnects after it was sent away. */
struct http_return {
    uint64_t hold_ms;
    bool awaits_service; /* The hold counts from when the server is at least partly available. */
    /* First, its connections are closed unanswered for so long, so that it tries another address. */
    uint64_t closes_ms;
};

/* Whether the server is unavailable and the request unanswered. */
bool http_req_can_turn_away(const struct http_req *req);
/* A client that does not wait for SETTINGS would choose this server again. */
bool http_req_awaited_settings(const struct http_req *req);
/* Ends a request of which nothing was processed, so that its client repeats it on another connection.
 * Later answers are ignored. On trial, the later requests of the connection end with it. */
void http_req_turn_away(struct http_req *req, struct http_return next);
/* Has the client open another connection for its next request. The open ones get their responses. */
void http_req_dismiss_connection(struct http_req *req, struct http_return next);

/* Whether the connection replaces one that was sent away, the server has not been available since,
 * and it was never kept. No request with an effect may run on such a connection. */
bool http_req_is_on_trial(const struct http_req *req);
/* Whether it is on trial, and came as soon as the connection was usable, like one that was waiting. */
bool http_req_awaited_connection(const struct http_req *req);
/* Notes that the client has no other server, until this time of the loop clock. */
void http_req_keep_connection(struct http_req *req, uint64_t until_ms);
bool http_req_connection_is_kept(const struct http_req *req);

/* The address at which the client has arrived, in the form of http_req_peer. */
void http_req_local_address(const struct http_req *req, char *ret, size_t size);
/* Makes the TCP port of this request refuse connections, in all processes that share it. Nothing else
 * gets a dialer past the first address of a name, and without privileges it cannot be done for one
 * host. Open connections are not affected. Call it before the client is sent away: with HTTP/2, the
 * time counts from when it has acknowledged that, which is awaited for half a second. */
void http_req_refuse_connections(struct http_req *req, uint64_t for_ms);
/* The same for clients that may come at any rate. The port then takes connections for a while, and
 * the response to this request waits for the next refusal. */
void http_req_refuse_connections_in_turn(struct http_req *req);
/* Notes for so long that a refusal would hit clients like this one, unless it keeps its connection.
 * Returns whether it has. */
bool http_req_need_port(struct http_req *req, uint64_t for_ms);
bool http_req_port_is_needed(const struct http_req *req);

#endif
