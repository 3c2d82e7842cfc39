/* Encodes and decodes the messages between gatewayd and raftd. */
#include "lib/proto/gatewayd_raftd.h"

#include "lib/proto/proto_internal.h"

void proto_raft_call_encode(struct buf *b, const struct proto_raft_call *m)
{
    wire_put_u8(b, (uint8_t)m->op);
    wire_put_u64(b, m->member);
}

int proto_raft_call_decode(struct bytes body, struct proto_raft_call *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->op = (enum proto_raft_op)get_enum(&r, PROTO_RAFT_MOVE_LEADER, PROTO_RAFT_MOVE_LEADER);
    ret->member = wire_get_u64(&r);
    return wire_reader_done(&r);
}
