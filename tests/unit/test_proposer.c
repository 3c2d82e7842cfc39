/* raftd's proposer on a real core. */
#include <criterion/criterion.h>
#include <errno.h>

#include "lib/loop/loop.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "raftd/consensus/consensus.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "tests/unit/raft_net.h"

__typeof__(consensus_raft) __wrap_consensus_raft;
__typeof__(consensus_arm) __wrap_consensus_arm;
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

Test(proposer, a_new_kind_of_entry_waits_for_the_cluster_version)
{
    enum { NEW_KIND = PROTO_KIND_MAX };
    static const struct {
        unsigned int version, kind;
        int outcome;
    } rows[] = {
        {0, PROTO_KIND_PUT, 0},
        {0, NEW_KIND, OUT_NOT_CAPABLE},
        {CLUSTER_VERSION_MIN, PROTO_KIND_LEASE_GRANT_RESERVED, 0},
        {CLUSTER_VERSION_MIN, NEW_KIND, OUT_NOT_CAPABLE},
        {CLUSTER_VERSION_MIN, PROTO_KIND_CLUSTER_VERSION, 0},
        {CLUSTER_VERSION_MIN, PROTO_KIND_RECOVERY, 0},
        {CLUSTER_VERSION_MAX, NEW_KIND, 0},
    };
    struct raftd_self self = {.loop = loop_new(), .member_id = 1};
    struct proposer *p = proposer_new(&(struct proposer_args){.self = &self});

    net = net_new_conf(3, 3, &(struct raft_config){0});
    net_elect(net, 1);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        self.cluster_version = rows[i].version;
        cr_expect_eq(proposer_propose_own(p, (enum proto_kind)rows[i].kind, BYTES_EMPTY),
                     rows[i].outcome, "row %zu", i);
    }
    proposer_free(p);
    net_free(net);
    loop_free(self.loop);
}
