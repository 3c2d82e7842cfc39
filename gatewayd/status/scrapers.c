/* See scrapers.h. etcd closes the connection instead, which tells the scraper nothing. */
#include "gatewayd/status/scrapers.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/probe.h"
#include "gatewayd/gatewayd.h"
#include "lib/server/client.h"
#include "lib/tls/tls_address.h"
#include "lib/util/xmalloc.h"

struct check {
    struct probe base;
    struct peer_lookup *lookup;
    void (*serve)(struct gatewayd *gw, struct http_req *req);
};

static void check_free(struct probe *base)
{
    struct check *c = CONTAINER_OF(base, struct check, base);

    peer_lookup_forget(c->lookup);
    free(c);
}

static void decide(struct check *c, bool matches)
{
    const struct check done = *c;

    c->lookup = NULL;
    server_request_of(c->base.req)->state = NULL;
    probe_end(&c->base);
    if (matches)
        done.serve(done.base.gw, done.base.req);
    else
        server_respond_text(done.base.req, 403,
                            BYTES_LIT("The client certificate does not name the address that it "
                                      "connects from (metrics-client-san-verification).\n"));
}

static void on_lookup(void *user, const struct peer_lookup *answer)
{
    decide(user, answer->matches);
}

static bool address_of(const struct http_req *req, struct sockaddr_storage *ret)
{
    struct bytes peer = server_host_of(bytes_str(http_req_peer(req)));
    CLEANUP(freep) char *host = xstrndup((const char *)peer.data, peer.len);

    return peer_address_parse(host, ret);
}

void scraper_check(struct gatewayd *gw, struct http_req *req,
                   void (*serve)(struct gatewayd *gw, struct http_req *req))
{
    struct sockaddr_storage from;
    struct check *c;
    int r;

    if (!gw->conf->verifies_scrapers || http_req_tls(req) == NULL ||
        strcmp(http_req_peer(req), "unix") == 0) {
        serve(gw, req);
        return;
    }
    c = xcalloc(1, sizeof(*c));
    probe_begin(&c->base, gw, req, check_free);
    c->serve = serve;
    r = address_of(req, &from)
            ? tls_check_address(gw->loop, http_req_tls(req), &from, on_lookup, c, &c->lookup)
            : -EACCES;
    if (r <= 0)
        decide(c, r == 0);
}
