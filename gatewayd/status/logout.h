/* POST /conclave/logout: revokes the simple token that the request shows, in the whole cluster. */
#ifndef CONCLAVE_GATEWAYD_STATUS_LOGOUT_H
#define CONCLAVE_GATEWAYD_STATUS_LOGOUT_H

struct gatewayd;
struct http_req;

void logout_serve(struct gatewayd *gw, struct http_req *req);

#endif
