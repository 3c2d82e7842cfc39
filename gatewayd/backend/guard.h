/*
 * The permission check of the /conclave routes. Only the check of the root role needs a quorum. A
 * refusal is text with the status 401 (no valid login), 403 (not permitted) or 503 (stored does not
 * respond, or there is no quorum).
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_GUARD_H
#define CONCLAVE_GATEWAYD_BACKEND_GUARD_H

#include <stdbool.h>

struct gatewayd;
struct http_req;

/* Without authentication, and at the admin socket, every request passes. */
enum guard {
    GUARD_NONE,
    /* What the member list needs: a user, or auth-open-cluster-info. An enrolled host's certificate
     * counts too, unless the host is forwarding a client's request. */
    GUARD_USER,
    GUARD_V3_ROOT, /* a user with the root role */
    /* The same. While only v2 authentication is enabled, a v2 user with the root role, because the
     * response can name v2 keys. */
    GUARD_ROOT,
};

/* Calls `serve`, at once or later, or refuses the request. `serve` may give it a probe of its own. */
void guard_request(struct gatewayd *gw, struct http_req *req, enum guard guard,
                   void (*serve)(struct gatewayd *gw, struct http_req *req));
/* Whether this member has a v2 API at all. */
bool v2_is_served(const struct gatewayd *gw);
/* Whether the listener of that request has a v2 API even if the cluster was migrated from etcd. */
bool guard_listener_has_v2(const struct gatewayd *gw, const struct http_req *req);

#endif
