/* See status.h. */
#include "proxyd/status.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/http_path.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/server/budget.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/members.h"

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

static struct method_figures *figures_of(struct proxyd *p, const struct server_request *r)
{
    size_t i = 0;

    while (i + 1 < ARRAY_LEN(http_methods) &&
           memcmp(r->verb, http_methods[i], 2) != 0) /* they differ there */
        i++;
    return &p->metrics->by_method[i];
}

void status_count_request(void *proxyd, const struct server_request *r)
{
    figures_of(proxyd, r)->requests++;
}

void status_count_response(void *proxyd, const struct server_request *r)
{
    struct proxyd *p = proxyd;
    struct method_figures *f = figures_of(p, r);

    if (http_req_status(r->http) == 0)
        return;
    f->handled[http_req_status(r->http)]++;
    metrics_histogram_add(&f->took, loop_now_ns(p->loop) - r->started_ns);
}

void status_count_dropped(struct proxyd *p, const struct server_request *r, enum drop_reason why)
{
    figures_of(p, r)->dropped[why]++;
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
    metrics_family(b, handled, "counter", "Requests that got a response, by method and status.");
    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++) {
        for (size_t status = 0; status < ARRAY_LEN(by_method->handled); status++) {
            if (by_method[i].handled[status] == 0)
                continue;
            snprintf(label, sizeof(label), "code=\"%zu\",", status);
            put_count(b, handled, i, label, by_method[i].handled[status]);
        }
    }
    metrics_family(b, dropped, "counter",
                   "Requests to which no member responded, by method and reason.");
    for (size_t k = 0; k < ARRAY_LEN(drop_reasons); k++) {
        snprintf(label, sizeof(label), "proxying_error=\"%s\",", drop_reasons[k]);
        for (size_t i = 0; i < ARRAY_LEN(http_methods); i++)
            put_count(b, dropped, i, label, by_method[i].dropped[k]);
    }
}

static void put_metrics(const struct proxyd *p, struct buf *b)
{
    const struct http_counters *c = server_counters(p->server);
    char labels[32];

    put_counts(b, p->metrics->by_method);
    metrics_family(b, "etcd_proxy_handling_duration_seconds", "histogram",
                   "Time from a request to the end of its response.");
    for (size_t i = 0; i < ARRAY_LEN(http_methods); i++) {
        if (p->metrics->by_method[i].requests == 0)
            continue;
        snprintf(labels, sizeof(labels), "method=\"%s\"", http_methods[i]);
        metrics_histogram_samples(b, "etcd_proxy_handling_duration_seconds", labels,
                                  &p->metrics->by_method[i].took);
    }
    metrics_u64(b, "conclave_proxyd_connections", "gauge", "Connections of clients.",
                c->connections);
    metrics_u64(b, "conclave_proxyd_io_deferred_total", "counter",
                "Times that reads, writes or TLS handshakes of clients were left for a later "
                "iteration of the event loop.",
                c->deferred);
    metrics_u64(b, "conclave_proxyd_endpoints", "gauge",
                "Client URLs of members that the proxy knows.", members_endpoint_count(p->members));
    members_metrics(p->members, b);
    if (server_certificate_expiry(p->server) != 0)
        metrics_u64(b, "conclave_proxyd_certificate_expiry_seconds", "gauge",
                    "Unix time at which the certificate presented to clients, or its CA, expires.",
                    server_certificate_expiry(p->server));
    if (*p->conf->server.trust_dir != '\0')
        metrics_u64(b, "conclave_certificate_managed", "gauge",
                    "1 if this host's certificate is renewed automatically.", 1);
    limits_put_metrics(b, LIMIT_SCOPE_SERVER);
    server_put_audit_metrics(p->server, b);
    server_put_securing_metrics(p->server, b);
    server_put_schedule_metrics(p->server, b);
    budget_put_metrics(b);
    metrics_process(b, "proxyd");
}

/* ---- routes ---- */

static bool is_path(const struct http_req *req, const char *path)
{
    return bytes_eq(http_path_only(http_req_path(req)), bytes_str(path));
}

/* As in etcd, /metrics of a grpc-proxy, which has fixed endpoints, is that of a member. */
static bool asks_own_metrics(const struct proxyd *p, const struct http_req *req)
{
    return is_path(req, "/proxy/metrics") ||
           (*p->conf->endpoints == '\0' && is_path(req, "/metrics"));
}

static bool owns(void *backend, struct server_request *r)
{
    return asks_own_metrics(backend, r->http);
}

static void on_request(void *backend, struct server_request *r)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    const struct proxyd *p = backend;

    /* Other origins may not read this, whatever the members' cors says. */
    r->hides_response = true;
    if (!server_request_verb_is(r, "GET")) {
        server_respond_text(r->http, 405, BYTES_LIT("Method Not Allowed\n"));
    } else {
        put_metrics(p, &body);
        server_respond(r->http, 200, "text/plain; version=0.0.4", buf_bytes(&body));
    }
}

const struct server_front status_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP | SERVER_PORT_METRICS,
    .owns = owns,
    .on_request = on_request,
};
