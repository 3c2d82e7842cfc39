/*
 * Keeps the JSON gateway and the console off, unless they are set explicitly, in a cluster that was
 * migrated from an etcd whose gateway was off by default. The mark is part of the cluster's state, so
 * JSON calls wait while this member has none. Where a migrated member serves neither, it also refuses
 * the calls of a proxy's console that is on only by default.
 */
#ifndef CONCLAVE_GATEWAYD_V3_JSON_GATE_H
#define CONCLAVE_GATEWAYD_V3_JSON_GATE_H

#include <stdbool.h>

struct gatewayd;
struct grpc_call;
struct server_request;

void json_gate_auth_changed(struct gatewayd *gw);
/* Returns false after it has responded. */
bool json_gate_admits_request(const struct gatewayd *gw, const struct server_request *r);
/* If it returns false, the gate ends the call or runs it later. */
bool json_gate_admits_call(struct grpc_call *call);

#endif
