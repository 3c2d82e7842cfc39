/* See dispatch.h. */
#include "proxyd/dispatch.h"

#include <string.h>

#include "lib/daemon/daemon.h"
#include "lib/http/http_path.h"
#include "lib/json/json_error.h"
#include "lib/server/call.h"
#include "lib/server/json_switch.h"
#include "lib/server/passive.h"
#include "lib/server/slow_line.h"
#include "proxyd/endpoints_route.h"
#include "proxyd/forward/attempts.h"
#include "proxyd/forward/forward_call.h"
#include "proxyd/forward/forward_http.h"
#include "proxyd/proxyd.h"
#include "proxyd/status.h"
#include "proxyd/streams/lock_waiter.h"
#include "proxyd/streams/local_call.h"
#include "proxyd/streams/namespace_leases.h"
#include "proxyd/streams/resumed_stream.h"
#include "proxyd/streams/watch_stream.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/json_check.h"

static const char read_only_text[] = "httpproxy: this proxy is read-only";
static const char outside_text[] =
    "httpproxy: this proxy has a namespace and serves only v3 calls that stay in it";

/* Every other method is forwarded. */
static const struct local_service *const services[ETCD_METHOD_COUNT] = {
    [ETCD_METHOD_watch] = &watch_service,     [ETCD_METHOD_lease_keep_alive] = &keep_alive_service,
    [ETCD_METHOD_lock] = &lock_service,       [ETCD_METHOD_campaign] = &campaign_service,
    [ETCD_METHOD_observe] = &observe_service, [ETCD_METHOD_health_watch] = &health_watch_service,
};

static const struct local_service *const namespace_services[ETCD_METHOD_COUNT] = {
    [ETCD_METHOD_lease_grant] = &namespace_grant_service,
    [ETCD_METHOD_lease_list] = &namespace_list_service,
    [ETCD_METHOD_lease_revoke] = &namespace_revoke_service,
    [ETCD_METHOD_lease_ttl] = &namespace_time_to_live_service,
};

struct proxy_call {
    struct server_call base;
    struct proxyd *p;
    struct json_check *json_check;
    struct local_call *local;
    struct forward_call *forward;
};

/* ---- admission ---- */

static bool has_namespace(const struct proxyd *p)
{
    return *p->conf->namespace != '\0';
}

static bool comes_back(const struct proxyd *p, const struct http_req *req)
{
    struct bytes via = http_req_header(req, SERVER_PROXY_FIELD);

    return via.len != 0 && memmem(via.data, via.len, p->id, strlen(p->id)) != NULL;
}

/* These reveal no key, and no more than the member list and /metrics, which a namespace permits. */
static bool is_cluster_report(const struct server_request *r)
{
    struct bytes path = http_path_only(http_req_path(r->http));

    return bytes_eq(path, BYTES_LIT("/conclave/status")) ||
           bytes_eq(path, BYTES_LIT("/conclave/samples"));
}

/* Decides on plain HTTP. A preflight for the JSON API is harmless, and browsers need it. */
static bool admit_forwarded(const struct proxyd *p, struct server_request *r)
{
    CLEANUP(buf_fini) struct buf error = BUF_INIT;

    if (server_request_path_below_v3(r).data != NULL && server_request_verb_is(r, "OPTIONS"))
        return true;
    if (server_request_is_logout(r))
        return true;
    if (has_namespace(p) && !forward_http_is_status(r) && !is_cluster_report(r)) {
        json_error_put(&error, JSON_ERROR_UNARY, GRPC_UNIMPLEMENTED, outside_text);
        server_respond(r->http, 501, "application/json", buf_bytes(&error));
    } else if (p->read_only && !server_request_verb_is(r, "GET")) {
        server_respond(r->http, 501, NULL, BYTES_EMPTY); /* as etcd's proxy */
    } else {
        return true;
    }
    return false;
}

static bool admit_request(void *backend, struct server_request *r)
{
    struct proxyd *p = backend;
    const struct http_header id = {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(p->id)};

    if (comes_back(p, r->http)) {
        server_respond_with(r->http, 508, NULL, &id, 1, BYTES_EMPTY);
        return false;
    }
    return r->front != &forward_http_front || admit_forwarded(p, r);
}

/* ---- v3 calls ---- */

static struct proxy_call *call_of(struct server_call *base)
{
    return CONTAINER_OF(base, struct proxy_call, base);
}

