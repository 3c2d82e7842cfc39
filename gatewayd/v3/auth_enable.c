/*
 * Auth.AuthEnable. Whoever enables v3 authentication can have chosen root's password, and root may
 * take a snapshot with the v2 keys. While only v2 authentication is enabled, the call therefore needs
 * a v2 user with the role root, as a snapshot does.
 *
 * Logins must not leave the v2 keys to anonymous clients. Without v2 authentication, the call closes the
 * v2 API first. With it, the call is refused while the role guest has permissions.
 *
 * The checks precede the proposal, because old entries must replay with the same result. If v2
 * authentication is enabled in between, the result is that of the opposite order.
 */
#include <string.h>
#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "gatewayd/v3/relay.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2_auth.h"
#include "lib/util/xmalloc.h"

static void ask_is_v2_root(struct grpc_call *call,
                           void (*done)(struct backend_call *backend, int outcome,
                                        struct bytes part, uint64_t total_bytes))
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    proto_v2_auth_get_encode(&body, &(struct proto_v2_auth_get){.question = PROTO_V2_AUTH_IS_ROOT});
    call->backend.body = bytes_of(
        memcpy(http_req_memory(call->base.request->http, body.len), body.data, body.len), body.len);
    call->backend.done = done;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_V2_AUTH, true);
}

static void fail(struct grpc_call *call, int outcome)
{
    if (outcome == OUT_PERMISSION_DENIED || outcome == OUT_AUTH_FAILED)
        server_call_end(&call->base, GRPC_PERMISSION_DENIED,
                        "etcdserver: permission denied: v2 authentication is enabled, so only a v2 "
                        "user with the role root may enable v3 authentication; give conclavectl "
                        "that user in --user, or use --admin");
    else
        grpc_fail_outcome(call, outcome);
}

static bool would_leave_v2_open(const struct grpc_call *call)
{
    return !backend_auth_state(call->gw->backend)->enabled && v2_guests_have_access(call->gw);
}

static void propose(struct grpc_call *call)
{
    CLEANUP(freep) char *text = NULL;

    if (!would_leave_v2_open(call)) {
        grpc_forward_proposal(call, PROTO_KIND_AUTH_ENABLE);
        return;
    }
    text = xasprintf("etcdserver: authentication was not enabled, because anonymous clients could "
                     "still use the v2 API: first %s",
                     v2_guests_remedy);
    server_call_end(&call->base, GRPC_FAILED_PRECONDITION, text);
}

static void on_guests_known(struct backend_call *backend, int outcome, struct bytes part,
                            uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome == OUT_OK)
        propose(call);
    else
        fail(call, outcome);
}

/* stored announces the new role before the result of a later read. */
static void on_v2_closed(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome == OUT_OK)
        ask_is_v2_root(call, on_guests_known);
    else
        fail(call, outcome);
}

static void close_v2_and_propose(struct grpc_call *call)
{
    if (!would_leave_v2_open(call) || backend_auth_state(call->gw->backend)->v2_enabled) {
        propose(call);
        return;
    }
    call->backend.done = on_v2_closed;
    v2_add_empty_role(call->gw, call->base.request->http, &call->backend, PROTO_V2_ROLE_CLOSED);
}

static void on_v2_user(struct grpc_call *call, int outcome);

static void on_v2_user_checked(struct backend_call *backend, int outcome, struct bytes part,
                               uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome == OUT_AUTH_OLD_REVISION) {
        grpc_auth_resolve_v2(call, on_v2_user);
        return;
    }
    call->backend.identity = BYTES_EMPTY; /* A v2 user means nothing to the entry. */
    if (outcome == OUT_OK)
        propose(call);
    else
        fail(call, outcome);
}

static void on_v2_user(struct grpc_call *call, int outcome)
{
    if (outcome == OUT_OK)
        ask_is_v2_root(call, on_v2_user_checked);
    else
        fail(call, outcome);
}

/* If v3 authentication is enabled already, the entry needs its root. The v2 users of a migrated
 * cluster without a v2 API are dormant, and v3's root gets none of their data. */
static void on_caller_checked(struct backend_call *backend, int outcome, struct bytes part,
                              uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    const struct proto_auth_state *auth = backend_auth_state(call->gw->backend);
    bool is_dormant = auth->v2_migrated && !v2_is_served(call->gw);

    if (outcome != OUT_OK && outcome != OUT_PERMISSION_DENIED)
        grpc_fail_outcome(call, outcome);
    else if (outcome == OUT_OK || auth->enabled || is_dormant)
        close_v2_and_propose(call);
    else
        grpc_auth_resolve_v2(call, on_v2_user);
}

static void auth_enable(struct grpc_call *call)
{
    ask_is_v2_root(call, on_caller_checked);
}

const struct v3_handler v3_auth_enable = {.run = auth_enable};
