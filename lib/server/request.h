/*
 * One request of any protocol, from its headers until its HTTP exchange is closed; the fronts that
 * serve requests; and the HTTP responses that they send.
 */
#ifndef CONCLAVE_SERVER_REQUEST_H
#define CONCLAVE_SERVER_REQUEST_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/api/methods.h"
#include "lib/flow/admission/request_class.h"
#include "lib/http/http_server.h"
#include "lib/util/buf.h"

struct audit_hold;
struct console_login;
struct server;

/* A proxy puts its ID into this field of each request that it sends. */
#define SERVER_PROXY_FIELD "x-conclave-proxy"
/* The service of gRPC's health check that tells a proxy whether to use a member, and the field of
 * the response that gives the member's election timeout. */
#define SERVER_MEMBER_SERVICE "conclave.member"
#define SERVER_ELECTION_FIELD "conclave-election-timeout-ms"
/* The response to such a request names the authenticated user, percent-encoded, because a proxy
 * cannot read tokens. */
#define SERVER_USER_FIELD "x-conclave-user"
/* A request with this field gets it back with the member's incarnation in hexadecimal, or with
 * SERVER_INCARNATION_PENDING. */
#define SERVER_INCARNATION_FIELD "x-conclave-incarnation"
#define SERVER_INCARNATION_PENDING "pending"
/* A proxy marks the requests of its console with this field. Any client can send it too, so it
 * grants nothing. */
#define SERVER_CONSOLE_FIELD "x-conclave-console"
/* A proxy says here for how many milliseconds it has held a request back. */
#define SERVER_WAITED_FIELD "x-conclave-waited"

#define SERVER_READ_ONLY_TEXT "the console is read-only (console: read-only)"

enum server_protocol { SERVER_GRPC, SERVER_JSON, SERVER_WEBSOCKET, SERVER_V2, SERVER_HTTP };

/* What a listener serves; http_req_tag has one or more of these. With listen-client-http-urls,
 * gRPC and HTTP have separate ports. */
enum server_port {
    SERVER_PORT_GRPC = 1,
    SERVER_PORT_HTTP = 2,
    SERVER_PORT_METRICS = 4,
    SERVER_PORT_ADMIN = 8,    /* together with GRPC and HTTP */
    SERVER_PORT_CONSOLE = 16, /* listen-console-urls; together with HTTP */
};

enum { SERVER_NO_CODE = -1 };

struct server_request {
    struct server *server;
    struct http_req *http; /* http_req_peer is the client's address */
    const struct server_front *front;
    enum server_protocol protocol;
    const struct etcd_method *method; /* NULL: not a v3 method */
    const char *verb;                 /* the HTTP method, or "other"; static */
    const char *route;                /* without a v3 method: "/v2/keys", "/health"; NULL: none */
    char *user;                       /* NULL: not authenticated */
    int code; /* the gRPC code that ended a v3 call; else SERVER_NO_CODE, and see http_req_status */
    uint64_t started_ns;
    uint64_t queued_ns;  /* how long it has waited in the fair queue */
    bool is_queued;      /* it still waits, or has ended while it did */
    bool hides_response; /* from a foreign web page: the response gets no CORS fields */
    bool is_console; /* it came below /console/ of this server, which its path no longer shows */
    bool refuses_writes; /* it came to a read-only console */
    bool has_sent;       /* the backend's on_sent has run */
    bool is_refused;     /* by a rule of this server, and not by a backend's permissions */
    bool is_forwarded;   /* to a member, which records it in its own audit log */
    bool has_started;    /* it has been admitted */
    bool is_finished;
    struct request_class *request_class; /* schedule.h; NULL while it is in none */
    struct ticket ticket;
    uint64_t v2_number; /* for the audit log: the index of a v2 write, or the ID of a new member */
    struct bytes v2_change; /* likewise: what a PUT of a v2 user or role sets, grants or revokes */
    bool v2_is_recursive;   /* likewise: a DELETE also removes what is below its key */
    struct audit_hold *audit_hold; /* NULL unless its response waits for the audit log */
    struct console_login *login;   /* NULL unless it waits for lib/server/console_login.h */
    struct bytes client, proxy; /* client.h; `proxy` is empty unless a trusted one named a client */
    char forwarded[46];         /* holds `client` then; INET6_ADDRSTRLEN */
    void *state;                /* the front's own; NULL at first */
};

/*
 * A front serves one kind of request. The callbacks are those of struct http_handler, and get the
 * server's backend. `owns` is required. So are on_request if bodies are buffered, which is the
 * default, and on_data and on_end if they are streamed.
 */
