/*
 * The permission check of the /conclave routes. Only the check of the root role needs a quorum. A
 * refusal is text with the status 401 (no valid login), 403 (not permitted) or 503 (stored does not
 * respond, or there is no quorum). The facts about access to the v2 API that several fronts need are
 * here too.
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_GUARD_H
#define CONCLAVE_GATEWAYD_BACKEND_GUARD_H

#include <stdbool.h>

struct backend_call;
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
/* Whether anonymous clients can use some v2 key at this member without passing v3 authentication. */
bool v2_guests_have_access(const struct gatewayd *gw);
extern const char v2_guests_remedy[];
/* Proposes a v2 role without permissions. A role that exists stays as it is. `call->done` gets
 * OUT_PERMISSION_DENIED if v2 authentication is enabled and the call is not from its root. */
void v2_add_empty_role(struct gatewayd *gw, struct http_req *req, struct backend_call *call,
                       const char *name);

#endif
