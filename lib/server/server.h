/*
 * The client-facing server of gatewayd and proxyd: listeners, TLS, connection settings, the request
 * pipeline and drain. A daemon is its backend. README.md in this folder describes the pipeline.
 *
 * Everything runs on the loop thread.
 */
#ifndef CONCLAVE_SERVER_SERVER_H
#define CONCLAVE_SERVER_SERVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/conf/conf.h"
#include "lib/http/http.h"
#include "lib/util/bytes.h"

struct buf;
struct daemon;
struct http_counters;
struct loop;
struct server;
struct server_call;
struct server_front;
struct server_request;

/* A daemon's settings struct embeds this as `server`, and its table includes SERVER_CONF_FIELDS. */
struct server_conf {
    uint64_t max_request_bytes;
    uint64_t max_concurrent_streams;
    uint64_t max_connections;
    uint64_t response_budget_bytes; /* 0: unlimited */
    uint64_t slow_request_ns;       /* 0: none is */
    uint64_t keepalive_min_time_ns, keepalive_interval_ns, keepalive_timeout_ns;
    char *host_whitelist, *cors; /* comma lists; "*": any */
    bool enable_grpc_gateway;
    char *console; /* "on", "read-only" or "off" */
    char *console_label, *console_urls, *advertise_client_urls;
    char *cert_file, *key_file, *trusted_ca_file, *client_crl_file;
    bool client_cert_auth;
    char *client_cert_allowed_cn, *client_cert_allowed_hostname; /* comma lists */
    char *audit_log;                                             /* lib/audit/target.h */
    bool audit_log_best_effort;
    char *trusted_proxies; /* comma list */
    char *cipher_suites, *tls_min_version, *tls_max_version;
    char *trust_dir; /* of managed certificates; "": none */
    bool securing;   /* hosts without one are still accepted */
};

static inline bool server_conf_has_trust_dir(const struct server_conf *c)
{
    return c->trust_dir != NULL && *c->trust_dir != '\0';
}

/* Whether the host has managed certificates, and insists on them. */
static inline bool server_conf_is_managed(const struct server_conf *c)
{
    return server_conf_has_trust_dir(c) && !c->securing;
}

/* clang-format off */
#define SERVER_FIELD(conf, name, type, member) CONF_FIELD(conf, name, type, server.member)
#define SERVER_CONF_FIELDS(c) \
    {SERVER_FIELD(c, "max-request-bytes", CONF_U64, max_request_bytes), .min = 1, .max = 48 << 20}, \
    {SERVER_FIELD(c, "max-concurrent-streams", CONF_U64, max_concurrent_streams), .min = 1, \
     .max = UINT32_MAX}, \
    {SERVER_FIELD(c, "max-connections", CONF_U64, max_connections), .min = 1}, \
    {SERVER_FIELD(c, "response-budget-bytes", CONF_U64, response_budget_bytes)}, \
    {SERVER_FIELD(c, "warning-unary-request-duration", CONF_DURATION, slow_request_ns)}, \
    {SERVER_FIELD(c, "grpc-keepalive-min-time", CONF_DURATION, keepalive_min_time_ns)}, \
    {SERVER_FIELD(c, "grpc-keepalive-interval", CONF_DURATION, keepalive_interval_ns)}, \
    {SERVER_FIELD(c, "grpc-keepalive-timeout", CONF_DURATION, keepalive_timeout_ns)}, \
    {SERVER_FIELD(c, "host-whitelist", CONF_STRING, host_whitelist)}, \
    {SERVER_FIELD(c, "cors", CONF_STRING, cors)}, \
    {SERVER_FIELD(c, "enable-grpc-gateway", CONF_BOOL, enable_grpc_gateway)}, \
    {SERVER_FIELD(c, "console", CONF_STRING, console)}, \
    {SERVER_FIELD(c, "console-label", CONF_STRING, console_label)}, \
    {SERVER_FIELD(c, "listen-console-urls", CONF_STRING, console_urls)}, \
    {SERVER_FIELD(c, "advertise-client-urls", CONF_STRING, advertise_client_urls)}, \
    {SERVER_FIELD(c, "cert-file", CONF_STRING, cert_file)}, \
    {SERVER_FIELD(c, "key-file", CONF_STRING, key_file)}, \
    {SERVER_FIELD(c, "trusted-ca-file", CONF_STRING, trusted_ca_file)}, \
    {SERVER_FIELD(c, "client-crl-file", CONF_STRING, client_crl_file)}, \
    {SERVER_FIELD(c, "client-cert-auth", CONF_BOOL, client_cert_auth)}, \
    {SERVER_FIELD(c, "client-cert-allowed-cn", CONF_STRING, client_cert_allowed_cn)}, \
    {SERVER_FIELD(c, "client-cert-allowed-hostname", CONF_STRING, client_cert_allowed_hostname)}, \
    {SERVER_FIELD(c, "cluster-trust-dir", CONF_STRING, trust_dir)}, \
    {SERVER_FIELD(c, "cluster-securing", CONF_BOOL, securing)}, \
    {SERVER_FIELD(c, "audit-log", CONF_STRING, audit_log)}, \
    {SERVER_FIELD(c, "audit-log-best-effort", CONF_BOOL, audit_log_best_effort)}, \
    {SERVER_FIELD(c, "trusted-proxies", CONF_STRING, trusted_proxies)}, \
    {SERVER_FIELD(c, "cipher-suites", CONF_STRING, cipher_suites)}, \
    {SERVER_FIELD(c, "tls-min-version", CONF_STRING, tls_min_version)}, \
    {SERVER_FIELD(c, "tls-max-version", CONF_STRING, tls_max_version)}
