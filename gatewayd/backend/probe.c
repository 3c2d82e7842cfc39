#include "gatewayd/backend/probe.h"

#include "gatewayd/gatewayd.h"
#include "lib/server/client.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"

void probe_begin(struct probe *p, struct gatewayd *gw, struct http_req *req,
                 void (*free_probe)(struct probe *p))
{
    p->gw = gw;
    p->req = req;
    p->backend.key_tag = server_key_tag(req);
    p->free_probe = free_probe;
    server_request_of(req)->state = p;
}

struct backend_call *probe_next_call(struct probe *p, backend_done done)
{
    p->backend.done = done;
    p->backend.deadline_ns = loop_now_ns(p->gw->loop) + PROBE_WAIT_MS * UINT64_C(1000000);
    return &p->backend;
}

void probe_set_caller(struct probe *p, struct auth_stamp *stamp)
{
    p->stamp = stamp;
    p->backend.identity = bytes_of(stamp->data, stamp->len);
    server_request_set_user(server_request_of(p->req), proto_stamp_user(p->backend.identity));
}

void probe_end(struct probe *p)
{
    backend_cancel(p->gw->backend, &p->backend);
    auth_cache_cancel(&p->waiter);
    auth_stamp_unref(p->stamp);
    p->free_probe(p);
}

void probe_respond_unavailable(struct probe *p)
{
    server_respond_text(p->req, 503, BYTES_LIT("A daemon of this member does not respond.\n"));
}

void probe_on_closed(void *backend, struct server_request *r)
{
    probe_end(r->state);
}
