/*
 * The one table that turns an outcome into a gRPC code and etcd's exact text (etcd api/v3rpc/rpctypes). etcd's Go clients recognise an error by its text, so a text here is protocol.
 */
#ifndef CONCLAVE_GATEWAYD_GRPC_STATUS_H
#define CONCLAVE_GATEWAYD_GRPC_STATUS_H

#include "lib/grpc/grpc_code.h"

struct grpc_status {
    enum grpc_code code;
    const char *text; /* UTF-8, static */
};

/* Any value: one that is not in the table is UNKNOWN. */
struct grpc_status grpc_status_of_outcome(int outcome);

#endif
