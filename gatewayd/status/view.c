/* See view.h. */
#include "gatewayd/status/view.h"

#include <stdlib.h>
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/probe.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/util/xmalloc.h"

static void view_free(struct probe *p)
{
    free(p);
}

static void on_view(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct probe *p = CONTAINER_OF(call, struct probe, backend);

    if (outcome == OUT_OK)
        server_respond(p->req, 200, "application/json", part);
    else
        probe_respond_unavailable(p);
}

void view_serve(struct gatewayd *gw, struct http_req *req)
{
    struct probe *p = xcalloc(1, sizeof(*p));

    probe_begin(p, gw, req, view_free);
    backend_raft_view(gw->backend, probe_next_call(p, on_view));
}
