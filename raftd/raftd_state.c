/* See raftd_state.h. */
#include "raftd/raftd_state.h"

#include <inttypes.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/util/fs/disk_space.h"
#include "lib/util/macros.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/notices.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/raftd.h"
#include "raftd/raftd_conf.h"
#include "raftd/repair/condition.h"
#include "raftd/replication/catch_up.h"
#include "raftd/replication/readies.h"
#include "raftd/requests/changes.h"
#include "raftd/state/states.h"
#include "raftd/upkeep/comparison.h"
#include "raftd/upkeep/publisher.h"
#include "raftd/upkeep/stall.h"
#include "raftd/wal/wal.h"
#include "raftd/wal/wal_thread.h"

enum {
    NS_PER_MS = 1000000,
    SYNC_MEMORY_TIMEOUTS = 5, /* An idle disk shows no recovery, so a slow write is forgotten. */
    /* After so long without a leader, a member that should lead last campaigns nevertheless. It may
     * be the only one whose log is complete. */
    HOLD_BACK_TIMEOUTS = 2,
};

/* ---- what has been served ---- */

void raftd_state_open(struct raftd *r)
{
    int e = served_open(&r->state.served, disk_member_dir(r->disk),
                        wal_info(disk_wal(r->disk))->last_index, !r->self.conf->unsafe_no_fsync);

    if (e != 0)
        daemon_fatal(r->self.daemon, "cannot remove %s: %s", r->state.served.path, strerror(-e));
    r->state.facts.served_index = r->state.served.index;
}

void raftd_state_on_hello(struct raftd *r, const struct proto_hello *hello)
{
    r->state.facts.keyspace_has_served = hello->has_served;
    r->state.facts.replay_index = consensus_status(r->consensus)->commit_index;
}

/* The commit index moves only by a leader's word, and nothing above it is delivered. */
static void note_served(struct raftd *r)
{
    consensus_refresh(r->consensus);
    served_note(&r->state.served, consensus_status(r->consensus)->commit_index);
}

void raftd_state_before_delivery(struct raftd *r)
{
    struct served *served = &r->state.served;
    int e;

    if (!served->is_written)
        return;
    consensus_refresh(r->consensus);
    if (raft_leader(consensus_raft(r->consensus)) == 0 &&
        consensus_status(r->consensus)->commit_index <= served->index)
        return;
    e = served_withdraw(served);
    if (e != 0)
        daemon_fatal(r->self.daemon, "cannot remove %s: %s", served->path, strerror(-e));
}

/* The core may know of a commit that no ready has carried to the WAL. The next process would need a
 * quorum to apply as much as this one may have served. */
static void store_commit(struct raftd *r)
{
    const struct raft_status *status = consensus_status(r->consensus);
    struct wal *wal = disk_wal(r->disk);
    const struct wal_hard_state hs = {.term = status->term,
                                      .vote = status->vote,
                                      .commit =
                                          MIN(status->commit_index, wal_info(wal)->last_index)};
    uint64_t in_wal, in_core;
    int e;

    /* The WAL may still have entries that the core has replaced. */
    if (hs.commit <= wal_info(wal)->hard_state.commit ||
        wal_entry_term(wal, hs.commit, &in_wal) != 0 ||
        raft_log_term(consensus_raft(r->consensus), hs.commit, &in_core) != 0 || in_wal != in_core)
        return;
    e = wal_append(wal, &(struct wal_batch){.hard_state = &hs}, true);
    if (e != 0)
        log_warn(
            "cannot write the commit index: %s; after a restart this member may need a quorum to serve",
            strerror(-e));
}

void raftd_state_close(struct raftd *r)
{
    if (r->consensus != NULL && consensus_raft(r->consensus) != NULL) {
        note_served(r);
        store_commit(r);
        served_write(&r->state.served, wal_info(disk_wal(r->disk))->last_index, true);
    }
    served_fini(&r->state.served);
}

/* ---- the facts ---- */