static void serve(struct proxy_call *call)
{
    const struct local_service *service = services[call->base.method->index];

    if (server_relays_json_question(call->base.request)) {
        server_call_end(&call->base, GRPC_UNIMPLEMENTED, "Method Not Allowed"); /* as a member */
        return;
    }
    call->base.request->is_forwarded = true;
    if (service == NULL && has_namespace(call->p))
        service = namespace_services[call->base.method->index];
    if (service != NULL)
        call->local = local_call_new(call->p, &call->base, service);
    else
        call->forward = forward_call_new(call->p, &call->base);
}

static void on_json_allowed(void *user)
{
    struct proxy_call *call = user;

    serve(call);
    server_call_release(&call->base);
}

static void refuse_call(struct server_call *base, const char *text)
{
    base->request->is_refused = true;
    server_call_end(base, GRPC_UNIMPLEMENTED, text);
}

static void run_call(void *backend, struct server_call *base)
{
    struct proxy_call *call = call_of(base);
    struct proxyd *p = backend;

    call->p = p;
    if (p->is_contested) {
        server_call_end(base, GRPC_UNAVAILABLE, members_unavailable_text(p->members));
    } else if (has_namespace(p) && (base->method->flags & METHOD_NAMESPACE) == 0) {
        refuse_call(base, outside_text);
    } else if (p->read_only && !etcd_request_reads(base->method, base->message)) {
        refuse_call(base, read_only_text);
    } else if (base->is_compressed && (has_namespace(p) || services[base->method->index] != NULL)) {
        server_call_fail(base, OUT_REQUEST_TOO_LARGE); /* the proxy would have to read it */
    } else if (services[base->method->index] != NULL && base->method != &etcd_method_health_watch &&
               members_are_refused(p->members)) {
        /* These would wait out an outage, and so never show the cause. */
        server_call_end(base, GRPC_UNAVAILABLE, members_unavailable_text(p->members));
    } else if (json_check_is_needed(p, base)) {
        server_call_hold(base);
        call->json_check = json_check_new(p, base, on_json_allowed, call);
    } else {
        serve(call);
    }
}

static void on_message(struct server_call *base, struct bytes message)
{
    local_call_message(call_of(base)->local, message);
}

static void on_half_closed(struct server_call *base)
{
    local_call_half_close(call_of(base)->local);
}

static void on_drained(struct server_call *base)
{
    struct proxy_call *call = call_of(base);

    if (call->local != NULL)
        local_call_drained(call->local);
    else if (call->forward != NULL)
        forward_call_drained(call->forward);
}

static void on_closed(struct server_call *base)
{
    struct proxy_call *call = call_of(base);

    json_check_free(call->json_check);
    local_call_free(call->local);
    forward_call_free(call->forward);
}

static void on_finished(void *backend, const struct server_request *r)
{
    struct slow_line *line;

    status_count_response(backend, r);
    if (r->front == &forward_http_front) {
        forward_http_log_if_slow(r);
    } else if (r->method != NULL && (line = slow_line_new(r)) != NULL) {
        const struct proxy_call *call = call_of(r->state);

        if (call->forward != NULL)
            forward_call_explain(call->forward, line);
        else
            slow_line_rest(line, call->local != NULL ? "member" : "prepare");
        slow_line_write(line);
    }
}

static struct server_description describe(void *backend)
{
    const struct proxyd *p = backend;

    return (struct server_description){
        .name = daemon_common(p->daemon)->member_name,
        .is_proxy = true,
        .is_read_only = p->read_only,
        .has_namespace = has_namespace(p),
    };
}

static void put_incarnation(void *backend, struct buf *out)
{
    const struct proxyd *p = backend;

    members_put_incarnation(p->members, out);
}

static const struct server_front *const fronts[] = {&endpoints_front, &status_front,
                                                    &forward_http_front, NULL};

const struct server_backend proxyd_backend = {
    .admit = admit_request,
    .calls =
        {
            .size = sizeof(struct proxy_call),
            .run = run_call,
            .on_message = on_message,
            .on_half_closed = on_half_closed,
            .on_drained = on_drained,
            .on_closed = on_closed,
        },
    .fronts = fronts,
    .on_started = status_count_request,
    .on_finished = on_finished,
    .describe = describe,
    .put_incarnation = put_incarnation,
    .descriptors_reserved = members_descriptors_needed,
    .request_bytes_max = FORWARD_BYTES_MAX,
};
