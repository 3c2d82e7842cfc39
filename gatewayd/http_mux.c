#include "gatewayd/http_mux.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <string.h>

#include "gatewayd/backend.h"
#include "gatewayd/client_tls.h"
#include "gatewayd/front.h"
#include "gatewayd/gatewayd.h"
#include "lib/http/http_access.h"
#include "lib/http/http_path.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"

bool http_query_has(struct bytes path, const char *name, const char *want)
{
    struct bytes only = http_path_only(path);
    const uint8_t *pos = path.data + only.len, *end = path.data + path.len;
    size_t name_len = strlen(name);

    while (pos < end) {
        const uint8_t *start = pos + 1, *stop = memchr(start, '&', (size_t)(end - start));
        struct bytes pair, value;

        if (stop == NULL)
            stop = end;
        pair = bytes_of(start, (size_t)(stop - start));
        pos = stop;
        if (pair.len < name_len || memcmp(pair.data, name, name_len) != 0 ||
            (pair.len > name_len && pair.data[name_len] != '='))
            continue;
        value = pair.len > name_len ? bytes_of(pair.data + name_len + 1, pair.len - name_len - 1)
                                    : BYTES_EMPTY;
        if (want == NULL || bytes_eq(value, bytes_str(want)))
            return true;
    }
    return false;
}

/* ---- the fronts ---- */

/* A request belongs to the first that says so. */
static const struct front *const fronts[] = {
    &grpc_front,   &redirect_front, &json_front,    &v2_front,
    &routes_front, &no_http_front,  &no_grpc_front,
};

static const struct front *front_of(const struct http_req *req)
{
    return fronts[http_req_kind(req)];
}

/* ---- in front of every HTTP answer ---- */

/* CVE-2018-5702: a page in a browser must not reach us under a name that is not ours. */
static bool allowed_host(const struct gatewayd *gw, const struct http_req *req)
{
    return front_of(req)->ports == FRONT_GRPC || http_req_tag(req) == FRONT_METRICS ||
           http_host_is_allowed(req, gw->conf->host_whitelist);
}

/* A browser sends gRPC's content type only after a preflight, which is plain HTTP and refused. */
static bool allowed_origin(struct gatewayd *gw, const struct http_req *req)
{
    if (front_of(req)->ports == FRONT_GRPC || !http_origin_is_foreign(req))
        return true;
    if (http_origin_is_refused(req, gw->conf->cors))
        return false;
    if (!gw->origin_warned && backend_auth_is_off(gw->backend)) {
        gw->origin_warned = true;
        log_warn(
            "a web page of another origin has sent a request, and without authentication any such page can write here; `cors: []` refuses them");
    }
    return true;
}

enum { HEADERS_MAX = 5, EXTRA_HEADERS_MAX = 4 };

/* What every answer has, then the extra ones. */
static size_t make_headers(struct http_req *req, const struct gatewayd *gw, int status,
                           const char *type, const struct http_header *extra, size_t extra_count,
                           struct http_header headers[HEADERS_MAX + EXTRA_HEADERS_MAX])
{
    size_t n = 0;

    assert(extra_count <= EXTRA_HEADERS_MAX);
    if (type != NULL)
        headers[n++] = (struct http_header){BYTES_LIT("content-type"), bytes_str(type)};
    if (status >= 400 && type != NULL && strncmp(type, "text/", 5) == 0)
        headers[n++] = HTTP_HEADER("x-content-type-options", "nosniff");
    n += http_cors_headers(req, gw->conf->cors, headers + n);
    for (size_t i = 0; i < extra_count; i++)
        headers[n++] = extra[i];
    return n;
}

void http_mux_respond_with(struct http_req *req, const struct gatewayd *gw, int status,
                           const char *type, const struct http_header *extra, size_t extra_count,
                           struct bytes body)
{
    struct http_header headers[HEADERS_MAX + EXTRA_HEADERS_MAX];
    size_t n = make_headers(req, gw, status, type, extra, extra_count, headers);

