/*
 * The port of trustd: connections, requests, and the thread on which each runs.
 *
 * TLS accepts any certificate, and the caller is known by its key alone. So neither an expiry nor a
 * rotation can lock a host out of the service that repairs both.
 */
#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/trust/files.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

#define PATH_PREFIX "/v1/"

enum {
    BODY_BYTES_MAX = 64 << 10,
    REGISTRY_BYTES_MAX = 32 << 20,
    CONNECTIONS_MAX = 4096,
    WAITING_MAX = 256,
};

struct server {
    struct trustd *trustd;
    struct loop *loop;
    /* Calls wait here and not on the workers, of which there are few. */
    struct list queue;
    bool is_running; /* a call of the queue is running */
    size_t waiting;
    struct log_pace refusals;
};

struct call {
    struct list link;
    struct server *server;
    struct http_req *_Atomic http; /* NULL: the caller has left */
    struct request request;
};

static int status_of(enum trust_code code)
{
    switch (code) {
    case TRUST_OK:
        return 200;
    case TRUST_INVALID:
        return 400;
    case TRUST_DENIED:
    case TRUST_REMOVED:
        return 403;
    case TRUST_NOT_FOUND:
        return 404;
    case TRUST_CONFLICT:
        return 409;
    default:
        return 503;
    }
}

static void log_refusal(struct call *c)
{
    struct server *s = c->server;
    char caller[REQUEST_CALLER_BYTES];
    uint64_t others;

    if (!log_pace_allows(&s->refusals, loop_now_ms(s->loop), &others))
        return;
    trustd_lock(s->trustd);
    access_describe_caller(s->trustd, &c->request, caller, sizeof(caller));
    trustd_unlock(s->trustd);
    log_warn("refused %s from %s%s: %s", c->request.operation->name, caller,
             others > 0 ? ", after other refusals" : "", c->request.error.text);
}

static void finish(struct call *c)
{
    struct request *r = &c->request;
    CLEANUP(freep) char *text = NULL;

    if (r->error.code != TRUST_OK)
        respond_error(r->out, &r->error);
    if (r->error.code == TRUST_DENIED || r->error.code == TRUST_REMOVED)
        log_refusal(c);
    if (c->http != NULL) {
        text = json_dumps(r->out, JSON_COMPACT);
        http_req_set_user(c->http, NULL);
        http_respond_text(c->http, status_of(r->error.code), "application/json", bytes_str(text));
    }
    json_decref(r->body);
    json_decref(r->out);
    free(r->public_key);
    free(r->peer);
    free(c);
}

static void on_worker(void *arg)
{
    struct call *c = arg;

    if (c->http != NULL)
        operations_run(c->server->trustd, &c->request, true);
}

static void on_worker_done(void *arg);

static void start_next(struct server *s)
{
    struct call *c;

    if (s->is_running || list_empty(&s->queue))
        return;
    c = LIST_ENTRY(list_pop_front(&s->queue), struct call, link);
    s->is_running = true;
    loop_submit(s->loop, &(struct loop_job){on_worker, on_worker_done, c});
}

static void on_worker_done(void *arg)
{
    struct call *c = arg;
    struct server *s = c->server;

    s->waiting--;
    if (!(c->request.operation->flags & SKIPS_QUEUE))
        s->is_running = false;
    finish(c);
    start_next(s);
}

static void enqueue(struct server *s, struct call *c)
{
    s->waiting++;
    if (c->request.operation->flags & SKIPS_QUEUE) {
        loop_submit(s->loop, &(struct loop_job){on_worker, on_worker_done, c});
        return;
    }
    list_push_back(&s->queue, &c->link);
    start_next(s);
}

static const struct operation *find_operation(const struct http_req *req)
{
    struct bytes path = http_req_path(req);
    size_t prefix = strlen(PATH_PREFIX);

    if (!bytes_eq(http_req_method(req), bytes_str("POST")) || path.len < prefix ||
        memcmp(path.data, PATH_PREFIX, prefix) != 0)
        return NULL;
    return operations_find(bytes_of(path.data + prefix, path.len - prefix));
}

static char *identify(const struct http_req *req, char ret_id[PKI_ID_BYTES])
{
    CLEANUP(buf_fini) struct buf der = BUF_INIT;
    CLEANUP(freep) char *public_key = NULL;

    tls_stream_peer_public_key(http_req_tls(req), &der);
    public_key = pki_public_key_from_der(buf_bytes(&der));
    return public_key != NULL && pki_key_id(public_key, ret_id) ? TAKE(public_key) : NULL;
}

/* Only a CA host may send a body as large as the registry, or as a bucket's CA bundle. */
static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *body_bytes_max)
{
    const struct operation *operation = find_operation(req);
    struct trustd *t = ((struct server *)user)->trustd;
    CLEANUP(freep) char *public_key = NULL;
    char id[PKI_ID_BYTES];

    http_req_set_secret(req);
    if (operation == NULL || operation->access != CA_HOST ||
        (public_key = identify(req, id)) == NULL)
        return HTTP_BODY_BUFFER;
    trustd_lock(t);
    if (host_of(t, id).is_ca_host)
        *body_bytes_max = REGISTRY_BYTES_MAX;
    trustd_unlock(t);
    return HTTP_BODY_BUFFER;
}

