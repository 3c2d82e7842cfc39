/* The small routes (etcd api/etcdhttp): version, health, metrics. */
#include "gatewayd/status/routes.h"

#include <assert.h>
#include <string.h>

#include "config.h"
#include "gatewayd/activity/routes.h"
#include "gatewayd/status/cluster_samples.h"
#include "gatewayd/status/cluster_status.h"
#include "gatewayd/status/debug_vars.h"
#include "gatewayd/backend/guard.h"
#include "gatewayd/status/hashes.h"
#include "gatewayd/status/health.h"
#include "gatewayd/status/logout.h"
#include "lib/server/request.h"
#include "gatewayd/status/metrics.h"
#include "gatewayd/backend/probe.h"
#include "gatewayd/status/scrapers.h"
#include "gatewayd/status/ticket.h"
#include "gatewayd/status/view.h"
#include "lib/http/http_path.h"
#include "lib/proto/ticket.h"
#include "lib/server/passive.h"
#include "lib/util/macros.h"

static void serve_version(struct gatewayd *gw, struct http_req *req)
{
    server_respond(req, 200, "application/json",
                   BYTES_LIT("{\"etcdserver\":\"" ETCD_API_VERSION
                             "\",\"etcdcluster\":\"" ETCD_CLUSTER_VERSION
                             "\",\"storage\":\"" ETCD_CLUSTER_VERSION "\"}"));
}

struct route {
    const char *path;
    bool below; /* also path + "/..." */
    bool on_metrics_port;
    const char *verb; /* NULL: any */
    void (*serve)(struct gatewayd *gw, struct http_req *req);
    enum guard guard;
};

static const struct route routes[] = {
    {"/version", false, false, "GET", serve_version, GUARD_NONE},
    {"/health", false, true, "GET", health_serve, GUARD_NONE},
    {"/livez", true, true, "GET", health_serve_livez, GUARD_NONE},
    {"/readyz", true, true, "GET", health_serve_readyz, GUARD_NONE},
    {"/metrics", false, true, NULL, metrics_serve, GUARD_NONE},
    {"/debug/vars", false, false, "GET", debug_vars_serve, GUARD_NONE},
    {"/conclave/hashes", false, false, "GET", hashes_serve, GUARD_V3_ROOT},
    {"/conclave/samples", false, false, "GET", cluster_samples_serve, GUARD_USER},
    {"/conclave/status", false, false, "GET", cluster_status_serve, GUARD_USER},
    {"/conclave/view", false, false, "GET", view_serve, GUARD_USER},
    {"/conclave/activity", false, false, "GET", activity_serve, GUARD_ROOT},
    {"/conclave/space", false, false, "GET", activity_serve_space, GUARD_ROOT},
    {SERVER_LOGOUT_PATH, false, false, "POST", logout_serve, GUARD_NONE},
    {TICKET_PATH, false, false, "POST", ticket_serve, GUARD_NONE},
};

static const struct route *find_route(const struct http_req *req)
{
    struct bytes path = http_path_only(http_req_path(req));

    for (size_t i = 0; i < ARRAY_LEN(routes); i++) {
        size_t len = strlen(routes[i].path);

        if (http_req_tag(req) == SERVER_PORT_METRICS && !routes[i].on_metrics_port)
            continue;
        if (path.len < len || memcmp(path.data, routes[i].path, len) != 0)
            continue;
        if (path.len == len || (routes[i].below && path.data[len] == '/'))
            return &routes[i];
    }
    return NULL;
}

static bool owns(void *backend, struct server_request *r)
{
    return find_route(r->http) != NULL;
}

static void on_request(void *backend, struct server_request *r)
{
    const struct route *route = find_route(r->http);

    assert(!route->on_metrics_port || route->guard == GUARD_NONE);
    if (route->verb != NULL && !server_request_verb_is(r, route->verb))
        server_respond_text(r->http, 405, BYTES_LIT("Method Not Allowed\n"));
    else if (http_req_tag(r->http) == SERVER_PORT_METRICS)
        scraper_check(backend, r->http, route->serve);
    else
        guard_request(backend, r->http, route->guard, route->serve);
}

const struct server_front routes_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP | SERVER_PORT_METRICS,
    .owns = owns,
    .on_request = on_request,
    .on_closed = probe_on_closed,
};

static bool is_preflight(void *backend, struct server_request *r)
{
    return server_request_verb_is(r, "OPTIONS");
}

static void respond_to_preflight(void *backend, struct server_request *r)
{
    server_respond(r->http, 200, NULL, BYTES_EMPTY);
}

const struct server_front preflight_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP | SERVER_PORT_METRICS,
    .owns = is_preflight,
    .on_request = respond_to_preflight,
};
