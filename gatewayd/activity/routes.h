/* GET /conclave/activity and /conclave/space (docs/reference/status-api.md). The caller's role has been checked. */
#ifndef CONCLAVE_GATEWAYD_ACTIVITY_ROUTES_H
#define CONCLAVE_GATEWAYD_ACTIVITY_ROUTES_H

struct gatewayd;
struct http_req;

void activity_serve(struct gatewayd *gw, struct http_req *req);
void activity_serve_space(struct gatewayd *gw, struct http_req *req);

#endif
