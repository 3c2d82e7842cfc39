/*
 * What health checks and metrics share: an object that belongs to one HTTP request, is its
 * state, asks the backend, and dies with the request.
 */
#ifndef CONCLAVE_GATEWAYD_PROBE_H
#define CONCLAVE_GATEWAYD_PROBE_H

#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/backend.h"

struct gatewayd;
struct http_req;
struct server_request;

/* For a daemon, so that the response leaves within a second in every state. */
enum { PROBE_WAIT_MS = 800 };

struct probe {
    struct backend_call backend;
    struct auth_waiter waiter; /* for a probe that looks up its caller */
    struct auth_stamp *stamp;
    struct gatewayd *gw;
    struct http_req *req;
    void (*free_probe)(struct probe *p);
};

/* Takes over `p`, which its maker embedded and zeroed. */
void probe_begin(struct probe *p, struct gatewayd *gw, struct http_req *req,
                 void (*free_probe)(struct probe *p));
/* Prepares the probe's call for a daemon that has PROBE_WAIT_MS to respond. */
struct backend_call *probe_next_call(struct probe *p, backend_done done);
/* Takes over the caller's stamp, and makes it the identity of the probe's calls. */
void probe_set_caller(struct probe *p, struct auth_stamp *stamp);
void probe_end(struct probe *p);                 /* cancels what it waits for, and frees it */
void probe_respond_unavailable(struct probe *p); /* 503: that daemon did not */
/* on_closed of a front whose requests may have one. */
void probe_on_closed(void *backend, struct server_request *r);

#endif