static void measure_disk(struct raftd *r)
{
    struct raftd_state *s = &r->state;
    uint64_t now_ms = self_now_ms(&r->self);
    struct wal_thread_stats wal;

    readies_get_stats(r->readies, &wal);
    if (wal.syncs.count != s->sync_count) {
        s->sync_ms =
            (wal.syncs.ns_sum - s->sync_ns_sum) / (wal.syncs.count - s->sync_count) / NS_PER_MS;
        s->synced_ms = now_ms;
    } else if (now_ms - s->synced_ms >= SYNC_MEMORY_TIMEOUTS * r->self.conf->election_ms) {
        s->sync_ms = 0;
    }
    s->sync_count = wal.syncs.count;
    s->sync_ns_sum = wal.syncs.ns_sum;
    s->facts.disk_busy_ms =
        wal.busy_since_ns != 0 ? (loop_clock_ns() - wal.busy_since_ns) / NS_PER_MS : 0;
    s->facts.disk_ms = MAX(s->facts.disk_busy_ms, s->sync_ms);
    s->facts.quorum_disk_ms = states_quorum_disk_ms(r->states);
    s->facts.disk_is_full = disk_space_is_below(r->self.conf->data_dir, DISK_SPACE_FULL_BYTES) ||
                            disk_space_is_below(r->self.conf->wal_dir, DISK_SPACE_FULL_BYTES);
}

static void ask_about_leader(struct raftd *r, uint64_t leader)
{
    struct standing_facts *f = &r->state.facts;
    struct member_report report;

    f->leader_applied_index = 0;
    if (leader == 0) {
        f->has_quorum = false;
    } else if (leader == r->self.member_id) {
        f->has_quorum = r->state.hears_quorum || states_hears_quorum(r->states);
        f->leader_applied_index = f->applied_index;
    } else {
        report = states_of(r->states, leader);
        f->has_quorum = report.hears_you && states_hears(r->states, leader);
        f->leader_applied_index = report.applied_index;
    }
}

static void gather(struct raftd *r)
{
    const struct raft *raft = consensus_raft(r->consensus);
    const struct raft_status *status = consensus_status(r->consensus);
    struct standing_facts *f = &r->state.facts;

    f->now_ms = self_now_ms(&r->self);
    f->heartbeat_ms = r->self.conf->heartbeat_ms;
    f->election_ms = r->self.conf->election_ms;
    f->request_timeout_ms = r->self.request_timeout_ms;
    f->has_lost_log = disk_loss(r->disk, NULL) != NULL;
    f->has_lost_keyspace = *condition_repair_text(r->condition) != '\0';
    if (raft == NULL)
        return;
    f->has_keyspace = stored_link_is_up(r->stored);
    f->keyspace_is_stalled = f->has_keyspace && stall_is_fault(r->stall);
    f->receives_snapshot = snap_receiver_source(r->snap_receiver) != 0;
    f->awaits_comparison = comparison_is_awaited(r->comparison);
    f->keyspace_differs = hashes_forbid_reads(r->hashes);
    f->is_named = membership_is_named(r->membership);
    f->is_learner = status->is_learner;
    f->is_removed = membership_is_removed(r->membership);
    f->is_said_removed = notices_are_pending(r->notices);
    f->is_leaving = r->state.is_stopping || changes_has_handed_over(r->changes);
    f->applied_index = feed_applied_index(r->feed);
    f->start_index = publisher_start_index(r->publisher);
    /* A follower learns only of commits within what it has acknowledged. */
    f->is_overtaken = status->state != RAFT_LEADER || status->commit_index > status->stored_index;
    ask_about_leader(r, raft_leader(raft));
}

/* ---- the result ---- */

