/* See request.h. */
#include "proxyd/request.h"

#include "lib/http/http_access.h"
#include "lib/http/websocket_server.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "proxyd/forward.h"
#include "proxyd/local_call.h"
#include "proxyd/namespace.h"
#include "proxyd/own.h"
#include "proxyd/proxyd.h"
#include "proxyd/websocket_edge.h"

enum { WEBSOCKET_REQUEST_BYTES_MAX = 4 << 20, WARNING_PAUSE_MS = 1000 };

struct request {
    struct proxyd *p;
    struct http_req *req;
    struct request_kind kind;
    uint64_t start_ns;
    const struct namespace_method *method; /* in a namespace; else NULL */
    struct websocket_edge *websocket;
    struct buf text; /* from the WebSocket */
    struct local_call *local;
    struct forward *forward;
};

static bool is_host_allowed(const struct request *r)
{
    return r->kind.grpc || http_req_tag(r->req) != 0 ||
           http_host_is_allowed(r->req, r->p->conf->host_whitelist);
}

/* What needs no member. */
static bool answer_here(struct request *r)
{
    struct http_req *req = r->req;

    if (!is_host_allowed(r))
        http_refuse_host(req);
    else if (!r->kind.grpc && http_origin_is_refused(req, r->p->conf->cors))
        http_refuse_origin(req);
    else if (own_serves(r->p, req))
        own_serve(r->p, req);
    else if (http_req_tag(req) != 0 && !own_is_probe(req)) /* a port for metrics alone */
        http_respond_text(req, 404, NULL, BYTES_LIT("404 page not found\n"));
    else if (own_is_outside(r->p, req, r->method != NULL))
        own_refuse_outside(req, r->kind.grpc);
    else if (own_must_refuse(r->p, req, &r->kind))
        own_refuse_read_only(req, r->kind.grpc);
    else
        return false;
    return true;
}

static void forward(struct request *r, struct bytes body)
{
    r->forward = forward_start(r->p, &(struct forward_args){.req = r->req,
                                                            .kind = r->kind,
                                                            .body = body,
                                                            .websocket = r->websocket,
                                                            .method = r->method});
}

/* ---- WebSockets ---- */

static bool may_upgrade(const struct request *r)
{
    return r->kind.websocket && http_req_tag(r->req) == 0 && !own_serves(r->p, r->req) &&
           is_host_allowed(r) && !http_origin_is_refused(r->req, r->p->conf->cors);
}

static enum http_body_mode open_websocket(struct request *r)
{
    r->websocket = websocket_edge_new(r->req, r->kind.service == NULL);
    if (r->websocket == NULL)
        return HTTP_BODY_BUFFER;
    if (r->kind.has_password)
        websocket_edge_fail(r->websocket, GRPC_UNIMPLEMENTED, "not over a WebSocket");
    else if (own_is_outside(r->p, r->req, false))
        websocket_edge_fail(r->websocket, GRPC_UNIMPLEMENTED, own_outside_text);
    else if (!r->kind.is_txn && !r->kind.is_alarm && own_must_refuse(r->p, r->req, &r->kind))
        websocket_edge_fail(r->websocket, GRPC_UNIMPLEMENTED, own_read_only_text);
    else if (r->kind.service != NULL)
        r->local = local_call_new(r->p, r->req, r->kind.service, false, r->websocket);
    else if (!r->kind.is_known)
        websocket_edge_fail(r->websocket, GRPC_NOT_FOUND, "Not Found");
    return HTTP_BODY_STREAM;
}

static void take_from_websocket(struct request *r, struct bytes data)
{
    enum websocket_edge_state state = websocket_edge_take(r->websocket, data, &r->text);

    if (state == WEBSOCKET_LEFT) {
        local_call_free(TAKE(r->local));
        forward_end(TAKE(r->forward));
    } else if (r->local != NULL) {
        local_call_data(r->local, buf_bytes(&r->text));
        buf_clear(&r->text);
    } else if (r->text.len > WEBSOCKET_REQUEST_BYTES_MAX) {
        websocket_edge_fail(r->websocket, GRPC_RESOURCE_EXHAUSTED, "http: request body too large");
    } else if (state == WEBSOCKET_HAS_ASKED && r->forward == NULL) {
        request_kind_read_body(&r->kind, buf_bytes(&r->text));
        if (own_must_refuse(r->p, r->req, &r->kind))
            websocket_edge_fail(r->websocket, GRPC_UNIMPLEMENTED, own_read_only_text);
        else
            forward(r, buf_bytes(&r->text));
    }
}

/* ---- the server's callbacks ---- */

static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *body_bytes_max)
{
    struct request *r = http_req_memory(req, sizeof(*r));

    r->p = user;
    r->req = req;
    r->kind = request_kind_of(req);
    if (r->kind.grpc && *r->p->conf->namespace != '\0')
        r->method = namespace_method_find(http_req_path(req));
    r->start_ns = loop_now_ns(r->p->loop);
    http_req_set_user(req, r);
    *body_bytes_max = FORWARD_BODY_BYTES_MAX;
    if (r->kind.has_password)
        http_req_set_secret(req);
    own_count(r->p, req);
    if (r->kind.websocket)
        return may_upgrade(r) ? open_websocket(r) : HTTP_BODY_BUFFER;
    if (r->kind.service == NULL)
        return HTTP_BODY_BUFFER;
    if (!answer_here(r))
        r->local = local_call_new(r->p, req, r->kind.service, r->kind.grpc, NULL);
    return HTTP_BODY_STREAM;
}

static void on_request(void *user, struct http_req *req)
{
    struct request *r = http_req_user(req);

    request_kind_read_body(&r->kind, http_req_body(req));
    if (may_upgrade(r))
        websocket_refuse(req);
    else if (!answer_here(r))
        forward(r, http_req_body(req));
}

static void on_data(void *user, struct http_req *req, struct bytes data)
{
    struct request *r = http_req_user(req);

    if (r->websocket != NULL)
        take_from_websocket(r, data);
    else if (r->local != NULL)
        local_call_data(r->local, data);
}

static void on_end(void *user, struct http_req *req)
{
    struct request *r = http_req_user(req);

    if (r->local != NULL)
        local_call_half_close(r->local);
}

static void on_drained(void *user, struct http_req *req)
{
    struct request *r = http_req_user(req);

    if (r->forward != NULL)
        forward_drained(r->forward);
}

static void on_closed(void *user, struct http_req *req)
{
    struct request *r = http_req_user(req);

    own_count_handled(r->p, req, loop_now_ns(r->p->loop) - r->start_ns);
    local_call_free(r->local);
    forward_end(r->forward);
    websocket_edge_free(r->websocket);
    buf_fini(&r->text);
}

static bool may_warn(struct proxyd *p)
{
    if (loop_now_ms(p->loop) < p->next_warning_ms)
        return false;
    p->next_warning_ms = loop_now_ms(p->loop) + WARNING_PAUSE_MS;
    return true;
}

static void on_rejected(void *user, const char *peer, const char *why)
{
    if (may_warn(user))
        log_warn("rejected connection from %s: %s", peer, why);
}

static void on_crowded(void *user, int error)
{
    if (may_warn(user))
        log_error("clients cannot connect: %s", strerror(error));
}

const struct http_handler request_handler = {
    .on_headers = on_headers,
    .on_request = on_request,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = on_drained,
    .on_closed = on_closed,
    .on_rejected = on_rejected,
    .on_crowded = on_crowded,
};
