/*
 * grpc.health.v1.Health. The service "" is serving, except, where the
 * settings say so (etcd: StopGRPCServiceOnDefrag), while a client of this gatewayd has the member
 * defragment. Losing the leader changes nothing, as in etcd: /health and /readyz tell that.
 * Check also knows SERVER_MEMBER_SERVICE, which says whether proxies should use this member.
 */
#ifndef CONCLAVE_GATEWAYD_V3_HEALTH_H
#define CONCLAVE_GATEWAYD_V3_HEALTH_H

#include <stdbool.h>

struct gatewayd;

/* Who watches is told when the first one begins and when the last one has ended. */
void grpc_health_defragment_begins(struct gatewayd *gw);
void grpc_health_defragment_ends(struct gatewayd *gw);
void grpc_health_on_change(struct gatewayd *gw); /* of the member's state */

#endif
