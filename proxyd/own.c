#include "proxyd/own.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/http_path.h"
#include "lib/http/http_server.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/grpc_call.h"
#include "proxyd/members.h"
#include "proxyd/proxyd.h"
#include "proxyd/registration.h"

/* ---- answers ---- */

void own_respond_grpc(struct http_req *req, int code, const char *text)
{
    const struct http_header headers[] = {
        HTTP_HEADER("content-type", "application/grpc"),
        {BYTES_LIT("grpc-status"), grpc_code_digits(code)},
        {BYTES_LIT("grpc-message"), bytes_str(text)},
    };

    http_respond(req, &(struct http_response){
                          .status = 200, .headers = headers, .header_count = ARRAY_LEN(headers)});
}

void own_tell_members(const struct proxyd *p, struct http_req *req)
{
    static const struct http_header headers[] = {HTTP_HEADER("content-type", "application/grpc")};
    static const struct http_header trailers[] = {HTTP_HEADER("grpc-status", "0")};
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    CLEANUP(buf_fini) struct buf frame = BUF_INIT;
    struct bytes body;

    (void)registration_put_list(p, BYTES_EMPTY, &list);
    grpc_frame_put(&frame, buf_bytes(&list));
    body = buf_bytes(&frame);
    http_respond(req, &(struct http_response){.status = 200,
                                              .headers = headers,
                                              .header_count = 1,
                                              .body = &body,
                                              .body_count = 1,
                                              .trailers = trailers,
                                              .trailer_count = 1});
}

static void respond(struct http_req *req, int status, const char *type, struct bytes body)
{
    const struct http_header header = {BYTES_LIT("content-type"), bytes_str(type)};

    http_respond(req, &(struct http_response){.status = status,
                                              .headers = &header,
                                              .header_count = body.len != 0,
                                              .body = &body,
                                              .body_count = body.len != 0});
}

void own_refuse(struct http_req *req, bool grpc, int status, const char *text)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (grpc) {
        own_respond_grpc(req, GRPC_UNAVAILABLE, text);
        return;
    }
    buf_appendf(&body, "{\"message\":\"%s\"}", text);
    respond(req, status, "application/json", buf_bytes(&body));
}

/* ---- read-only ---- */

const char own_read_only_text[] = "httpproxy: this proxy is read-only";

static bool is_v3(const struct http_req *req)
{
    struct bytes path = http_req_path(req);

    return path.len > 3 && memcmp(path.data, "/v3", 3) == 0;
}

bool own_must_refuse(const struct proxyd *p, const struct http_req *req,
                     const struct request_kind *kind)
{
    if (!p->read_only || (bytes_eq(http_req_method(req), BYTES_LIT("GET")) && !kind->websocket))
        return false;
    return !kind->reads || (!kind->grpc && !is_v3(req));
}

static void put_json_error(struct buf *b, const char *text)
{
    buf_appendf(b, "{\"error\":\"%s\",\"code\":%d,\"message\":\"%s\"}", text, GRPC_UNIMPLEMENTED,
                text);
}

void own_refuse_read_only(struct http_req *req, bool grpc)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (grpc) {
        own_respond_grpc(req, GRPC_UNIMPLEMENTED, own_read_only_text);
        return;
    }
    if (is_v3(req))
        put_json_error(&body, own_read_only_text);
    respond(req, 501, "application/json", buf_bytes(&body));
}

/* ---- namespaces ---- */

const char own_outside_text[] =
    "httpproxy: this proxy has a namespace and serves only gRPC calls that stay in it";

static bool is_path(const struct http_req *req, const char *path)
{
    return bytes_eq(http_path_only(http_req_path(req)), bytes_str(path));
}

bool own_is_probe(const struct http_req *req)
{
    return is_path(req, "/health") || is_path(req, "/livez") || is_path(req, "/readyz") ||
           is_path(req, "/proxy/health") || is_path(req, "/metrics");
}

struct bytes own_path_at_member(const struct http_req *req)
{
    struct bytes path = http_req_path(req);

    return bytes_eq(path, BYTES_LIT("/proxy/health")) ? BYTES_LIT("/health") : path;
}

bool own_is_outside(const struct proxyd *p, const struct http_req *req, bool has_method)
{
    return *p->conf->namespace != '\0' && !has_method && !own_is_probe(req) &&
           !is_path(req, "/version");
}

void own_refuse_outside(struct http_req *req, bool grpc)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (grpc) {
        own_respond_grpc(req, GRPC_UNIMPLEMENTED, own_outside_text);
        return;
    }
    put_json_error(&body, own_outside_text);
    respond(req, 501, "application/json", buf_bytes(&body));
}

/* ---- figures ---- */

static const char *const http_methods[] = {"GET",  "PUT",     "POST", "DELETE",
                                           "HEAD", "OPTIONS", "other"};

static const char *const drop_reasons[] = {"zero_endpoints", "failed_getting_response"};

struct method_figures {
    uint64_t requests, dropped[ARRAY_LEN(drop_reasons)];
    uint64_t handled[600]; /* by HTTP status */
    struct metrics_histogram took;
};

struct proxy_metrics {
    struct method_figures by_method[ARRAY_LEN(http_methods)];
};

