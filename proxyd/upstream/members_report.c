/* What an operator sees of the members: the log, the service status, metrics and the endpoint list. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/daemon/daemon.h"
#include "lib/grpc/proxy_error.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/members_internal.h"
#include "proxyd/upstream/peer_poll.h"
#include "proxyd/upstream/pool.h"

enum {
    OUTAGE_TICKS = 3, /* a start or an election takes less */
    OUTAGE_LOG_MS = 30000,
    STATUS_CAUSE_BYTES = 160,
    CLIENT_TEXT_BYTES_MAX = 1024, /* it travels in a header field */
};

#define CONTESTED_TEXT                                                                             \
    "this host may have followed the rescue of a removed member; run `conclave join` on it with a token of the rightful side"

struct counts {
    size_t known, serving, foreign, connections;
};

static bool is_foreign(const struct members *m, const struct endpoint *e)
{
    return e->is_up && m->pin.cluster_id != 0 &&
           (e->is_wiped || e->identity.cluster_id != m->pin.cluster_id ||
            incarnations_differ(e->identity.incarnation, m->pin.incarnation));
}

static struct counts count(const struct members *m)
{
    struct counts c = {0};

    FOR_EACH_ENDPOINT(e, m) {
        c.known++;
        c.serving += endpoint_is_usable(e) && e->fitness >= FITNESS_LOW_ON_SPACE;
        c.foreign += is_foreign(m, e);
        c.connections += pool_connection_count(e->pool);
    }
    return c;
}

static char *cause_of(const struct members *m, const struct endpoint *e)
{
    if (e->is_up && e->is_wiped)
        return xstrdup("has bootstrapped again with an empty store");
    if (is_foreign(m, e) && e->identity.cluster_id == m->pin.cluster_id)
        return xstrdup(pin_cause(&m->pin, &e->identity.incarnation));
    if (is_foreign(m, e))
        return xasprintf("belongs to cluster %" PRIx64 ", not %" PRIx64, e->identity.cluster_id,
                         m->pin.cluster_id);
    if (e->is_up && e->identity.incarnation.awaits_marks && !endpoint_is_usable(e))
        return xstrdup("has never had a leader");
    if (e->is_up)
        return xstrdup(fitness_text(e->fitness));
    return xstrdup(e->error != NULL ? e->error : fitness_text(FITNESS_UNKNOWN));
}

static void each_cause(const struct members *m, peer_poll_cause_cb put, struct buf *out)
{
    FOR_EACH_ENDPOINT(e, m) {
        CLEANUP(freep) char *cause = cause_of(m, e);

        put(out, false, e->url.text, cause);
    }
    if (m->poll != NULL)
        peer_poll_each_error(m->poll, put, out);
}

static void put_for_operator(struct buf *out, bool is_peer, const char *url, const char *cause)
{
    buf_appendf(out, "; %s%s: %s", is_peer ? "peer " : "", url, cause);
}

/* A TLS error quotes the names in the member's certificate, and the host that was dialed. free() */
static char *without_names(const char *cause)
{
    const char *common_name = strstr(cause, " (common name ");

    if (strstr(cause, "certificate is valid for ") != NULL ||
        strstr(cause, "certificate has no host or address") != NULL)
        return xstrdup("certificate is not valid for the host in its URL");
    if (strstr(cause, "the CA certificate \"") != NULL)
        return xstrdup("certificate verify failed: a CA of its chain is refused");
    return common_name != NULL ? xstrndup(cause, (size_t)(common_name - cause)) : xstrdup(cause);
}

static void put_for_client(struct buf *out, bool is_peer, const char *url, const char *cause)
{
    CLEANUP(freep) char *public = without_names(cause);
    CLEANUP(freep) char *text = xasprintf("; %s: %s", is_peer ? "peer" : "member", public);
    size_t len = strlen(text);

    if (out->len + len <= CLIENT_TEXT_BYTES_MAX && memmem(out->data, out->len, text, len) == NULL)
        buf_append(out, text, len);
}

