/* See uncertified.h. */
#include "lib/server/uncertified.h"

#include <stdio.h>
#include <string.h>
#include "lib/metrics/metrics.h"
#include "lib/server/client.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

static bool is_local(const char *address)
{
    return strncmp(address, "127.", strlen("127.")) == 0 || strcmp(address, "::1") == 0 ||
           strcmp(address, "unix") == 0;
}

/* Plain HTTP stays on the loopback interface and on the ports for metrics and the console. */
static bool will_be_refused(const struct server_request *r, const char *address)
{
    const struct tls_stream *tls = http_req_tls(r->http);
    unsigned int port = http_req_tag(r->http);

    if ((port & (SERVER_PORT_ADMIN | SERVER_PORT_CONSOLE)) != 0)
        return false;
    if (tls != NULL)
        return tls_stream_peer_role(tls) == TLS_PEER_NO_ROLE;
    return port != SERVER_PORT_METRICS && !is_local(address);
}

void uncertified_note(struct uncertified *u, const struct server_request *r)
{
    struct bytes peer = r->proxy.len > 0 ? r->proxy : server_request_client(r);
    char address[sizeof(u->list[0].address)];
    size_t place = 0;

    snprintf(address, sizeof(address), "%.*s", (int)peer.len, (const char *)peer.data);
    if (!will_be_refused(r, address))
        return;
    for (size_t i = 0; i < UNCERTIFIED_MAX; i++) {
        if (strcmp(u->list[i].address, address) == 0) {
            place = i;
            break;
        }
        if (u->list[i].seen_ns < u->list[place].seen_ns)
            place = i;
    }
    memcpy(u->list[place].address, address, sizeof(address));
    u->list[place].seen_ns = r->started_ns;
}

void uncertified_put_metrics(const struct uncertified *u, uint64_t now_ns, struct buf *out)
{
    static const char name[] = "conclave_uncertified_client_idle_seconds";

    metrics_u64(out, "conclave_securing", "gauge",
                "1 while clients without a managed certificate are still accepted.", 1);
    metrics_family(
        out, name, "gauge",
        "Time since the last request of each client that has no managed certificate, while the cluster is being secured.");
    for (size_t i = 0; i < UNCERTIFIED_MAX && *u->list[i].address != '\0'; i++) {
        CLEANUP(freep) char *labels = xasprintf("address=\"%s\"", u->list[i].address);

        metrics_sample(out, name, labels, (now_ns - u->list[i].seen_ns) / 1000000000);
    }
}