    http_respond(req, &(struct http_response){.status = status,
                                              .headers = headers,
                                              .header_count = n,
                                              .body = &body,
                                              .body_count = body.len != 0});
}

void http_mux_begin(struct http_req *req, const struct gatewayd *gw, int status, const char *type,
                    const struct http_header *extra, size_t extra_count)
{
    struct http_header headers[HEADERS_MAX + EXTRA_HEADERS_MAX];
    size_t n = make_headers(req, gw, status, type, extra, extra_count, headers);

    http_respond_begin(req, status, headers, n);
}

void http_mux_respond(struct http_req *req, const struct gatewayd *gw, int status, const char *type,
                      struct bytes body)
{
    static const struct http_header allow = HTTP_HEADER("allow", "GET");

    http_mux_respond_with(req, gw, status, type, &allow, status == 405, body);
}

void http_mux_respond_text(struct http_req *req, const struct gatewayd *gw, int status,
                           struct bytes body)
{
    http_mux_respond(req, gw, status, "text/plain; charset=utf-8", body);
}

/* ---- what the server calls ---- */

enum { HTTP_BODY_BYTES_MAX = 1 << 20 }; /* of a front that sets no limit: it reads no body */

static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *body_bytes_max)
{
    struct gatewayd *gw = user;
    unsigned int i = 0;

    while ((fronts[i]->ports & http_req_tag(req)) == 0 || !fronts[i]->owns(gw, req))
        i++;
    http_req_set_kind(req, i);
    *body_bytes_max = HTTP_BODY_BYTES_MAX;
    if (fronts[i]->on_headers == NULL || !allowed_host(gw, req) || !allowed_origin(gw, req))
        return HTTP_BODY_BUFFER;
    return fronts[i]->on_headers(gw, req, body_bytes_max);
}

static void on_request(void *user, struct http_req *req)
{
    struct gatewayd *gw = user;

    if (!allowed_host(gw, req))
        http_refuse_host(req);
    else if (!allowed_origin(gw, req))
        http_refuse_origin(req);
    else if (front_of(req)->ports != FRONT_GRPC &&
             bytes_eq(http_req_method(req), BYTES_LIT("OPTIONS")))
        http_mux_respond(req, gw, 200, NULL, BYTES_EMPTY);
    else
        front_of(req)->on_request(gw, req);
}

static void on_too_large(void *user, struct http_req *req)
{
    if (front_of(req)->on_too_large != NULL)
        front_of(req)->on_too_large(user, req);
    else
        http_mux_respond_text(req, user, 413, BYTES_LIT("Request Entity Too Large\n"));
}

static void on_data(void *user, struct http_req *req, struct bytes data)
{
    front_of(req)->on_data(user, req, data);
}

static void on_end(void *user, struct http_req *req)
{
    front_of(req)->on_end(user, req);
}

static void on_drained(void *user, struct http_req *req)
{
    if (front_of(req)->on_drained != NULL)
        front_of(req)->on_drained(user, req);
}

static void on_closed(void *user, struct http_req *req)
{
    if (front_of(req)->on_closed != NULL)
        front_of(req)->on_closed(user, req);
}

static void on_rejected(void *user, const char *peer, const char *why)
{
    client_tls_rejected(user, peer, why);
}

enum { CROWDED_LOG_MS = 60 * 1000 };

static void on_crowded(void *user, int error)
{
    struct gatewayd *gw = user;
    uint64_t now_ms = loop_now_ms(gw->loop);

    if (now_ms < gw->crowded_log_ms)
        return;
    gw->crowded_log_ms = now_ms + CROWDED_LOG_MS;
    log_error("clients cannot connect: %s, with %" PRIu64 " connections open",
              error == EUSERS ? "too many clients" : strerror(error),
              http_server_counters(gw->server)->connections);
}

const struct http_handler http_mux = {
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_data = on_data,
    .on_end = on_end,
    .on_drained = on_drained,
    .on_closed = on_closed,
    .on_rejected = on_rejected,
    .on_crowded = on_crowded,
};
