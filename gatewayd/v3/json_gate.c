/* See json_gate.h. */
#include "gatewayd/v3/json_gate.h"

#include <string.h>
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/server/json_switch.h"
#include "lib/util/macros.h"

/* What is closed stays so while a repair empties the keyspace. */
void json_gate_auth_changed(struct gatewayd *gw)
{
    const struct proto_auth_state *state = backend_auth_state(gw->backend);
    const struct gatewayd_conf *conf = gw->conf;

    gw->is_json_default_known |= state->json_off || !state->is_empty;
    gw->is_migrated |= state->json_off || state->v2_migrated;
    if (!state->json_off || gw->is_json_off_by_default)
        return;
    gw->is_json_off_by_default = true;
    if (!conf->enable_grpc_gateway_explicit)
        server_close_json(gw->server);
    if (!server_serves_json(gw->server) && !conf->console_explicit) /* It accepts JSON too. */
        server_close_console(gw->server);
    if (!conf->enable_grpc_gateway_explicit && conf->gateway_index == 0)
        log_warn("JSON requests are refused, as by etcd 3.4 with a configuration file, from which "
                 "this cluster was migrated: set enable-grpc-gateway to true and restart to serve "
                 "them and the console, or set it to false to confirm this");
}

static bool has_console(const struct server *s)
{
    return strcmp(server_console_mode(s), "off") != 0;
}

/* A proxy sends its console's JSON on as gRPC, and puts its own field before any of the client's. */
static bool is_from_default_console(const struct server_request *r)
{
    return server_request_is_from_console(r) &&
           !bytes_eq(http_req_header(r->http, SERVER_CONSOLE_FIELD),
                     BYTES_LIT(SERVER_CONSOLE_EXPLICIT));
}

static bool is_undecided(const struct gatewayd *gw, const struct server_request *r)
{
    const struct gatewayd_conf *conf = gw->conf;

    if (gw->is_json_default_known || server_request_is_admin(r))
        return false;
    if (r->is_console && conf->console_explicit)
        return false;
    if (r->protocol == SERVER_GRPC && conf->console_explicit && has_console(r->server))
        return false;
    return !(conf->enable_grpc_gateway_explicit && conf->server.enable_grpc_gateway);
}

/* At a port for gRPC alone, the question is not routed as JSON. */
static bool is_question_of_proxy(const struct server_request *r)
{
    return server_request_is_from_proxy(r) && server_request_verb_is(r, "GET") &&
           (r->protocol == SERVER_JSON ||
            bytes_eq(http_req_path(r->http), BYTES_LIT("/v3/kv/range")));
}

/* A proxy takes any other response to its GET for a permission to send JSON calls on as gRPC. */
bool json_gate_admits_request(const struct gatewayd *gw, const struct server_request *r)
{
    bool is_closed = gw->is_migrated && !server_serves_json(r->server) && !r->is_console &&
                     !server_request_is_admin(r);

    if ((!is_closed && !is_undecided(gw, r)) || !is_question_of_proxy(r))
        return true;
    if (is_closed)
        server_respond_text(r->http, 404, BYTES_LIT("404 page not found\n"));
    else
        server_respond_text(r->http, 503, BYTES_LIT("This member has no keyspace yet.\n"));
    return false;
}

/* The request may have been routed before the mark arrived. */
static bool refuse_if_closed(struct grpc_call *call)
{
    const struct server_request *r = call->base.request;

    if (r->protocol == SERVER_GRPC) {
        if (!call->gw->is_migrated || server_serves_json(r->server) || has_console(r->server))
            return false;
        server_call_end(
            &call->base, GRPC_PERMISSION_DENIED,
            "this cluster was migrated from etcd, and its members serve neither JSON "
            "nor the console: set console to on or read-only at the proxy to use its console");
        return true;
    }
    if (r->is_console ? has_console(r->server)
                      : server_serves_json(r->server) || server_request_is_admin(r))
        return false;
    server_call_refuse(&call->base, 404, GRPC_NOT_FOUND, "404 page not found");
    return true;
}

/* stored announces its state before it sends a later result. An empty keyspace has to catch up. */
static void on_result(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    bool is_answered = outcome == OUT_OK || auth_outcome_is_denial(outcome);

    backend_cancel(call->gw->backend, backend);
    if (call->base.ended || refuse_if_closed(call))
        return;
    if (is_answered && call->gw->is_json_default_known) {
        backend->body = BYTES_EMPTY;
        call->awaits_json_gate = false;
        grpc_auth_run(call);
        if (call->base.method->type == GRPC_BIDI_STREAM)
            server_call_release(&call->base);
    } else if (is_answered && !backend->linearizable) {
        backend_read(call->gw->backend, backend, PROTO_READ_AUTH_NEED, true);
    } else {
        grpc_fail_outcome(call, is_answered ? OUT_NO_LEADER : outcome);
    }
}

bool json_gate_admits_call(struct grpc_call *call)
{
    static const uint8_t need = PROTO_AUTH_NEED_USER;
    const struct etcd_method *method = call->base.method;

    if (call->base.request->protocol == SERVER_GRPC && !is_from_default_console(call->base.request))
        return true;
    if (refuse_if_closed(call))
        return false;
    /* These two show no data, and are how one looks at a member without a keyspace. */
    if (!is_undecided(call->gw, call->base.request) || method == &etcd_method_status ||
        method == &etcd_method_member_list)
        return true;
    call->awaits_json_gate = true;
    server_call_hold(&call->base);
    call->backend.done = on_result;
    call->backend.body = bytes_of(&need, 1);
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_NEED, false);
    return false;
}
