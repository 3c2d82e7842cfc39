/*
 * Bodies of the messages between gatewayd and raftd. The body of a PROPOSE is an entry (entry.h).
 * messages.h has the types and the rules of encode and decode.
 */
#ifndef CONCLAVE_PROTO_GATEWAYD_RAFTD_H
#define CONCLAVE_PROTO_GATEWAYD_RAFTD_H

#include "lib/proto/messages.h"

enum proto_raft_op {
    PROTO_RAFT_MOVE_LEADER = 1, /* to `member`: OUT_OK when it leads, OUT_NOT_LEADER,
                                   OUT_BAD_LEADER_TRANSFEREE, OUT_LEADER_TRANSFER_TIMEOUT */
};
struct proto_raft_call {
    enum proto_raft_op op;
    uint64_t member;
};
void proto_raft_call_encode(struct buf *b, const struct proto_raft_call *m);
int proto_raft_call_decode(struct bytes body, struct proto_raft_call *ret);

#endif
