/* POST /conclave/ticket: issues a ticket for a valid token (lib/proto/ticket.h). */
#ifndef CONCLAVE_GATEWAYD_STATUS_TICKET_H
#define CONCLAVE_GATEWAYD_STATUS_TICKET_H

struct gatewayd;
struct http_req;

void ticket_serve(struct gatewayd *gw, struct http_req *req);

#endif
