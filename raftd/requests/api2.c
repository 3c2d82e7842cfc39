/* Compares the kind of a payload with the abilities that a peer's header announced. */
#include "raftd/requests/api2.h"

#include "lib/proto/entry.h"
#include "raftd/core/raft.h"
#include "raftd/peer/peers.h"

bool api2_is_entry(struct bytes payload)
{
    struct proto_payload p;

    return proto_payload_decode(payload, &p) == 0 &&
           (p.kind == PROTO_KIND_V2_BEGIN || p.kind == PROTO_KIND_V2_WRITE ||
            p.kind == PROTO_KIND_V2_AUTH || p.kind == PROTO_KIND_V2_EXPIRE);
}

static bool is_of_earlier_release(const struct peers *peers, uint64_t id)
{
    return peers_is_up(peers, id) && !peers_knows_v2(peers, id);
}

bool api2_may_forward(struct peers *peers, uint64_t leader, struct bytes payload)
{
    return !is_of_earlier_release(peers, leader) || !api2_is_entry(payload);
}

bool api2_may_send(struct peers *peers, const struct raft_msg *m)
{
    if (m->type != RAFT_MSG_APPEND || !is_of_earlier_release(peers, m->to))
        return true;
    for (uint32_t i = 0; i < m->entry_count; i++) {
        if (api2_is_entry(raft_entry_bytes(m->entries[i]))) {
            peers_need_v2(peers);
            return false;
        }
    }
    return true;
}
