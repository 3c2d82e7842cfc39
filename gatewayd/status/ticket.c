/* See ticket.h. The request does not count as a use of the token. */
#include "gatewayd/status/ticket.h"

#include <stdlib.h>
#include "gatewayd/backend/probe.h"
#include "gatewayd/gatewayd.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/util/xmalloc.h"

struct ticket_request {
    struct probe base;
    struct buf claim;
};

static struct proto_auth_claim claim_of(const struct http_req *req)
{
    return (struct proto_auth_claim){PROTO_AUTH_CLAIM_NEW_TICKET,
                                     server_bearer_token(http_req_header(req, "authorization"))};
}

static void request_free(struct probe *base)
{
    struct ticket_request *t = CONTAINER_OF(base, struct ticket_request, base);

    buf_wipe(&t->claim);
    buf_fini(&t->claim);
    free(t);
}

static void on_answer(struct backend_call *call, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct probe *p = CONTAINER_OF(call, struct probe, backend);
    struct proto_auth_identity answer;

    if (outcome == OUT_INVALID_AUTH_TOKEN) {
        server_respond_text(p->req, 401, BYTES_LIT("The token is not valid.\n"));
    } else if (outcome != OUT_OK || proto_auth_identity_decode(part, &answer) != 0) {
        probe_respond_unavailable(p);
    } else if (answer.stamp.len == 0) {
        server_respond_text(p->req, 400, BYTES_LIT("Authentication is not enabled.\n"));
    } else {
        buf_append_bytes(&body, answer.stamp);
        buf_append_bytes(&body, claim_of(p->req).value);
        server_respond_text(p->req, 200, buf_bytes(&body));
    }
}

void ticket_serve(struct gatewayd *gw, struct http_req *req)
{
    struct ticket_request *t = xcalloc(1, sizeof(*t));
    struct proto_auth_claim claim = claim_of(req);

    probe_begin(&t->base, gw, req, request_free);
    proto_auth_claim_encode(&t->claim, &claim);
    t->base.backend.done = on_answer;
    t->base.backend.body = buf_bytes(&t->claim);
    backend_read(gw->backend, &t->base.backend, PROTO_READ_AUTH_IDENTITY, false);
}
