/* What programs tell each other about a removal, and what the leader reads from its entry. */
#ifndef CONCLAVE_PROTO_REMOVAL_H
#define CONCLAVE_PROTO_REMOVAL_H

#include "lib/proto/entry.h"

/* How `conclave remove --ignore-absent` reaches the leader's check (raftd/members/reconfig.h).
 * trustd gives this in the query of MemberRemove at the admin socket. gatewayd passes it on as the
 * member's name in the configuration entry, which no release reads when it applies a removal. */
#define PROTO_REMOVAL_IGNORES_ABSENT "ignore-absent"

/* The MemberRemove of trustd and `conclave` at the admin socket. */
static inline const char *proto_removal_path(bool ignores_absent)
{
    return ignores_absent ? "/v3/cluster/member/remove?" PROTO_REMOVAL_IGNORES_ABSENT
                          : "/v3/cluster/member/remove";
}

/* The error of conclave-restore for the data of a removed etcd. The supervisor's advice depends on it. */
#define PROTO_REMOVAL_TAKEOVER_ERROR "the member was removed from its cluster"

/* Returns the member that the payload of a configuration entry removes, or 0. */
static inline uint64_t proto_removal_target(struct bytes payload)
{
    struct proto_payload decoded;
    struct proto_conf_change change;

    if (proto_payload_decode(payload, &decoded) != 0 ||
        proto_conf_change_decode(decoded.body, &change) != 0)
        return 0;
    return change.op == PROTO_CONF_REMOVE ? change.member.id : 0;
}

#endif
