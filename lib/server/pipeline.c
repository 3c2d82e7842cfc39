/*
 * See pipeline.h. When its headers have arrived, a request is routed to a front, checked for host
 * and origin, and admitted by the backend. Only then does its front see it. A refusal therefore
 * needs no body, and reaches a client that keeps its stream open.
 */
#include "lib/server/pipeline.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/server/audit_hold.h"
#include "lib/server/console.h"
#include "lib/server/console_guard.h"
#include "lib/server/console_login.h"
#include "lib/http/http_access.h"
#include "lib/http/http_path.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/client.h"
#include "lib/server/fronts.h"
#include "lib/server/limits.h"
#include "lib/server/rebinding.h"
#include "lib/server/server_private.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

enum { BODY_BYTES_MAX = 1 << 20 }; /* for a front that sets no limit, because it reads no body */

/* ---- routing ---- */

static void respond_not_found(void *backend, struct server_request *r)
{
    server_respond_text(r->http, 404, BYTES_LIT("404 page not found\n"));
}

static const struct server_front not_found_front = {
    .protocol = SERVER_HTTP,
    .on_request = respond_not_found,
};

static const struct server_front *first_owner(const struct server_front *const *fronts,
                                              struct server_request *r)
{
    for (; *fronts != NULL; fronts++)
        if (((*fronts)->ports & http_req_tag(r->http)) != 0 &&
            (*fronts)->owns(r->server->backend, r))
            return *fronts;
    return NULL;
}

static const struct server_front *route(struct server_request *r)
{
    static const struct server_front *const common[] = {
        &grpc_front, &wrong_port_front, &redirect_front, &websocket_front, &json_front, NULL,
    };
    static const struct server_front *const of_console[] = {&websocket_front, &json_front, NULL};
    const struct server_front *front = console_route(r);

    if (front == NULL)
        front = first_owner(r->is_console ? of_console : common, r);
    if (front == NULL)
        front = first_owner(r->server->ops->fronts, r);
    return front != NULL ? front : &not_found_front;
}

/* The request's own text is freed when a long poll is parked. */
static const char *verb_of(const struct http_req *req)
{
    static const char *const verbs[] = {"POST", "GET", "PUT", "DELETE", "HEAD", "OPTIONS"};

    for (size_t i = 0; i < ARRAY_LEN(verbs); i++)
        if (bytes_eq(http_req_method(req), bytes_str(verbs[i])))
            return verbs[i];
    return "other";
}

/* The documented route that a request other than a v3 call belongs to. Unlike its path, that
 * contains no key and is one of a few. */
static void name_route(struct server_request *r)
{
    static const char *const routes[] = {
        "/v2/keys",
        "/v2/members",
        "/v2/machines",
        "/v2/auth",
        "/v2/stats",
        "/v2/config",
        "/version",
        "/health",
        "/livez",
        "/readyz",
        "/metrics",
        "/debug/vars",
        "/proxy/health",
        "/proxy/metrics",
        "/conclave/view",
        "/conclave/status",
        "/conclave/samples",
        "/conclave/hashes",
        "/conclave/activity",
        "/conclave/space",
    };
    CLEANUP(buf_fini) struct buf plain = BUF_INIT;
    struct bytes path = http_path_only(http_req_path(r->http)), bad;

    if (path.len != 0 && memchr(path.data, '%', path.len) != NULL) {
        (void)http_unescape(&plain, path, false, &bad);
        path = buf_bytes(&plain);
    }
    for (size_t i = 0; i < ARRAY_LEN(routes) && r->route == NULL; i++) {
        size_t len = strlen(routes[i]);

        if (path.len >= len && memcmp(path.data, routes[i], len) == 0 &&
            (path.len == len || path.data[len] == '/'))
            r->route = routes[i];
    }
    if (r->route != NULL && strncmp(r->route, "/v2/", 4) == 0)
        r->protocol = SERVER_V2;
}

/* ---- host and origin ---- */

/* gRPC is exempt: a browser sends its content type only after a preflight, which is plain HTTP. */
static bool passes_browser_rules(struct server_request *r)
{
    const struct server_conf *conf = r->server->conf;

    if (r->protocol == SERVER_GRPC)
        return true;
    /* The host check prevents DNS rebinding (CVE-2018-5702). */
    if (http_req_tag(r->http) != SERVER_PORT_METRICS &&
        !http_host_is_allowed(r->http, conf->host_whitelist))
        http_refuse_host(r->http);
    else if (http_origin_is_refused(r->http, conf->cors))
        http_refuse_origin(r->http);
    /* A proxy's preflight (json_check.c) has an Origin too, and a preflight reveals no data. */
    else if (!http_cors_is_open(conf->cors) && !server_request_verb_is(r, "OPTIONS") &&
             rebinding_is_suspected(r))
        server_respond_text(r->http, 421, BYTES_LIT(REBINDING_TEXT "\n"));
    else
        return true;
    return false;
}

/* ---- the admin socket ---- */

/* The file's mode keeps other users out already, unless somebody has widened it. A proxy that runs
 * as the member's user would make all its clients root. No browser reaches a unix socket. */
