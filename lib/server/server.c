/* See server.h: the life of a server, its listeners and their TLS. */
#include "lib/server/server.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/audit/audit.h"
#include "lib/server/console.h"
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/audit_needs.h"
#include "lib/server/budget.h"
#include "lib/server/client.h"
#include "lib/server/limits.h"
#include "lib/server/pipeline.h"
#include "lib/server/server_private.h"
#include "lib/tls/tls.h"
#include "lib/util/net/tcp.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

enum {
    DRAIN_MS = 2000,
    TRUST_CHECK_MS = 1000,
    NS_PER_MS = 1000000,
    DESCRIPTORS_RESERVED = 32, /* for a daemon's links and files, unless its backend says more */
};

static struct http_limits limits_of(const struct server_conf *conf)
{
    struct http_limits limits = http_limits_default;

    limits.connections_max = (size_t)conf->max_connections;
    limits.descriptors_reserved = DESCRIPTORS_RESERVED;
    limits.streams_max = (uint32_t)conf->max_concurrent_streams;
    limits.ping_ms_min = conf->keepalive_min_time_ns / NS_PER_MS;
    limits.keepalive_ms = conf->keepalive_interval_ns / NS_PER_MS;
    limits.keepalive_timeout_ms = conf->keepalive_timeout_ns / NS_PER_MS;
    return limits;
}

/* The table of errors has etcd's code for this text, Unknown, which promises nothing. */
static void refuse_waiting(struct server_request *r)
{
    const char *text = grpc_status_of_outcome(OUT_TOO_MANY_REQUESTS).text;

    if (r->method != NULL)
        server_call_end(r->state, GRPC_RESOURCE_EXHAUSTED, text);
    else
        server_respond_text(r->http, 429, bytes_str(text));
}

void server_audit_refuse(struct server_request *r)
{
    static const char text[] = SERVER_AUDIT_REFUSAL;

    limit_hit(LIMIT_AUDIT_LOG, 0, http_req_peer(r->http));
    server_request_step_aside(r);
    if (r->method != NULL)
        server_call_end(r->state, GRPC_RESOURCE_EXHAUSTED, text);
    else
        server_respond_text(r->http, 429, bytes_str(text));
}

/* After REFUSED_STREAM, proxies and Go's gRPC repeat even a write. */
static void send_elsewhere(struct server_request *r)
{
    if (http_req_version(r->http) == HTTP_VERSION_2)
        http_req_reset(r->http, HTTP_RESET_REFUSED_STREAM);
    if (r->method != NULL)
        server_call_fail(r->state, OUT_STOPPED);
    else
        server_respond_text(r->http, 503, bytes_str(grpc_status_of_outcome(OUT_STOPPED).text));
    assert(r->request_class == NULL);
}

static const struct schedule_ops schedule_ops = {server_call_arm_deadline, refuse_waiting,
                                                 send_elsewhere, server_audit_refuse};

struct server *server_new(struct loop *loop, const struct server_conf *conf,
                          const struct server_backend *ops, void *backend)
{
    struct server *s = xcalloc(1, sizeof(*s));
    struct http_limits limits = limits_of(conf);

    if (ops->descriptors_reserved != NULL)
        limits.descriptors_reserved = ops->descriptors_reserved();
    s->loop = loop;
    s->conf = conf;
    s->ops = ops;
    s->backend = backend;
    s->audit = audit_new(loop);
    s->schedule = schedule_new(loop, &schedule_ops);
    s->trusted_proxies = trusted_proxies_new(conf->trusted_proxies);
    list_init(&s->waiting_calls);
    server_call_stats_init(&s->stats);
    s->clients = http_server_new(loop, &server_pipeline, s, &limits);
    if (conf->response_budget_bytes != 0)
        budget_start(loop, s->clients, conf->response_budget_bytes);
    return s;
}

