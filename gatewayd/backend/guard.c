/* See guard.h. */
#include "gatewayd/backend/guard.h"

#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/probe.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2_auth.h"
#include "lib/server/request.h"
#include "lib/util/xmalloc.h"

struct check {
    struct probe base;
    enum guard guard;
    uint8_t need;           /* enum proto_auth_need */
    uint64_t login_changes; /* of gatewayd, when the caller was identified */
    void (*serve)(struct gatewayd *gw, struct http_req *req);
};

static void check_free(struct probe *base)
{
    free(CONTAINER_OF(base, struct check, base));
}

static void refuse(struct check *c, int outcome)
{
    bool is_denial = auth_outcome_is_denial(outcome);

    if (is_denial && c->need == PROTO_AUTH_NEED_V2_ROOT)
        server_respond_text(c->base.req, 403,
                            BYTES_LIT("v2 authentication is enabled: this route requires the "
                                      "password of a v2 user with the root role.\n"));
    else if (outcome == OUT_PERMISSION_DENIED && c->need == PROTO_AUTH_NEED_ROOT)
        server_respond_text(c->base.req, 403, BYTES_LIT("This route requires the root role.\n"));
    else if (is_denial)
        server_respond_text(c->base.req, 401,
                            BYTES_LIT("Authentication is enabled: send a valid token, or the "
                                      "password of a v3 user.\n"));
    else if (c->base.backend.linearizable)
        server_respond_text(c->base.req, 503,
                            BYTES_LIT("The root role cannot be confirmed: there is no quorum, or a "
                                      "daemon of this member does not respond.\n"));
    else
        probe_respond_unavailable(&c->base);
}

static void on_need(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct check *c = CONTAINER_OF(call, struct check, base.backend);
    const struct check passed = *c;

    if (outcome != OUT_OK && outcome != OUT_AUTH_OLD_REVISION) {
        refuse(c, outcome);
        return;
    }
    server_request_of(c->base.req)->state = NULL;
    probe_end(&c->base);
    /* The v2 users have changed since the lookup, or a token was revoked. Or, without a link to stored,
     * it was not known that v3 authentication is off and v2's decides. */
    if (outcome != OUT_OK || passed.login_changes != passed.base.gw->login_changes ||
        (passed.need == PROTO_AUTH_NEED_ROOT && backend_auth_is_off(passed.base.gw->backend)))
        guard_request(passed.base.gw, passed.base.req, passed.guard, passed.serve);
    else
        passed.serve(passed.base.gw, passed.base.req);
}

/* A certificate's name gets a stamp even if no such user exists, so stored is asked as well. A member
 * that lags must not grant the root role by its old state. */
static void ask_need(struct check *c)
{
    struct backend_call *call = probe_next_call(&c->base, on_need);
    bool is_linearizable = c->need != PROTO_AUTH_NEED_USER && call->identity.len > 0;

    c->login_changes = c->base.gw->login_changes;
    call->body = bytes_of(&c->need, 1);
    if (is_linearizable)
        call->deadline_ns = 0; /* A quorum may take longer than a daemon. */
    backend_read(c->base.gw->backend, call, PROTO_READ_AUTH_NEED, is_linearizable);
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct check *c = CONTAINER_OF(w, struct check, base.waiter);

    if (stamp == NULL) {
        refuse(c, outcome);
        return;
    }
    probe_set_caller(&c->base, stamp);
    ask_need(c);
}

bool v2_is_served(const struct gatewayd *gw)
{
    return gw->conf->enable_v2 &&
           (gw->conf->enable_v2_explicit || !backend_auth_state(gw->backend)->v2_migrated);
}

bool guard_listener_has_v2(const struct gatewayd *gw, const struct http_req *req)
{
    return gw->conf->enable_v2 && gw->conf->enable_v2_explicit &&
           (http_req_tag(req) & (SERVER_PORT_HTTP | SERVER_PORT_CONSOLE)) == SERVER_PORT_HTTP;
}

const char v2_guests_remedy[] =
    "revoke the permissions of the role guest with the v2 command `role revoke guest --path '/*' "
    "--rw`, or, if v2 authentication is off, close the v2 API with `role add " PROTO_V2_ROLE_CLOSED
    "`";

bool v2_guests_have_access(const struct gatewayd *gw)
{
    const struct proto_auth_state *auth = backend_auth_state(gw->backend);
    bool is_wanted = auth->v2_in_use || auth->v2_migrated ||
                     (gw->conf->enable_v2_explicit && backend_auth_is_off(gw->backend));

    return v2_is_served(gw) && is_wanted && (auth->v2_guests_read || auth->v2_guests_write);
}

void v2_add_empty_role(struct gatewayd *gw, struct http_req *req, struct backend_call *call,
                       const char *name)
{
    CLEANUP(buf_fini) struct buf none = BUF_INIT, body = BUF_INIT;

    proto_v2_names_begin(&none);
    proto_v2_auth_change_encode(
        &body, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_PUT_ROLE,
                                              .name = bytes_str(name),
                                              .set = {buf_bytes(&none), buf_bytes(&none)}});
    call->body = bytes_of(memcpy(http_req_memory(req, body.len), body.data, body.len), body.len);
    backend_propose(gw->backend, call, PROTO_KIND_V2_AUTH);
}

static bool needs_no_user(const struct gatewayd *gw, const struct server_request *r,
                          enum guard guard)
{
    if (guard == GUARD_NONE || server_request_is_admin(r))
        return true;
    if (backend_auth_is_off(gw->backend))
        return guard != GUARD_ROOT || backend_v2_auth_is_off(gw->backend);
    return guard == GUARD_USER && (gw->conf->auth_open_cluster_info || server_request_is_host(r));
}

void guard_request(struct gatewayd *gw, struct http_req *req, enum guard guard,
                   void (*serve)(struct gatewayd *gw, struct http_req *req))
{
    const struct server_request *r = server_request_of(req);
    bool is_v2 = backend_auth_is_off(gw->backend);
    struct check *c;

    if (needs_no_user(gw, r, guard)) {
        serve(gw, req);
        return;
    }
    c = xcalloc(1, sizeof(*c));
    probe_begin(&c->base, gw, req, check_free);
    c->need = is_v2                 ? PROTO_AUTH_NEED_V2_ROOT
              : guard == GUARD_USER ? PROTO_AUTH_NEED_USER
                                    : PROTO_AUTH_NEED_ROOT;
    c->guard = guard;
    c->serve = serve;
    c->base.waiter.done = on_stamp;
    if (!(is_v2 ? auth_identify_http_v2 : auth_identify_http)(gw->auth_cache, r, &c->base.waiter))
        ask_need(c);
}
