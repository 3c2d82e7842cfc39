/* raftd's proposer on a real core whose log has no room. */
#include <criterion/criterion.h>
#include <errno.h>

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "raftd/consensus/consensus.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "tests/unit/raft_net.h"

__typeof__(consensus_raft) __wrap_consensus_raft;
__typeof__(consensus_arm) __wrap_consensus_arm;
__typeof__(peers_all_have) __wrap_peers_all_have;
__typeof__(peers_key_is_revoked) __wrap_peers_key_is_revoked;

static struct net *net;
static unsigned int requested_turns;

struct raft *__wrap_consensus_raft(const struct consensus *c)
{
    return net_raft(net, 1);
}

void __wrap_consensus_arm(struct consensus *c)
{
    requested_turns++;
}

bool __wrap_peers_all_have(const struct peers *peers, uint32_t ability)
{
    return true;
}

bool __wrap_peers_key_is_revoked(struct peers *peers, uint64_t tag)
{
    return false;
}

/* Each turn offers the write again, so a requested turn would make raftd spin. */
Test(proposer, the_first_v2_write_waits_for_room_without_requesting_turns)
{
    struct proposer *p =
        proposer_new(&(struct proposer_args){.self = &(struct raftd_self){.member_id = 1}});
    CLEANUP(buf_fini) struct buf write = BUF_INIT;
    struct raft_proposed place;

    net = net_new_conf(3, 3, &(struct raft_config){.uncommitted_bytes_max = 200});
    net_elect(net, 1);
    while (raft_propose(net_raft(net, 1), 0, BYTES_LIT("x"), &place) == 0) {
    }
    proto_payload_encode(&write, &(struct proto_payload){.kind = PROTO_KIND_V2_WRITE});
    cr_assert_eq(proposer_hand_over(p, 0, buf_bytes(&write), false), -EAGAIN);
    cr_assert_eq(requested_turns, 0);

    net_run(net);
    cr_assert(proposer_begin_retry(p));
    cr_assert_eq(proposer_hand_over(p, 0, buf_bytes(&write), false), 0);
    cr_assert_eq(requested_turns, 1);
    proposer_free(p);
    net_free(net);
}