void server_free(struct server *s)
{
    if (s == NULL)
        return;
    budget_stop();
    http_server_free(s->clients);
    http_server_free(s->metrics);
    schedule_free(s->schedule);
    loop_timer_free(s->trust_check);
    tls_context_free(s->tls);
    tls_context_free(s->console_tls);
    audit_free(s->audit);
    trusted_proxies_free(s->trusted_proxies);
    free(s);
}

/* ---- listeners ---- */

static void on_tls_reload(void *user, const char *error)
{
    if (error != NULL)
        log_error("client TLS files changed but cannot be used; keeping the old ones: %s", error);
    else
        log_info("client TLS files changed and were loaded");
}

static void on_trust_check(void *user)
{
    const struct server *s = user;

    if (s->tls != NULL)
        tls_context_refresh(s->tls);
    if (s->console_tls != NULL)
        tls_context_refresh(s->console_tls);
}

static struct tls_context **tls_of(struct server *s, unsigned int port)
{
    return (port & SERVER_PORT_CONSOLE) != 0 ? &s->console_tls : &s->tls;
}

static int open_tls(struct server *s, unsigned int port)
{
    const struct server_conf *c = s->conf;
    struct tls_args args = {
        .role = TLS_SERVER,
        .cert_file = c->cert_file,
        .key_file = c->key_file,
        .ca_file = c->trusted_ca_file,
        .require_cert = c->client_cert_auth,
        .crl_file = c->client_crl_file,
        .trust_dir = c->trust_dir,
        .run_dir = s->run_dir,
        .allowed_cn = c->client_cert_allowed_cn,
        .allowed_hostname = c->client_cert_allowed_hostname,
        .cipher_suites = c->cipher_suites,
        .min_version = c->tls_min_version,
        .max_version = c->tls_max_version,
        .http = true,
        .on_reload = on_tls_reload,
    };
    CLEANUP(freep) char *error = NULL;
    int r;

    if ((port & SERVER_PORT_CONSOLE) != 0) {
        args.ca_file = args.crl_file = args.allowed_cn = args.allowed_hostname = NULL;
        args.require_cert = false;
    }
    r = c->securing && !tls_is_managed_file(c->cert_file, c->trust_dir)
            ? tls_context_new_dual(&args, tls_of(s, port), &error)
            : tls_context_new(&args, tls_of(s, port), &error);
    if (r < 0) {
        log_error("TLS for clients: %s", error);
    } else if (s->trust_check == NULL) {
        s->trust_check = loop_timer_new(s->loop, "revoked keys", on_trust_check, s);
        loop_timer_start_chore(s->trust_check, TRUST_CHECK_MS);
    }
    return r;
}

static bool skip_prefix(const char **text, const char *prefix)
{
    if (strncmp(*text, prefix, strlen(prefix)) != 0)
        return false;
    *text += strlen(prefix);
    return true;
}

/* Returns the listener's tag, and moves *url behind its mark. */
static unsigned int take_mark(const char **url)
{
    const unsigned int both = SERVER_PORT_GRPC | SERVER_PORT_HTTP;

    return skip_prefix(url, "grpc+")      ? SERVER_PORT_GRPC
           : skip_prefix(url, "admin+")   ? SERVER_PORT_ADMIN | both
           : skip_prefix(url, "http+")    ? SERVER_PORT_HTTP
           : skip_prefix(url, "metrics+") ? SERVER_PORT_METRICS
           : skip_prefix(url, "console+") ? SERVER_PORT_CONSOLE | SERVER_PORT_HTTP
                                          : both;
}

static enum server_reach reach_of(int fd)
{
    int domain = AF_UNSPEC;

    if (tcp_is_reachable(fd))
        return SERVER_REACH_NETWORK;
    (void)getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &domain, &(socklen_t){sizeof(domain)});
    return domain == AF_UNIX ? SERVER_REACH_FILE_MODE : SERVER_REACH_HOST;
}