static bool passes_admin_rules(struct server_request *r)
{
    static const char refusal[] = "the admin socket serves only root and the member's own user, "
                                  "and no proxy";
    uid_t uid = http_req_peer_uid(r->http);

    if ((uid == 0 || uid == geteuid()) && !server_request_is_from_proxy(r) &&
        http_req_header(r->http, "x-forwarded-for").data == NULL)
        return true;
    if (r->protocol == SERVER_GRPC)
        grpc_front_refuse(r, 200, GRPC_PERMISSION_DENIED, refusal);
    else
        server_respond_text(r->http, 403, bytes_str(refusal));
    return false;
}

static bool passes_rules(struct server_request *r)
{
    if (r->is_console)
        return console_guard_admits(r);
    return server_request_is_admin(r) ? passes_admin_rules(r) : passes_browser_rules(r);
}

/* ---- the HTTP server's callbacks ---- */

static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *body_bytes_max)
{
    struct server *s = user;
    struct server_request *r = xmalloc(sizeof(*r)); /* it outlives http_req_park */
    enum http_body_mode mode;

    *r = (struct server_request){
        .server = s,
        .http = req,
        .verb = verb_of(req),
        .code = SERVER_NO_CODE,
        .started_ns = loop_now_ns(s->loop),
    };
    http_req_set_user(req, r);
    server_request_find_client(r);
    if (s->conf->securing)
        uncertified_note(&s->uncertified, r);
    r->front = route(r);
    r->protocol = r->front->protocol;
    if (r->protocol == SERVER_HTTP)
        name_route(r);
    *body_bytes_max = BODY_BYTES_MAX;
    if (server_request_has_password(r))
        http_req_set_secret(req);
    if (s->ops->on_started != NULL)
        s->ops->on_started(s->backend, r);
    r->is_refused = true; /* A refusal finishes the request before it returns. */
    if (!passes_rules(r) || !s->ops->admit(s->backend, r)) {
        server_request_finish(r);
        return HTTP_BODY_BUFFER;
    }
    r->is_refused = false;
    if (r->front->on_headers == NULL)
        return HTTP_BODY_BUFFER;
    mode = r->front->on_headers(s->backend, r, body_bytes_max);
    if (UNLIKELY(r->login != NULL) && mode == HTTP_BODY_STREAM)
        console_login_hold(r, CONSOLE_LOGIN_OPEN, BYTES_EMPTY);
    return mode;
}

static void on_request(void *user, struct http_req *req)
{
    struct server_request *r = server_request_of(req);

    if (UNLIKELY(r->login != NULL))
        console_login_hold(r, CONSOLE_LOGIN_REQUEST, BYTES_EMPTY);
    else
        schedule_http(r);
}

static void on_too_large(void *user, struct http_req *req)
{
    struct server_request *r = server_request_of(req);

    if (r->front->on_too_large != NULL)
        r->front->on_too_large(r->server->backend, r);
    else
        server_respond_text(req, 413, BYTES_LIT("Request Entity Too Large\n"));
}

static void on_data(void *user, struct http_req *req, struct bytes data)
{
    struct server_request *r = server_request_of(req);

    if (UNLIKELY(r->login != NULL))
        console_login_hold(r, CONSOLE_LOGIN_DATA, data);
    else
        r->front->on_data(r->server->backend, r, data);
}

static void on_end(void *user, struct http_req *req)
{
    struct server_request *r = server_request_of(req);

    if (UNLIKELY(r->login != NULL))
        console_login_hold(r, CONSOLE_LOGIN_END, BYTES_EMPTY);
    else
        r->front->on_end(r->server->backend, r);
}

static void on_drained(void *user, struct http_req *req)
{
    struct server_request *r = server_request_of(req);

    if (r->state != NULL && r->front->on_drained != NULL)
        r->front->on_drained(r->server->backend, r);
}

static void on_failure(void *user, struct http_req *req)
{
    const struct server *s = user;
    const struct server_request *r = server_request_of(req);

    if (r != NULL && s->ops->on_failure != NULL)
        s->ops->on_failure(s->backend, r);
}

static void on_closed(void *user, struct http_req *req)
{
    struct server_request *r = server_request_of(req);

    if (UNLIKELY(r->login != NULL))
        console_login_end(r);
    if (r->state != NULL)
        r->front->on_closed(r->server->backend, r);
    server_request_finish(r);
    if (r->audit_hold != NULL)
        audit_hold_cancel(r);
    free(r->user);
    free(r);
}

static void on_rejected(void *user, const char *peer, const char *why)
{
    struct server *s = user;
    uint64_t others;

    if (!log_pace_allows(&s->rejected_pace, loop_now_ms(s->loop), &others))
        return;
    if (others > 0)
        log_warn("rejected connection from %s: %s (and %" PRIu64
                 " others since the last such line)",
                 peer, why, others);
    else
        log_warn("rejected connection from %s: %s", peer, why);
}

/* raftd notes a revoked key before it passes on anything that followed the revocation. */
static void on_flush(void *user)
{
    const struct server *s = user;

    if (s->tls != NULL)
        tls_context_check_revoked(s->tls);
}

const struct http_handler server_pipeline = {
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = on_drained,
    .on_failure = on_failure,
    .on_closed = on_closed,
    .on_rejected = on_rejected,
    .on_limit = limit_hit_by_http,
    .on_flush = on_flush,
};
