/* Holds the response of a request until the audit log has its lines. */
#ifndef CONCLAVE_SERVER_AUDIT_HOLD_H
#define CONCLAVE_SERVER_AUDIT_HOLD_H

struct server_request;

/* For the completion hook, after it has queued the lines. */
void audit_hold_begin(struct server_request *r);
void audit_hold_cancel(struct server_request *r); /* the exchange is closing */

#endif