static void note_reach(struct server *s, int fd, unsigned int port, bool has_tls)
{
    enum server_reach reach = reach_of(fd);

    if ((port & SERVER_PORT_CONSOLE) != 0) {
        s->console_reach = MAX(s->console_reach, reach);
    } else if (port != SERVER_PORT_METRICS) {
        s->client_reach = MAX(s->client_reach, reach);
        if (reach == SERVER_REACH_NETWORK && !(has_tls && server_conf_verifies_clients(s->conf)))
            s->has_open_port = true;
    }
}

int server_listen(struct server *s, int fd, const char *url)
{
    unsigned int port = take_mark(&url);
    bool has_tls = skip_prefix(&url, "https://") || skip_prefix(&url, "unixs://");
    int own, r;

    if (has_tls && *tls_of(s, port) == NULL && (r = open_tls(s, port)) < 0)
        return r;
    if (port == SERVER_PORT_METRICS && s->metrics == NULL)
        s->metrics = http_server_new(s->loop, &server_pipeline, s, &http_limits_default);
    note_reach(s, fd, port, has_tls);
    own = dup(fd); /* an HTTP server closes what it adopts */
    if (own < 0)
        return -errno;
    r = http_server_listen_tagged(port == SERVER_PORT_METRICS ? s->metrics : s->clients, own,
                                  has_tls ? *tls_of(s, port) : NULL, port);
    if (r != 0)
        close(own);
    return r;
}

int server_start(struct server *s, struct daemon *d)
{
    /* A proxy records only what it has not forwarded, and so no change. */
    bool is_strict = !s->conf->audit_log_best_effort && !s->ops->describe(s->backend).is_proxy;
    int error = audit_start(s->audit, s->conf->audit_log, daemon_common(d)->member_name, is_strict);

    if (error != 0)
        return error;
    s->run_dir = daemon_common(d)->run_dir;
    CLEANUP(url_list_fini) struct url_list consoles = {0};

    for (size_t i = 0; i < daemon_listen_count(d); i++) {
        const char *url;
        int fd = daemon_listen_fd(d, i, &url);
        int r = server_listen(s, fd, url);
        unsigned int port;

        /* Hosts that have finished securing use TLS, whatever the URL says. */
        if (r == 0 && s->conf->securing && *s->conf->cert_file != '\0' &&
            strncmp(url, "http://", strlen("http://")) == 0)
            r = server_listen(s, fd, "https://");
        if (r != 0) {
            log_error("cannot serve %s: %s", url, strerror(-r));
            return r;
        }
        log_info("serving %s", url);
        port = take_mark(&url);
        console_list_address(s, port, url, &consoles);
    }
    console_announce(&consoles);
    return 0;
}

void server_set_availability(struct server *s, enum http_availability availability)
{
    http_server_set_availability(s->clients, availability);
}

/* ---- drain ---- */

static void on_drained(void *user)
{
    struct server *s = user;

    if (--s->draining == 0)
        s->on_stopped(s->backend);
}

void server_stop(struct server *s, void (*done)(void *backend))
{
    server_fail_waiting_calls(s, OUT_STOPPED, NULL);
    schedule_stop(s->schedule, DRAIN_MS / 2); /* What has started by then can still finish. */
    s->on_stopped = done;
    s->draining = s->metrics != NULL ? 2 : 1;
    http_server_drain(s->clients, DRAIN_MS, on_drained, s);
    if (s->metrics != NULL)
        http_server_drain(s->metrics, DRAIN_MS, on_drained, s);
}

const struct http_counters *server_counters(const struct server *s)
{
    return http_server_counters(s->clients);
}

void server_put_audit_metrics(const struct server *s, struct buf *out)
{
    audit_put_metrics(s->audit, out);
}

void server_put_securing_metrics(const struct server *s, struct buf *out)
{
    if (s->conf->securing)
        uncertified_put_metrics(&s->uncertified, loop_now_ns(s->loop), out);
}

bool server_has_open_port(const struct server *s)
{
    return s->has_open_port;
}

uint64_t server_certificate_expiry(const struct server *s)
{
    struct tls_context *tls = s->tls != NULL ? s->tls : s->console_tls;

    return tls != NULL ? tls_context_expiry(tls) : 0;
}