struct proxy_metrics *proxy_metrics_new(void)
{
    struct proxy_metrics *m = xcalloc(1, sizeof(*m));

    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++) {
        m->by_method[i].took.first_ns = 500000; /* as etcd: 0.5 ms to 4 s */
        m->by_method[i].took.buckets = 13;
    }
    return m;
}

void proxy_metrics_free(struct proxy_metrics *m)
{
    free(m);
}

static struct method_figures *figures_of(struct proxyd *p, const struct http_req *req)
{
    size_t i = 0;

    while (i + 1 < ARRAY_LEN(http_methods) &&
           !bytes_eq(http_req_method(req), bytes_str(http_methods[i])))
        i++;
    return &p->metrics->by_method[i];
}

void own_count(struct proxyd *p, const struct http_req *req)
{
    figures_of(p, req)->requests++;
}

void own_count_handled(struct proxyd *p, const struct http_req *req, uint64_t took_ns)
{
    struct method_figures *f = figures_of(p, req);

    if (http_req_status(req) == 0)
        return;
    f->handled[http_req_status(req)]++;
    metrics_histogram_add(&f->took, took_ns);
}

void own_count_dropped(struct proxyd *p, const struct http_req *req, int status)
{
    figures_of(p, req)->dropped[status != 503]++;
}

static void put_count(struct buf *b, const char *name, size_t method, const char *label,
                      uint64_t count)
{
    char labels[96];

    snprintf(labels, sizeof(labels), "%smethod=\"%s\"", label, http_methods[method]);
    if (count != 0)
        metrics_sample(b, name, labels, count);
}

static void put_counts(struct buf *b, const struct method_figures *by_method)
{
    static const char requests[] = "etcd_proxy_requests_total";
    static const char handled[] = "etcd_proxy_handled_total";
    static const char dropped[] = "etcd_proxy_dropped_total";
    char label[64];

    metrics_family(b, requests, "counter", "Requests of clients, by method.");
    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++)
        put_count(b, requests, i, "", by_method[i].requests);
    metrics_family(b, handled, "counter", "Requests that were answered, by method and status.");
    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++) {
        for (size_t status = 0; status < ARRAY_LEN(by_method->handled); status++) {
            if (by_method[i].handled[status] == 0)
                continue;
            snprintf(label, sizeof(label), "code=\"%zu\",", status);
            put_count(b, handled, i, label, by_method[i].handled[status]);
        }
    }
    metrics_family(b, dropped, "counter",
                   "Requests that no member answered, by method and reason.");
    for (size_t k = 0; k < ARRAY_LEN(drop_reasons); k++) {
        snprintf(label, sizeof(label), "proxying_error=\"%s\",", drop_reasons[k]);
        for (size_t i = 0; i < ARRAY_LEN(http_methods); i++)
            put_count(b, dropped, i, label, by_method[i].dropped[k]);
    }
}

static void put_metrics(const struct proxyd *p, struct buf *b)
{
    const struct http_counters *c = http_server_counters(p->server);
    char labels[32];

    put_counts(b, p->metrics->by_method);
    metrics_family(b, "etcd_proxy_handling_duration_seconds", "histogram",
                   "Time from a request to the end of its answer.");
    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++) {
        if (p->metrics->by_method[i].requests == 0)
            continue;
        snprintf(labels, sizeof(labels), "method=\"%s\"", http_methods[i]);
        metrics_histogram_samples(b, "etcd_proxy_handling_duration_seconds", labels,
                                  &p->metrics->by_method[i].took);
    }
    metrics_u64(b, "conclave_proxyd_connections", "gauge", "Connections of clients.",
                c->connections);
    metrics_u64(b, "conclave_proxyd_endpoints", "gauge", "Client URLs of members that are known.",
                members_endpoint_count(p->members));
    metrics_process(b, "proxyd");
}

/* ---- routes ---- */

static bool comes_back(const struct proxyd *p, const struct http_req *req)
{
    struct bytes via = http_req_header(req, "x-conclave-proxy");

    return via.len != 0 && memmem(via.data, via.len, p->id, strlen(p->id)) != NULL;
}

/* As in etcd, /metrics of a grpc-proxy, which has fixed endpoints, is that of a member. */
static bool asks_own_metrics(const struct proxyd *p, const struct http_req *req)
{
    return is_path(req, "/proxy/metrics") ||
           (*p->conf->endpoints == '\0' && is_path(req, "/metrics"));
}

bool own_serves(const struct proxyd *p, const struct http_req *req)
{
    return comes_back(p, req) || asks_own_metrics(p, req) || is_path(req, "/v2/config/local/proxy");
}

void own_serve(struct proxyd *p, struct http_req *req)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (comes_back(p, req)) {
        const struct http_header header = {BYTES_LIT("x-conclave-proxy"), bytes_str(p->id)};

        http_respond(req,
                     &(struct http_response){.status = 508, .headers = &header, .header_count = 1});
    } else if (!bytes_eq(http_req_method(req), BYTES_LIT("GET"))) {
        http_respond_text(req, 405, NULL, BYTES_LIT("Method Not Allowed\n"));
    } else if (asks_own_metrics(p, req)) {
        put_metrics(p, &body);
        respond(req, 200, "text/plain; version=0.0.4", buf_bytes(&body));
    } else {
        members_json(p->members, &body);
        respond(req, 200, "text/plain; charset=utf-8", buf_bytes(&body));
    }
}
