/* How `conclave remove --ignore-absent` reaches the leader's check (raftd/members/reconfig.h). */
#ifndef CONCLAVE_PROTO_REMOVAL_H
#define CONCLAVE_PROTO_REMOVAL_H

/* trustd gives this as the query of MemberRemove at the admin socket. gatewayd passes it on as the
 * member's name in the configuration entry, which no release reads when it applies a removal. */
#define PROTO_REMOVAL_IGNORES_ABSENT "ignore-absent"

#endif
