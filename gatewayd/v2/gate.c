/*
 * Closes the v2 API while v3 authentication is enabled. v2 has its own users and none by default, so
 * an open v2 API would let anybody fill the quota that both APIs share.
 *
 * The gate is open if v2 authentication is enabled, and the v2 API's own rules apply then. Otherwise a v3
 * user may read, and the v3 root user may set up v2 authentication. Nobody may write a key.
 *
 * A cluster may have had v3 logins and anonymous v2 clients before this rule applied to it, in etcd or
 * in old data. The gate therefore stays open for a used store, until it has the role
 * PROTO_V2_ROLE_CLOSED. The v3 `auth enable` creates that role, and so does the v2 `auth disable`
 * while v3 logins are on.
 *
 * A cluster that was migrated from etcd keeps etcd's default, and has a v2 API only where enable-v2 is
 * set explicitly: etcd's directory can hold v2 keys that no client has been able to read for years.
 *
 * The decision is made before anything is proposed, so the result of an entry does not depend on it.
 */
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/audit_needs.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"

enum { REFUSAL_LOG_MS = 60 * 1000 };

static const char closed_text[] =
    "the v2 API is closed because v3 authentication is enabled: use the v3 API, or run the v2 "
    "commands `user add root` and `auth enable` as the v3 root user";

static const char migrated_text[] =
    "the v2 API is disabled, as it is by default in etcd, from which this cluster was migrated: "
    "set enable-v2: true to serve it, including the v2 keys that etcd had";

static bool is_open(const struct gatewayd *gw)
{
    return v2_guests_have_access(gw) ||
           (v2_is_served(gw) && backend_auth_state(gw->backend)->v2_enabled);
}

static bool is_read(const struct v2_call *call)
{
    const struct server_request *r = server_request_of(call->req);

    return server_request_verb_is(r, "GET") || server_request_verb_is(r, "HEAD");
}

static void refuse(struct v2_call *call)
{
    struct gatewayd *gw = call->gw;

    if (log_pace_every(&gw->v2_refusals, REFUSAL_LOG_MS, loop_now_ms(gw->loop), NULL))
        log_warn("refused a request from %s: %s", http_req_peer(call->req),
                 v2_is_served(gw) ? closed_text : migrated_text);
    call->headers = V2_HEADERS_NONE;
    if (!v2_is_served(gw))
        server_respond_text(call->req, 404, BYTES_LIT("404 page not found\n"));
    else if (call->subject == V2_SUBJECT_KEYS)
        v2_refuse(gw, call->req, V2_NOT_PERMITTED, closed_text);
    else
        v2_refuse_message(call, 401, closed_text);
}

/* stored announces a change of auth before it sends a later result, so is_open is current here. */
static void decide(struct v2_call *call, int outcome)
{
    call->backend.identity = BYTES_EMPTY;
    call->backend.body = BYTES_EMPTY;
    if ((outcome == OUT_OK && v2_is_served(call->gw)) || is_open(call->gw))
        call->admitted(call);
    else if (auth_outcome_is_denial(outcome) || !v2_is_served(call->gw))
        refuse(call);
    else
        v2_refuse_outcome(call->gw, call->req, outcome);
}

static void identify(struct v2_call *call);

/* The read may have waited for the very entry that revoked the caller's token or password, or for
 * the `auth enable` before which they named nobody. */
static void on_need(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    bool is_outdated = call->stamp != NULL && call->login_changes != call->gw->login_changes;

    if (outcome == OUT_AUTH_OLD_REVISION ||
        (is_outdated && outcome == (backend->identity.len > 0 ? OUT_OK : OUT_USER_EMPTY)))
        identify(call);
    else
        decide(call, outcome);
}

/* A member that lags or has just restarted may not have applied `auth enable` yet, and one write
 * through it would open the whole cluster for good. Writes therefore wait for a read index. */
static void ask_stored(struct v2_call *call)
{
    static const uint8_t user = PROTO_AUTH_NEED_USER, root = PROTO_AUTH_NEED_ROOT;
    /* No v3 permission covers v2 keys or users, so only root may read what the store holds. */
    bool is_for_users = is_read(call) && (call->subject == V2_SUBJECT_CLUSTER ||
                                          !backend_auth_state(call->gw->backend)->v2_in_use);

    call->backend.done = on_need;
    call->backend.body = bytes_of(is_for_users ? &user : &root, 1);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_NEED, !is_read(call));
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct v2_call *call = CONTAINER_OF(w, struct v2_call, waiter);

    if (stamp == NULL) {
        decide(call, outcome);
        return;
    }
    v2_set_stamp(call, stamp);
    call->login_changes = call->gw->login_changes;
    ask_stored(call);
}

static void identify(struct v2_call *call)
{
    call->waiter.done = on_stamp;
    if (!auth_identify_http(call->gw->auth_cache, server_request_of(call->req), &call->waiter))
        ask_stored(call);
}

void v2_gate_pass(struct v2_call *call, enum v2_subject subject, void (*next)(struct v2_call *call))
{
    const struct gatewayd *gw = call->gw;
    bool is_public = backend_auth_is_off(gw->backend) ||
                     (subject == V2_SUBJECT_CLUSTER && gw->conf->auth_open_cluster_info);

    call->subject = subject;
    call->admitted = next;
    if (subject == V2_SUBJECT_CLUSTER && is_read(call))
        call->backend.partial_service = call->waiter.partial_service = MEMBER_SERVES_RECOVERY;
    if (!v2_is_served(gw))
        refuse(call);
    else if (is_open(gw) || (is_public && is_read(call) && subject == V2_SUBJECT_CLUSTER))
        next(call);
    else if (is_public && is_read(call)) /* A new member may just have received a migrated store. */
        ask_stored(call);
    else if (is_read(call) || subject == V2_SUBJECT_ACCOUNTS)
        identify(call);
    else
        ask_stored(call);
}

void v2_gate_auth_changed(struct gatewayd *gw)
{
    const struct proto_auth_state *auth = backend_auth_state(gw->backend);
    bool was_exposed = gw->v2_exposed;

    v2_waits_recheck(gw->v2_waits, !v2_is_served(gw)               ? migrated_text
                                   : auth->enabled && !is_open(gw) ? closed_text
                                                                   : NULL);
    server_audit_needs_user(gw->server, auth->enabled,
                            auth->v2_enabled ? !auth->v2_guests_write
                                             : auth->enabled && !is_open(gw));
    gw->v2_exposed = auth->enabled && v2_guests_have_access(gw);
    if (gw->v2_exposed && !was_exposed)
        log_warn("v3 authentication is enabled, but anonymous clients can use v2 keys: %s",
                 v2_guests_remedy);
}
