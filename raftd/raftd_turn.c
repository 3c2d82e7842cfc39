/*
 * The turn and the tick.
 *
 * All input of a loop turn goes into the core first. The turn then takes the core's readies and
 * carries them out in the order that core/raft.h demands.
 *
 * Ticks never come several in a row. After a pause of the process, the input that has waited is
 * therefore seen before a second tick can add to an election timeout.
 */
#include "raftd/raftd_turn.h"

#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/contacts.h"
#include "raftd/members/healer.h"
#include "raftd/members/notices.h"
#include "raftd/members/registrar.h"
#include "raftd/members/membership.h"
#include "raftd/raftd.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/divergence.h"
#include "raftd/repair/refetch.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/messenger.h"
#include "raftd/replication/readies.h"
#include "raftd/replication/retention.h"
#include "raftd/requests/forwarded.h"
#include "raftd/requests/moves.h"
#include "raftd/requests/proposals.h"
#include "raftd/requests/proposer.h"
#include "raftd/requests/reads.h"
#include "raftd/requests/role.h"
#include "raftd/requests/timeline.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/upkeep/comparison.h"
#include "raftd/upkeep/corruption.h"
#include "raftd/upkeep/leadership.h"
#include "raftd/upkeep/publisher.h"
#include "raftd/upkeep/reach.h"
#include "raftd/upkeep/stall.h"
#include "raftd/upkeep/succession.h"

void raftd_flush_proposals(struct raftd *r)
{
    forwarded_flush(r->forwarded);
    proposals_flush(r->proposals);
}

/* Carries out the parts of a ready that need not wait for its write. */
static void act_on(struct raftd *r, const struct raft_ready *rd)
{
    const struct feed_observer observer = {.on_entry = proposals_on_entry, .user = r->proposals};

    revocations_note_ready(&r->revocations, consensus_raft(r->consensus), rd);
    for (size_t i = 0; i < rd->message_now_count; i++)
        messenger_send(r->messenger, &rd->messages_now[i]);
    for (size_t i = 0; i < rd->snapshot_peer_count; i++)
        snap_sender_add(r->snap_sender, rd->snapshot_peers[i]);
    for (size_t i = 0; i < rd->committed_count; i++)
        revocations_note_entry(&r->revocations, rd->committed[i]);
    feed_deliver(r->feed, rd->committed, rd->committed_count, &observer);
    forks_on_committed(r->forks, rd->committed, rd->committed_count);
    succession_on_committed(r->succession, rd->committed, rd->committed_count);
    divergence_on_committed(r->divergence, rd->committed, rd->committed_count);
    for (size_t i = 0; i < rd->aborted_count; i++)
        proposals_on_aborted(r->proposals, rd->aborted[i]);
    for (size_t i = 0; i < rd->read_state_count; i++)
        reads_on_state(r->reads, &rd->read_states[i]);
}

/* Returns whether leader, term or role have changed. */
static bool carry_out_readies(struct raftd *r)
{
    const struct raft_ready *rd;
    bool soft_changed = false, sends_snapshot = false;

    while ((rd = readies_take(r->readies)) != NULL) {
        soft_changed = soft_changed || rd->soft_changed;
        sends_snapshot = sends_snapshot || rd->snapshot_peer_count != 0;
        forks_refresh(r->forks);
        if (ancestry_note_ready(&r->ancestry, consensus_raft(r->consensus), r->peers, rd))
            readies_call_first(r->readies, ancestry_write, &r->ancestry);
        act_on(r, rd);
        readies_submit(r->readies);
        readies_finish(r->readies); /* A ready without a write is done when those before it are. */
    }
    if (sends_snapshot) /* By the next tick, the followers may have dropped the entries after it. */
        retention_run(r->retention);
    return soft_changed;
}

/* The only voter has no reason to wait for an election timeout. */
static void campaign_if_alone(struct raftd *r, struct raft *raft)
{
    if (!stored_link_is_up(r->stored) || raft_get_state(raft) != RAFT_FOLLOWER)
        return;
    consensus_refresh(r->consensus);
    if (consensus_status(r->consensus)->sole_voter)
        raft_campaign(raft);
}

/* The members of a migrated cluster start together while clients wait, and none of them leads. So
 * they ask for pre-votes at each tick, and hold back only while a real election may be under way.
 * If that finds no leader in a few election timeouts, the usual rules remain. */
static void hurry_first_election(struct raftd *r, struct raft *raft)
{
    struct first_election *e = &r->first_election;

    if (raft_leader(raft) != 0 || !r->self.conf->pre_vote)
        e->ticks_left = 0;
    if (e->ticks_left == 0)
        return;
    e->ticks_left--;
    if (e->term != 0 && e->term != raft_get_term(raft))
        e->wait_ticks = 2 + (r->self.process >> e->ticks_left % 32) % 3;
    e->term = raft_get_term(raft);
    if (e->wait_ticks > 0)
        e->wait_ticks--;
    else
        raft_campaign(raft);
}