static void on_request(void *user, struct http_req *req)
{
    struct call *c = xcalloc(1, sizeof(*c));
    struct request *r = &c->request;
    struct bytes body = http_req_body(req);

    c->server = user;
    c->http = req;
    r->operation = find_operation(req);
    r->peer = xstrdup(http_req_peer(req));
    r->public_key = identify(req, r->caller);
    r->body = json_loadb((const char *)body.data, body.len, JSON_REJECT_DUPLICATES, NULL);
    r->out = json_object();
    if (r->operation == NULL)
        trust_fail(&r->error, TRUST_NOT_FOUND, "this release has no such operation");
    else if (r->public_key == NULL || !json_is_object(r->body))
        trust_fail(&r->error, TRUST_INVALID, "a request needs a key and a JSON object");
    else
        operations_run(c->server->trustd, r, false);
    if (r->error.code == TRUST_OK && r->needs_worker) {
        if (c->server->waiting < WAITING_MAX) {
            http_req_set_user(req, c);
            enqueue(c->server, c);
            return;
        }
        trust_fail(&r->error, TRUST_BUSY, "too many requests are waiting");
    }
    finish(c);
}

static void on_closed(void *user, struct http_req *req)
{
    struct call *c = http_req_user(req);

    if (c != NULL)
        c->http = NULL;
}

static int bind_to(const char *address, uint16_t port)
{
    struct sockaddr_storage where;
    socklen_t len;
    int on = 1, off = 0, fd, error;

    tcp_parse_address(address, port, &where, &len);
    fd = socket(where.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    /* At boot the address may not be there yet. */
    setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &on, sizeof(on));
    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof(off));
    if (bind(fd, (struct sockaddr *)&where, len) == 0 && listen(fd, TCP_BACKLOG) == 0)
        return fd;
    error = errno;
    close(fd);
    return -error;
}

static int start_serving(struct server *s)
{
    static const struct http_handler handler = {
        .on_headers = on_headers, .on_request = on_request, .on_closed = on_closed};
    struct trustd *t = s->trustd;
    CLEANUP(freep) char *cert_file = xasprintf("%s/" TRUST_SERVER_FILE, t->dir);
    CLEANUP(freep) char *key_file = xasprintf("%s/" TRUST_KEY_FILE, t->dir);
    CLEANUP(freep) char *why = NULL;
    struct tls_args args = {.role = TLS_SERVER,
                            .cert_file = cert_file,
                            .key_file = key_file,
                            .require_cert = true,
                            .skip_verify = true,
                            .min_version = "TLS1.3"};
    struct http_limits limits = http_limits_default;
    uint16_t port = (uint16_t)t->self.trust_port;
    struct tls_context *tls;
    struct trust_error e;
    int fd;

    /* On a full disk the files of the last run will do. */
    trustd_lock(t);
    token_uses_withdraw_open(t);
    if (sync_renew_own(t, &e) < 0)
        log_error("%s", e.text);
    trustd_unlock(t);
    if (tls_context_new(&args, &tls, &why) < 0) {
        log_error("%s", why);
        return -1;
    }
    fd = bind_to(trust_is_ip(t->self.address) ? t->self.address : "::", port);
    if (fd == -EAFNOSUPPORT && !trust_is_ip(t->self.address))
        fd = bind_to("0.0.0.0", port);
    limits.body_bytes_max = BODY_BYTES_MAX;
    limits.connections_max = CONNECTIONS_MAX;
    limits.descriptors_reserved = 64;
    limits.body_ms_max = limits.idle_ms_max = limits.header_ms_max;
    if (fd >= 0)
        fd = http_server_listen_tls(http_server_new(s->loop, &handler, s, &limits), fd, tls);
    if (fd < 0) {
        log_error("cannot listen on port %u of %s: %s", port, t->self.address, strerror(-fd));
        return -1;
    }
    log_info("serving joins and renewals on port %u", port);
    return 0;
}

static void on_stop(void *user)
{
    loop_stop(user);
}

int server_run(struct trustd *t)
{
    struct server *s = xcalloc(1, sizeof(*s));
    pthread_t maintenance;

    s->trustd = t;
    s->loop = loop_new();
    list_init(&s->queue);
    if (s->loop == NULL || (t->registry != NULL && start_serving(s) < 0) ||
        pthread_create(&maintenance, NULL, maintenance_run, t) != 0)
        return -1;
    loop_signal_new(s->loop, SIGTERM, on_stop, s->loop);
    loop_signal_new(s->loop, SIGINT, on_stop, s->loop);
    loop_run(s->loop);
    return 0;
}