const char *members_unavailable_text(struct members *m)
{
    struct buf *text = &m->unavailable_text;

    buf_clear(text);
    buf_appendf(text, PROXY_NO_MEMBER_TEXT);
    if (m->p->is_contested)
        buf_appendf(text, "; " CONTESTED_TEXT);
    else
        each_cause(m, put_for_client, text);
    buf_append_u8(text, '\0');
    return (const char *)text->data;
}

bool members_are_refused(const struct members *m)
{
    size_t known = members_endpoint_count(m), refused = 0;

    if (m->outage_ticks < OUTAGE_TICKS)
        return false;
    if (known == 0)
        return m->poll != NULL && peer_poll_is_refused(m->poll);
    FOR_EACH_ENDPOINT(e, m) {
        if (e->is_up && !is_foreign(m, e))
            return false;
        refused += e->is_up || pool_has_tls_error(e->pool);
    }
    return refused > known / 2;
}

static void set_status(struct members *m, char *status)
{
    if (m->status == NULL || strcmp(m->status, status) != 0)
        daemon_status(m->p->daemon, "%s", status);
    free(m->status);
    m->status = status;
}

static void report_outage(struct members *m)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text, "no member is available");
    if (m->p->is_contested)
        buf_appendf(&text, "; " CONTESTED_TEXT);
    else
        each_cause(m, put_for_operator, &text);
    set_status(m, xstrndup((const char *)text.data, MIN(text.len, (size_t)STATUS_CAUSE_BYTES)));
    if (!log_pace_every(&m->outage_pace, OUTAGE_LOG_MS, loop_now_ms(m->p->loop), NULL))
        return;
    log_warn("%.*s", (int)text.len, (const char *)text.data);
    m->is_outage_logged = true;
}

void members_report(struct members *m)
{
    struct counts c = count(m);

    if (c.serving == 0) {
        if (++m->outage_ticks >= OUTAGE_TICKS)
            report_outage(m);
        return;
    }
    if (m->is_outage_logged)
        log_info("members are available again after %u s", m->outage_ticks);
    m->outage_ticks = 0;
    m->is_outage_logged = false;
    set_status(m, xasprintf("%zu of %zu endpoints of cluster %" PRIx64 " are available", c.serving,
                            c.known, m->pin.cluster_id));
}

void members_metrics(const struct members *m, struct buf *out)
{
    uint64_t expiry = m->tls != NULL ? tls_context_expiry(m->tls) : 0;
    struct counts c = count(m);

    metrics_u64(out, "conclave_proxyd_endpoints_available", "gauge",
                "Client URLs of members that are connected, verified and have a leader.",
                c.serving);
    metrics_u64(out, "conclave_proxyd_endpoints_foreign", "gauge",
                "Client URLs that are refused because they lead to another cluster.", c.foreign);
    metrics_u64(out, "conclave_proxyd_member_connections", "gauge", "Connections to members.",
                c.connections);
    if (expiry != 0)
        metrics_u64(out, "conclave_proxyd_member_certificate_expiry_seconds", "gauge",
                    "Unix time at which the certificate presented to members, or its CA, expires.",
                    expiry);
    metrics_u64(out, "conclave_proxyd_restores_total", "counter",
                "Restores of the cluster that the proxy has followed.", m->pin.epoch);
}

void members_json(const struct members *m, struct buf *out)
{
    const char *comma = "";

    buf_appendf(out, "{\"endpoints\":[");
    FOR_EACH_ENDPOINT(e, m) {
        if ((m->fittest >> e->args.number & 1) == 0 || !endpoint_is_usable(e))
            continue;
        buf_appendf(out, "%s\"%s\"", comma, e->url.text);
        comma = ",";
    }
    buf_appendf(out, "]}\n");
}