static void tell_role(struct raftd *r)
{
    /* A waiting membership change would never get its turn if the grant were given again. */
    bool grant = role_may_grant(r->role) && !forwarded_change_waits(r->forwarded) &&
                 !proposals_change_waits(r->proposals) && !publisher_change_waits(r->publisher) &&
                 !registrar_change_waits(r->registrar);

    peer_logs_make_marks(r->logs);
    if (!role_push(r->role, grant))
        return;
    moves_settle(r->moves);
}

/* Clients wait for this, so it is not left to the next tick. */
static void hurry_comparison(struct raftd *r)
{
    if (!comparison_is_awaited(r->comparison))
        return;
    comparison_run(r->comparison, publisher_start_index(r->publisher));
    if (!comparison_is_awaited(r->comparison))
        publisher_run(r->publisher);
}

void raftd_turn(void *user)
{
    struct raftd *r = user;
    struct raft *raft = consensus_raft(r->consensus);
    bool soft_changed, leader_known;

    if (raft == NULL || r->self.stopping || revocations_review(&r->revocations, raft) < 0)
        return;
    raftd_state_before_delivery(r);
    succession_answer_probe(r->succession);
    reads_flush(r->reads);
    readies_finish(r->readies);
    timeline_note(r->timeline, raft, loop_now_ns(r->self.loop));
    if (proposer_begin_retry(r->proposer))
        raftd_flush_proposals(r);
    campaign_if_alone(r, raft);
    soft_changed = carry_out_readies(r);
    timeline_note(r->timeline, raft, loop_clock_ns());
    if (!raft_has_ready(raft))
        snap_receiver_settle(r->snap_receiver);
    leader_known = soft_changed && raft_leader(raft) != 0;
    if (soft_changed) {
        snap_sender_on_role_changed(r->snap_sender);
        consensus_note_leader(r->consensus);
    }
    consensus_refresh(r->consensus);
    publisher_check_ready(r->publisher);
    hurry_comparison(r);
    raftd_state_update(r);
    tell_role(r);
    if (leader_known || proposals_flush_is_due(r->proposals))
        raftd_flush_proposals(r);
    if (leader_known) {
        reads_retry(r->reads, true);
        publisher_run(r->publisher);
    }
}

static void judge_removal_notice(struct raftd *r)
{
    if (!notices_judge(r->notices))
        return;
    forks_check_accusers(r->forks, r->notices);
    notices_end_member(r->notices);
}

void raftd_tick(void *user)
{
    struct raftd *r = user;
    struct raft *raft = consensus_raft(r->consensus);

    raftd_flush_proposals(r);
    proposals_expire(r->proposals);
    leadership_time_tick(r->leadership);
    contacts_tick(r->contacts);
    if (r->self.stopping)
        return;
    if (disk_loss(r->disk, NULL) != NULL) {
        contacts_knock(r->contacts, &r->wanted.list, false);
        rejoin_tick(r->rejoin);
        judge_removal_notice(r);
        return;
    }
    peer_logs_tick(r->logs);
    if (raft == NULL)
        return;
    contacts_knock(r->contacts, &r->wanted.list, raft_leader(raft) != 0);
    forks_tick(r->forks);
    if (peer_logs_may_campaign(r->logs)) {
        raft_tick(raft);
        hurry_first_election(r, raft);
    }
    consensus_fetch_again(r->consensus);
    reads_retry(r->reads, false);
    snap_sender_tick(r->snap_sender);
    snap_receiver_tick(r->snap_receiver);
    if (condition_of(r->condition, r->self.member_id) != CONDITION_REPAIRING) {
        reach_tick(r->reach);
        publisher_run(r->publisher);
    }
    readies_note_voters(r->readies);
    retention_run(r->retention);
    stall_tick(r->stall);
    raftd_state_tick(r);
    raftd_state_update(r);
    states_tick(r->states);
    succession_tick(r->succession);
    leadership_tick(r->leadership);
    moves_settle(r->moves);
    hashes_tick(r->hashes);
    corruption_tick(r->corruption);
    comparison_run(r->comparison, publisher_start_index(r->publisher));
    divergence_tick(r->divergence);
    refetch_tick(r->refetch);
    condition_tick(r->condition);
    healer_tick(r->healer, raft, self_now_ms(&r->self));
    registrar_tick(r->registrar, raft);
    judge_removal_notice(r);
    membership_tick(r->membership);
    consensus_arm(r->consensus);
}
