/*
 * Sends ROLE and RAFT_STATUS.
 *
 * ROLE frames are numbered per link. A grant stands from the frame that gave it until stored
 * acknowledges the frame that took it back. The grant of a broken link is void on both sides.
 */
#include "raftd/requests/role.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/ipc/ipc.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/gateways.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/self.h"
#include "raftd/state/states.h"

static_assert((int)PROTO_RAFT_FOLLOWER == (int)RAFT_FOLLOWER &&
                  (int)PROTO_RAFT_LEADER == (int)RAFT_LEADER,
              "states are told as they are");

struct role {
    struct role_args args;
    uint64_t seq, acked, revoked; /* of the last ROLE sent, acknowledged, and ending a grant */
    bool granted;
    struct proto_raft_status told; /* as last pushed */
    bool told_valid;
};

struct role *role_new(const struct role_args *args)
{
    struct role *ro = xcalloc(1, sizeof(*ro));

    ro->args = *args;
    return ro;
}

void role_free(struct role *ro)
{
    free(ro);
}

static bool has_others(const struct role *ro)
{
    return raftd_members_count_others(membership_members(ro->args.membership),
                                      ro->args.self->member_id) != 0;
}

void role_get_status(struct role *ro, struct proto_raft_status *ret)
{
    struct raft *raft = consensus_raft(ro->args.consensus);
    const struct raft_status *status = consensus_status(ro->args.consensus);

    *ret = (struct proto_raft_status){
        .cluster_id = ro->args.self->cluster_id,
        .member_id = ro->args.self->member_id,
        .incarnation = identity_incarnation(ro->args.identity),
        .has_incarnation = identity_has_incarnation(ro->args.identity),
        .member_state = states_own(ro->args.states)->state,
        .applied_index = feed_applied_index(ro->args.feed),
        .leader_changes = consensus_leader_changes(ro->args.consensus),
        .election_timeout_ms = ro->args.self->conf->election_ms,
    };
    peer_logs_get_marks(ro->args.logs, ret->marks, ARRAY_LEN(ret->marks));
    ro->args.complete_status(ro->args.user, ret);
    if (raft == NULL)
        return;
    ret->leader_id = raft_leader(raft);
    ret->term = raft_get_term(raft);
    ret->state = (enum proto_raft_state)raft_get_state(raft);
    ret->commit_index = status->commit_index;
    ret->last_index = status->last_index;
    ret->is_learner = status->is_learner;
    ret->is_removed = membership_is_removed(ro->args.membership);
    ret->has_others = has_others(ro);
    ret->local_reads = ro->granted;
    ret->enables_auth = feed_enables_auth(ro->args.feed);
}

bool role_may_grant(const struct role *ro)
{
    struct raft *raft = consensus_raft(ro->args.consensus);
    const struct raft_status *status = consensus_status(ro->args.consensus);
    raft_term term;

    return stored_link_is_up(ro->args.stored) && consensus_is_leader(ro->args.consensus) &&
           status->sole_voter && status->pending_conf_index <= status->conf_index &&
           raft_log_term(raft, status->commit_index, &term) == 0 && term == raft_get_term(raft) &&
           !hashes_forbid_reads(ro->args.hashes) && membership_is_named(ro->args.membership);
}

static void send_role(struct role *ro, struct proto_raft_status *status)
{
    struct buf *b = stored_link_begin(ro->args.stored, PROTO_ROLE, ro->seq + 1);

    if (b == NULL)
        return;
    ro->seq++;
    if (ro->granted && !status->local_reads)
        ro->revoked = ro->seq;
    ro->granted = status->local_reads;
    proto_raft_status_encode(b, status);
    stored_link_end(ro->args.stored);
}

bool role_push(struct role *ro, bool grant)
{
    struct raft *raft = consensus_raft(ro->args.consensus);
    struct proto_raft_status *told = &ro->told, now;

    peer_logs_get_marks(ro->args.logs, now.marks, ARRAY_LEN(now.marks));
    if (ro->told_valid && told->leader_id == raft_leader(raft) &&
        told->term == raft_get_term(raft) &&
        told->state == (enum proto_raft_state)raft_get_state(raft) &&
        told->member_state == states_own(ro->args.states)->state &&
        told->is_learner == consensus_status(ro->args.consensus)->is_learner &&
        told->is_removed == membership_is_removed(ro->args.membership) &&
        told->enables_auth == feed_enables_auth(ro->args.feed) &&
        told->has_incarnation == identity_has_incarnation(ro->args.identity) &&
        memcmp(told->marks, now.marks, sizeof(now.marks)) == 0 && grant == ro->granted)
        return false;
    role_get_status(ro, &now);
    now.local_reads = grant;
    if (stored_link_is_up(ro->args.stored))
        send_role(ro, &now);
    for (uint32_t i = 0; i < ro->args.self->conf->gateway_count; i++) {
        struct ipc_link *link = gateways_link(ro->args.gateways, i);
        struct buf *b = ipc_link_begin(link, PROTO_RAFT_STATUS, 0);

        if (b == NULL)
            continue;
        proto_raft_status_encode(b, &now);
        ipc_link_end(link);
    }
    ro->told = now;
    ro->told_valid = true;
    return true;
}

void role_reset(struct role *ro)
{
    ro->seq = ro->acked = ro->revoked = 0;
    ro->granted = false;
    ro->told_valid = false;
}

int role_on_ack(struct role *ro, uint64_t seq)
{
    if (seq > ro->seq || seq < ro->acked)
        return -EBADMSG;
    ro->acked = seq;
    return 0;
}

void role_ping(struct role *ro)
{
    struct proto_raft_status now;

    role_get_status(ro, &now);
    send_role(ro, &now);
}

bool role_awaits_ack(const struct role *ro)
{
    return ro->acked != ro->seq;
}

bool role_withdraw_grant(struct role *ro)
{
    if (!stored_link_is_up(ro->args.stored))
        return false;
    if (ro->granted) {
        struct proto_raft_status now;

        role_get_status(ro, &now);
        now.local_reads = false;
        send_role(ro, &now);
        return false;
    }
    return ro->acked >= ro->revoked;
}
