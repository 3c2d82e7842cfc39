/* See logout.h. Only a valid token gets an entry, so strangers cannot fill the log. */
#include "gatewayd/status/logout.h"

#include <stdlib.h>
#include <string.h>
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/probe.h"
#include "gatewayd/backend/token_gate.h"
#include "lib/api/errors.h"
#include "lib/json/json_error.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/token.h"
#include "lib/server/request.h"
#include "lib/util/xmalloc.h"

enum { DELAY_MS = TOKEN_GATE_MS + 50 }; /* Clocks differ a little in their rate. */

struct logout {
    struct probe base;
    struct loop_timer *delay;
    uint64_t applied_ns;
    uint8_t entry[sizeof(uint64_t) + SHA256_BYTES]; /* the body of PROTO_KIND_AUTH_TOKEN */
};

static struct bytes token_of(const struct http_req *req)
{
    return server_bearer_token(http_req_header(req, "authorization"));
}

static void logout_free(struct probe *base)
{
    struct logout *l = CONTAINER_OF(base, struct logout, base);

    loop_timer_free(l->delay);
    free(l);
}

static void fail(struct http_req *req, int outcome)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct grpc_status status = grpc_status_of_outcome(outcome);

    json_error_put(&body, JSON_ERROR_UNARY, status.code, status.text);
    server_respond(req, json_http_status(status.code), "application/json", buf_bytes(&body));
}

static void respond_when_due(void *user)
{
    struct logout *l = user;
    uint64_t waited_ms = (loop_clock_ns() - l->applied_ns) / 1000000;

    if (waited_ms < DELAY_MS)
        loop_timer_start(l->delay, DELAY_MS - waited_ms, 0);
    else
        server_respond(l->base.req, 200, "application/json", BYTES_LIT("{\"revoked\":true}\n"));
}

static void on_applied(struct backend_call *call, int outcome, struct bytes part,
                       uint64_t total_bytes)
{
    struct logout *l = CONTAINER_OF(call, struct logout, base.backend);

    /* entry.h explains the first. A token ends with its user, and with authentication. */
    if (outcome != OUT_MALFORMED && outcome != OUT_PERMISSION_DENIED &&
        outcome != OUT_AUTH_NOT_ENABLED) {
        fail(l->base.req, outcome != OUT_OK ? outcome : OUT_INTERNAL);
        return;
    }
    l->applied_ns = loop_clock_ns();
    l->delay = loop_timer_new(l->base.gw->loop, "logout", respond_when_due, l);
    respond_when_due(l);
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct logout *l = CONTAINER_OF(w, struct logout, base.waiter);
    struct bytes token = token_of(l->base.req);

    if (stamp != NULL)
        probe_set_caller(&l->base, stamp);
    if (stamp == NULL || stamp->len == 0) {
        fail(l->base.req, stamp == NULL ? outcome : OUT_AUTH_NOT_ENABLED);
        return;
    }
    if (!token_is_revocable(token)) {
        server_respond(l->base.req, 200, "application/json",
                       BYTES_LIT("{\"revoked\":false,\"reason\":\"A JWT cannot be revoked. It is "
                                 "valid until it expires, or until its password changes.\"}\n"));
        return;
    }
    proto_token_digest(token, l->entry + sizeof(uint64_t));
    l->base.backend.done = on_applied;
    l->base.backend.body = bytes_of(l->entry, sizeof(l->entry));
    backend_propose(l->base.gw->backend, &l->base.backend, PROTO_KIND_AUTH_TOKEN);
}

void logout_serve(struct gatewayd *gw, struct http_req *req)
{
    const struct proto_auth_claim claim = {PROTO_AUTH_CLAIM_PASSIVE_TOKEN, token_of(req)};
    struct auth_stamp *stamp;
    struct logout *l;

    if (claim.value.len == 0) {
        fail(req, OUT_INVALID_AUTH_TOKEN);
        return;
    }
    l = xcalloc(1, sizeof(*l));
    probe_begin(&l->base, gw, req, logout_free);
    l->base.waiter.done = on_stamp;
    stamp = auth_cache_find(gw->auth_cache, &claim, server_request_of(req), &l->base.waiter);
    if (stamp != NULL)
        on_stamp(&l->base.waiter, OUT_OK, stamp);
}
