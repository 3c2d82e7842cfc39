/* The time limit of Maintenance.Status, which also covers the identification of its caller. */
#ifndef CONCLAVE_GATEWAYD_V3_STATUS_H
#define CONCLAVE_GATEWAYD_V3_STATUS_H

struct grpc_call;

/* In place of grpc_auth_run. */
void grpc_status_begin(struct grpc_call *call);

#endif