static void log_change(const struct raftd *r, enum member_state from, enum member_state to)
{
    const struct standing_facts *f = &r->state.facts;

    if (to == MEMBER_SLOW)
        log_warn("member state: slow; a WAL write takes %" PRIu64 " ms here and %" PRIu64
                 " ms on a quorum of the others",
                 f->disk_ms, f->quorum_disk_ms);
    else if (to == MEMBER_IN_DOUBT && f->awaits_comparison)
        log_warn("member state: in-doubt; serving only the member list until there is a quorum "
                 "with which this member can compare its contents");
    else if (to == MEMBER_IN_DOUBT)
        log_warn("member state: in-doubt; serving only the member list until there "
                 "is a quorum: before it crashed, this member may have served entries up to "
                 "%" PRIu64 ", and it knows only %" PRIu64 " to be committed",
                 f->served_index, f->applied_index);
    else
        log_info("member state: %s (was %s)", member_rules(to)->name, member_rules(from)->name);
}

bool raftd_state_update(struct raftd *r)
{
    struct raftd_state *s = &r->state;
    enum member_state before = s->standing.state, state;
    struct raft *raft = consensus_raft(r->consensus);
    /* Such a member would only pass the leadership on, so it must not be offered it. */
    bool is_unlisted = wanted_omits_self(&r->wanted, &r->self);

    gather(r);
    state = standing_update(&s->standing, &s->facts);
    steadiness_update(&s->steadiness, &(struct steadiness_facts){
                                          .now_ms = s->facts.now_ms,
                                          .election_ms = s->facts.election_ms,
                                          .state = state,
                                          .disk_ms = s->facts.disk_ms,
                                          .reaches_quorum = s->hears_quorum,
                                          .heard_count = s->heard_count,
                                      });
    states_set_own(r->states, &(struct member_report){
                                  .state = state,
                                  .priority = r->self.conf->leader_priority,
                                  .applied_index = s->facts.applied_index,
                                  .disk_ms = s->facts.disk_ms,
                                  .disk_is_slow = s->standing.disk_is_slow,
                                  .is_steady = s->steadiness.is_steady && !is_unlisted,
                                  .held_index = catch_up_held_index(r->catch_up),
                                  .keyspace_bytes = feed_keyspace_bytes(r->feed),
                                  .is_fetching = snap_receiver_is_fetching(r->snap_receiver),
                              });
    if (raft != NULL)
        raft_hold_back(raft, s->standing.leads == MEMBER_LEADS_LAST &&
                                 !consensus_status(r->consensus)->sole_voter &&
                                 s->leaderless_ticks <
                                     HOLD_BACK_TIMEOUTS * self_election_ticks(&r->self));
    if (state != before && !s->is_stopping) /* Its stored stops first, which is no fault. */
        log_change(r, before, state);
    return state != before;
}

static void tick_without_leader(struct raftd *r)
{
    struct raftd_state *s = &r->state;
    const struct raft_status *status = consensus_status(r->consensus);

    if (++s->leaderless_ticks < self_election_ticks(&r->self) / 2)
        return;
    note_served(r);
    if (status->stored_index == status->last_index) /* Otherwise the disk may hang. */
        served_write(&s->served, status->last_index, false);
}

static uint32_t rank_in_elections(const struct raftd *r)
{
    if (r->state.standing.disk_is_slow || r->state.facts.disk_is_full)
        return 0;
    return (uint32_t)MIN(r->self.conf->leader_priority, (uint64_t)UINT32_MAX - 1) + 1;
}

void raftd_state_tick(struct raftd *r)
{
    struct raft *raft = consensus_raft(r->consensus);

    r->state.hears_quorum = states_hears_quorum(r->states);
    r->state.heard_count = states_count_heard(r->states);
    if (raft == NULL)
        return;
    measure_disk(r);
    r->state.facts.other_is_healthy = states_other_is_healthy(r->states);
    r->state.facts.misses_quorum = states_misses_quorum(r->states);
    raft_set_rank(raft, rank_in_elections(r));
    if (raft_leader(raft) == 0)
        tick_without_leader(r);
    else
        r->state.leaderless_ticks = 0;
}