struct server_front {
    enum server_protocol protocol; /* the pipeline tells SERVER_V2 from SERVER_HTTP by the path */
    unsigned int ports;            /* the server_ports on which it is offered */
    /* Decides from the headers, and sets the request's method if it has one. */
    bool (*owns)(void *backend, struct server_request *r);
    enum http_body_mode (*on_headers)(void *backend, struct server_request *r,
                                      size_t *body_bytes_max);
    void (*on_request)(void *backend, struct server_request *r);
    void (*on_too_large)(void *backend, struct server_request *r);
    void (*on_data)(void *backend, struct server_request *r, struct bytes data);
    void (*on_end)(void *backend, struct server_request *r);
    void (*on_drained)(void *backend, struct server_request *r);
    void (*on_closed)(void *backend, struct server_request *r); /* only if `state` is set */
};

static inline struct server_request *server_request_of(const struct http_req *req)
{
    return http_req_user(req);
}

static inline bool server_request_verb_is(const struct server_request *r, const char *verb)
{
    return bytes_eq(http_req_method(r->http), bytes_str(verb));
}

static inline bool server_request_verb_reads(const struct server_request *r)
{
    return server_request_verb_is(r, "GET") || server_request_verb_is(r, "HEAD");
}

/* Whether it came by the admin socket. The pipeline admits only root and the member's own user
 * there, and no proxy. */
static inline bool server_request_is_admin(const struct server_request *r)
{
    return (http_req_tag(r->http) & SERVER_PORT_ADMIN) != 0;
}

/* The path behind /v3, or its names in etcd 3.2 and 3.3, without the query. data is NULL for any
 * other path. */
struct bytes server_request_path_below_v3(const struct server_request *r);
/* Whether it came from the console of this server, or of the proxy that forwarded it. */
static inline bool server_request_is_from_console(const struct server_request *r)
{
    return r->is_console || (http_req_header(r->http, SERVER_PROXY_FIELD).data != NULL &&
                             http_req_header(r->http, SERVER_CONSOLE_FIELD).data != NULL);
}
/* Whether a web page of another origin has sent it. */
bool server_request_origin_is_foreign(const struct server_request *r);
/* Whether its body may contain a password, of which no copy may be left in memory. */
bool server_request_has_password(const struct server_request *r);
/* The common name of the client's certificate if it identifies a user, else NULL. A gateway's or
 * a proxy's certificate does not, because they act for others (etcd auth/store.go AuthInfoFromTLS). */
const char *server_request_certificate_name(const struct server_request *r);
/* The user that the connection itself proves: root at the admin socket, else the name above. A
 * browser presents its certificate for any page, so a request of another origin has no such user. */
const char *server_request_connection_user(const struct server_request *r);
/* Whether a host with a managed certificate has sent it for itself, and not for a client. */
bool server_request_is_host(const struct server_request *r);
/* The token in the value of a header, where it may follow "Bearer ". */
struct bytes server_bearer_token(struct bytes header);
/* The backend calls this once it has verified who the client is. An empty name is nobody. */
void server_request_set_user(struct server_request *r, struct bytes name);
bool server_request_is_from_proxy(const struct server_request *r);
/* Makes SERVER_USER_FIELD in `text`. Returns false if the response needs none. */
bool server_request_user_field(const struct server_request *r, struct buf *text,
                               struct http_header *ret);
/* The same for SERVER_INCARNATION_FIELD. */
bool server_request_incarnation_field(const struct server_request *r, struct buf *text,
                                      struct http_header *ret);

/* The request now waits for something else than the cluster, so another may have its place in the
 * window (schedule.h). */
void server_request_step_aside(struct server_request *r);

/* Runs the completion hook, unless it has run. The functions below and the end of a call do this;
 * for other responses the pipeline does it when the exchange closes. */
void server_request_finish(struct server_request *r);

/* The fields that every response below /console/ has, and those that none may have. */
enum { SERVER_CONSOLE_FIELDS = 5 };
extern const struct http_header server_console_fields[SERVER_CONSOLE_FIELDS];
bool server_console_drops_field(struct bytes name);

/* Responses with the fields that all have: CORS or the console's, and nosniff on errors in text.
 * `type` may be NULL. */
enum { SERVER_EXTRA_FIELDS_MAX = 4 };
void server_respond_with(struct http_req *req, int status, const char *type,
                         const struct http_header *extra, size_t extra_count, struct bytes body);
void server_respond(struct http_req *req, int status, const char *type, struct bytes body);
void server_respond_text(struct http_req *req, int status, struct bytes body);
/* Starts a response that continues with http_respond_data. */
void server_respond_begin(struct http_req *req, int status, const char *type,
                          const struct http_header *extra, size_t extra_count);

#endif