/* clang-format on */

/* How a backend serves v3 calls (call.h). Only on_closed is called after a call has ended. */
struct server_call_ops {
    size_t size; /* of the backend's call object, whose first member is the server_call */
    /* Sees a call that may have to wait for its turn. Returns false after it has ended the call. May
     * be NULL. */
    bool (*admit)(void *backend, struct server_call *call);
    /* Runs a call: with its request, or, for a bidirectional stream, before the first one. */
    void (*run)(void *backend, struct server_call *call);
    void (*on_message)(struct server_call *call, struct bytes message); /* borrowed */
    void (*on_half_closed)(struct server_call *call);
    void (*on_drained)(struct server_call *call); /* the client has taken all that was sent */
    void (*on_closed)(struct server_call *call);  /* once for each call that was run */
};

/* What the console shows about the daemon that serves it. */
struct server_description {
    const char *name;
    bool is_proxy, is_read_only, has_namespace;
};

struct server_backend {
    /* Sees each request that passed the host and origin checks, before its body is read. Returns
     * false after it has responded with a refusal. */
    bool (*admit)(void *backend, struct server_request *request);
    struct server_call_ops calls;
    /* The fronts for HTTP requests other than v3 calls, in order of precedence, ended by NULL. */
    const struct server_front *const *fronts;
    void (*on_started)(void *backend, const struct server_request *request); /* may be NULL */
    /* Runs for each piece of a v3 response, with the size of its messages. For any other response it
     * runs once, with the size of the body, or 0 if that follows in pieces. May be NULL. */
    void (*on_sent)(void *backend, const struct server_request *request, size_t len);
    /* Runs before a response with a status of 500 or more begins. May be NULL. */
    void (*on_failure)(void *backend, const struct server_request *request);
    /* The completion hook: called exactly once for every request of every protocol. */
    void (*on_finished)(void *backend, const struct server_request *request);
    /* The largest single request, for a backend that leaves the limit to another server. 0: what
     * max-request-bytes allows. */
    size_t request_bytes_max;
    size_t (*descriptors_reserved)(void); /* that clients must leave free; may be NULL */
    struct server_description (*describe)(void *backend);
    /* The value of SERVER_INCARNATION_FIELD; may be NULL. */
    void (*put_incarnation)(void *backend, struct buf *out);
    /* Calls server_end_fence once the writes so far have been applied, or that wait has failed.
     * One runs at a time. May be NULL. */
    void (*begin_fence)(void *backend);
};

/* `conf` and `ops` are borrowed for the server's life. `backend` is passed to the callbacks. */
struct server *server_new(struct loop *loop, const struct server_conf *conf,
                          const struct server_backend *ops, void *backend);
void server_free(struct server *s); /* closes the open requests first; accepts NULL */

/* Serves the sockets that the supervisor passed. Returns 0, or a negative errno after logging it. */
int server_start(struct server *s, struct daemon *d);
/* Serves a duplicate of `fd`. `url` is its URL, behind "grpc+", "http+", "metrics+" or "console+"
 * if the socket serves only that, or behind "admin+" for the admin socket. Returns 0 or a negative
 * errno. */
int server_listen(struct server *s, int fd, const char *url);
/* As http_server_set_availability, for the client ports. */
void server_set_availability(struct server *s, enum http_availability availability);
/* Stops accepting, ends the calls that wait, and gives the others two seconds to finish. Then it
 * calls `done` with the backend. */
void server_stop(struct server *s, void (*done)(void *backend));

const struct http_counters *server_counters(const struct server *s); /* without the metrics ports */
void server_put_audit_metrics(const struct server *s, struct buf *out);
void server_put_schedule_metrics(const struct server *s, struct buf *out);
void server_put_securing_metrics(const struct server *s, struct buf *out);
/* A client of another member has written, so a flood here has a competitor. */
void server_note_writer_elsewhere(struct server *s);
/* The wait of begin_fence is over, so txns that compare ranges may start again. */
void server_end_fence(struct server *s);
bool server_is_busy(const struct server *s); /* whether requests wait in a fair queue */
/* Whether other hosts can reach a client port without a certificate. */
bool server_has_open_port(const struct server *s);
/* Unix time at which the certificate for clients, or its authority, expires; 0 without TLS. */
uint64_t server_certificate_expiry(const struct server *s);

#endif
