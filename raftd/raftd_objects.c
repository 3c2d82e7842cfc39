/*
 * Creates and connects raftd's objects, each after the objects that it uses, and frees them.
 * raftd.c calls these functions when the process starts and exits.
 */
#include "raftd/raftd_internal.h"

#include <stdio.h>
#include <sys/random.h>
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "raftd/birth/birth.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/links/gateways.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/contacts.h"
#include "raftd/members/healer.h"
#include "raftd/members/known_tables.h"
#include "raftd/members/notices.h"
#include "raftd/members/registrar.h"
#include "raftd/members/membership.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd_ipc.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/divergence.h"
#include "raftd/repair/refetch.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/catch_up.h"
#include "raftd/replication/leader_guard.h"
#include "raftd/replication/messenger.h"
#include "raftd/replication/readies.h"
#include "raftd/replication/retention.h"
#include "raftd/requests/changes.h"
#include "raftd/requests/forwarded.h"
#include "raftd/requests/moves.h"
#include "raftd/requests/proposals.h"
#include "raftd/requests/proposer.h"
#include "raftd/requests/questions.h"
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
#include "raftd/upkeep/scrub.h"
#include "raftd/upkeep/stall.h"
#include "raftd/upkeep/succession.h"

void raftd_on_born(void *user)
{
    struct raftd *r = user;

    if (disk_wal(r->disk) != NULL)
        peer_logs_start(r->logs);
    if (disk_wal(r->disk) != NULL && identity_is_migrated(disk_identity(r->disk)) &&
        peer_logs_knows_none(r->logs))
        r->first_election.ticks_left = 3 * self_election_ticks(&r->self);
    peers_set_identity(r->peers, r->self.cluster_id, r->self.member_id);
    contacts_sync(r->contacts);
    stored_link_start(r->stored);
    gateways_start(r->gateways);
    loop_timer_start(r->tick, r->self.conf->heartbeat_ms, r->self.conf->heartbeat_ms);
}

static void complete_status(void *user, struct proto_raft_status *status)
{
    const struct raftd *r = user;
    const struct raft *raft = consensus_raft(r->consensus);

    if (raft != NULL && r->peers != NULL)
        status->leader_process = peers_process(r->peers, raft_leader(raft));
    if (status->leader_process == 0)
        status->leader_process = r->ancestry.predecessors.leader;
    status->proposals_pending = proposals_pending_count(r->proposals);
    status->proposals_failed = proposals_failed_count(r->proposals);
    status->read_indexes_failed = reads_failed_count(r->reads);
    snprintf(status->repair, sizeof(status->repair), "%s", condition_repair_text(r->condition));
}

static void make_links(struct raftd *r)
{
    r->stored = stored_link_new(&(struct stored_link_args){
        .self = &r->self,
        .ops = &raftd_stored_ops,
        .user = r,
    });
    r->gateways = gateways_new(&(struct gateways_args){
        .self = &r->self,
        .ops = &raftd_gateway_ops,
        .user = r,
    });
}

static void make_members(struct raftd *r)
{
    r->tables = known_tables_new(r->self.loop, disk_member_dir(r->disk));
    r->membership = membership_new(&(struct membership_args){
        .self = &r->self,
        .consensus = r->consensus,
        .tables = r->tables,
    });
    r->notices = notices_new(&(struct notices_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .membership = r->membership,
        .wanted = &r->wanted,
    });
    r->contacts = contacts_new(&(struct contacts_args){
        .self = &r->self,
        .identity = disk_identity(r->disk),
        .peers = r->peers,
        .members = membership_members(r->membership),
        .first = &r->first,
    });
    r->revocations = (struct revocations){
        .self = &r->self,
        .members = membership_members(r->membership),
        .peers = r->peers,
    };
    r->forks = forks_new(&(struct forks_args){
        .self = &r->self,
        .consensus = r->consensus,
        .disk = r->disk,
        .peers = r->peers,
        .membership = r->membership,
    });
    r->logs = peer_logs_new(&(struct peer_logs_args){
        .forks = r->forks,
        .self = &r->self,
        .consensus = r->consensus,
        .disk = r->disk,
        .peers = r->peers,
        .members = membership_members(r->membership),
    });
    r->birth = birth_new(&(struct birth_args){
        .self = &r->self,
        .disk = r->disk,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .first = &r->first,
        .wanted = &r->wanted,
        .membership = r->membership,
        .notices = r->notices,
        .logs = r->logs,
        .done = raftd_on_born,
        .user = r,
    });
}

static bool refuses_log(void *user, uint64_t id)
{
    const struct raftd *r = user;

    return peer_logs_refuses(r->logs, id);
}

static void make_states(struct raftd *r)
{
    r->states = states_new(&(struct states_args){
        .self = &r->self,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .tables = r->tables,
        .refuses_log = refuses_log,
        .user = r,
    });
}

static enum peer_comparison get_comparison(void *user)
{
    const struct raftd *r = user;

    return comparison_progress(r->comparison);
}

static int on_snapshot_staged(void *user, enum peer_comparison senders, uint64_t index)
{
    struct raftd *r = user;

    return comparison_on_copy(r->comparison, senders, index);
}

static bool began_with_original(void *user)
{
    const struct raftd *r = user;

    return comparison_began_with_original(r->comparison);
}

static void make_keyspace(struct raftd *r)
{
    r->differences = differences_new(disk_member_dir(r->disk), !r->self.conf->unsafe_no_fsync);
    r->hashes = hashes_new(&(struct hashes_args){
        .differences = r->differences,
        .self = &r->self,
        .peers = r->peers,
        .members = membership_members(r->membership),
    });
    r->feed = feed_new(&(struct feed_args){
        .self = &r->self,
        .consensus = r->consensus,
        .stored = r->stored,
        .membership = r->membership,
        .contacts = r->contacts,
        .hashes = r->hashes,
    });
    r->snap_sender = snap_sender_new(&(struct snap_sender_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .stored = r->stored,
        .feed = r->feed,
        .transfers = &r->transfers,
        .differences = r->differences,
        .get_comparison = get_comparison,
        .user = r,
    });
    r->snap_receiver = snap_receiver_new(&(struct snap_receiver_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .stored = r->stored,
        .feed = r->feed,
        .transfers = &r->transfers,
        .revocations = &r->revocations,
        .members = membership_members(r->membership),
        .differences = r->differences,
        .hashes = r->hashes,
        .forks = r->forks,
        .disk = r->disk,
        .on_staged = on_snapshot_staged,
        .began_with_original = began_with_original,
        .user = r,
    });
}

static void make_proposer(struct raftd *r)
{
    r->role = role_new(&(struct role_args){
        .self = &r->self,
        .logs = r->logs,
        .identity = disk_identity(r->disk),
        .consensus = r->consensus,
        .stored = r->stored,
        .gateways = r->gateways,
        .states = r->states,
        .membership = r->membership,
        .hashes = r->hashes,
        .feed = r->feed,
        .complete_status = complete_status,
        .user = r,
    });
    r->changes = changes_new(&(struct changes_args){
        .hashes = r->hashes,
        .self = &r->self,
        .tables = r->tables,
        .consensus = r->consensus,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .logs = r->logs,
        .states = r->states,
        .role = r->role,
    });
    r->proposer = proposer_new(&(struct proposer_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .feed = r->feed,
        .changes = r->changes,
    });
}

static void make_requests(struct raftd *r)
{
    r->forwarded = forwarded_new(&(struct forwarded_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .changes = r->changes,
        .proposer = r->proposer,
    });
    r->timeline = timeline_new();
    r->proposals = proposals_new(&(struct proposals_args){
        .timeline = r->timeline,
        .self = &r->self,
        .consensus = r->consensus,
        .gateways = r->gateways,
        .membership = r->membership,
        .hashes = r->hashes,
        .proposer = r->proposer,
    });
    r->reads = reads_new(&(struct reads_args){
        .self = &r->self,
        .consensus = r->consensus,
        .stored = r->stored,
        .membership = r->membership,
        .hashes = r->hashes,
        .feed = r->feed,
    });
    r->moves = moves_new(&(struct moves_args){
        .self = &r->self,
        .consensus = r->consensus,
        .gateways = r->gateways,
        .members = membership_members(r->membership),
    });
    r->questions = questions_new(&(struct questions_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .stored = r->stored,
    });
    r->reports = (struct reports){
        .self = &r->self,
        .members = membership_members(r->membership),
        .peers = r->peers,
        .gateways = r->gateways,
    };
}

static bool is_keyspace_safe(void *user, uint64_t leader)
{
    const struct raftd *r = user;

    return stored_link_is_repairing(r->stored) || comparison_is_awaited(r->comparison) ||
           snap_receiver_has_keyspace_of(r->snap_receiver, leader);
}

static bool has_source(void *user)
{
    const struct raftd *r = user;

    return refetch_has_source(r->refetch);
}

static void make_replication(struct raftd *r)
{
    r->leader_guard = leader_guard_new(&(struct leader_guard_args){
        .self = &r->self,
        .consensus = r->consensus,
        .disk = r->disk,
        .forks = r->forks,
        .feed = r->feed,
        .hashes = r->hashes,
        .stored = r->stored,
        .is_keyspace_safe = is_keyspace_safe,
        .has_source = has_source,
        .user = r,
    });
    r->messenger = messenger_new(&(struct messenger_args){
        .guard = r->leader_guard,
        .self = &r->self,
        .feed = r->feed,
        .membership = r->membership,
        .notices = r->notices,
        .consensus = r->consensus,
        .peers = r->peers,
        .logs = r->logs,
    });
    r->readies = readies_new(&(struct readies_args){
        .self = &r->self,
        .disk = r->disk,
        .consensus = r->consensus,
        .membership = r->membership,
        .feed = r->feed,
        .snap_receiver = r->snap_receiver,
        .messenger = r->messenger,
    });
    r->catch_up = catch_up_new(&(struct catch_up_args){
        .self = &r->self,
        .disk = r->disk,
        .consensus = r->consensus,
        .feed = r->feed,
        .stored = r->stored,
        .snap_sender = r->snap_sender,
        .snap_receiver = r->snap_receiver,
        .states = r->states,
        .proposer = r->proposer,
        .messenger = r->messenger,
    });
    r->retention = retention_new(&(struct retention_args){
        .self = &r->self,
        .disk = r->disk,
        .consensus = r->consensus,
        .feed = r->feed,
        .readies = r->readies,
        .catch_up = r->catch_up,
    });
}

static bool is_under_repair(void *user, uint64_t id)
{
    const struct raftd *r = user;

    return member_is_under_repair(states_of(r->states, id).state);
}

static bool is_healthy(void *user, uint64_t id)
{
    const struct raftd *r = user;

    return condition_of(r->condition, id) == CONDITION_HEALTHY && !peer_logs_refuses(r->logs, id);
}

static void on_repair_changed(void *user)
{
    struct raftd *r = user;

    reach_repeat_status(r->reach);
    raftd_state_update(r);
    raftd_push_status(r);
}

static void make_repair(struct raftd *r)
{
    r->condition = condition_new(&(struct condition_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .stored = r->stored,
        .hashes = r->hashes,
        .differences = r->differences,
        .history = &r->history,
        .on_change = on_repair_changed,
        .user = r,
    });
    r->refetch = refetch_new(&(struct refetch_args){
        .self = &r->self,
        .disk = r->disk,
        .consensus = r->consensus,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .stored = r->stored,
        .feed = r->feed,
        .hashes = r->hashes,
        .snap_sender = r->snap_sender,
        .snap_receiver = r->snap_receiver,
        .history = &r->history,
        .condition = r->condition,
    });
    r->rejoin = rejoin_new(&(struct rejoin_args){
        .self = &r->self,
        .disk = r->disk,
        .consensus = r->consensus,
        .peers = r->peers,
        .membership = r->membership,
        .contacts = r->contacts,
        .logs = r->logs,
        .forks = r->forks,
        .history = &r->history,
        .condition = r->condition,
    });
    r->divergence = divergence_new(&(struct divergence_args){
        .self = &r->self,
        .members = membership_members(r->membership),
        .stored = r->stored,
        .consensus = r->consensus,
        .hashes = r->hashes,
        .differences = r->differences,
        .proposer = r->proposer,
        .comparison = r->comparison,
        .history = &r->history,
        .condition = r->condition,
        .refetch = r->refetch,
    });
}

static void make_upkeep(struct raftd *r)
{
    r->corruption = corruption_new(&(struct corruption_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .hashes = r->hashes,
        .proposer = r->proposer,
    });
    r->comparison = comparison_new(&(struct comparison_args){
        .self = &r->self,
        .member_dir = disk_member_dir(r->disk),
        .peers = r->peers,
        .members = membership_members(r->membership),
        .stored = r->stored,
        .feed = r->feed,
        .hashes = r->hashes,
        .differences = r->differences,
        .proposer = r->proposer,
        .corruption = r->corruption,
    });
    r->publisher = publisher_new(&(struct publisher_args){
        .peers = r->peers,
        .self = &r->self,
        .consensus = r->consensus,
        .members = membership_members(r->membership),
        .feed = r->feed,
        .proposer = r->proposer,
        .reads = r->reads,
        .changes = r->changes,
        .comparison = r->comparison,
    });
    r->stall = stall_new(&(struct stall_args){
        .self = &r->self,
        .consensus = r->consensus,
        .stored = r->stored,
        .feed = r->feed,
        .role = r->role,
    });
    r->succession = succession_new(&(struct succession_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .feed = r->feed,
        .hashes = r->hashes,
        .stall = r->stall,
    });
    r->leadership = leadership_new(&(struct leadership_args){
        .self = &r->self,
        .consensus = r->consensus,
        .states = r->states,
        .wanted = &r->wanted,
    });
    r->reach = reach_new(&(struct reach_args){
        .self = &r->self,
        .consensus = r->consensus,
        .peers = r->peers,
        .members = membership_members(r->membership),
        .states = r->states,
    });
    r->scrub = scrub_new(&(struct scrub_args){
        .self = &r->self,
        .disk = r->disk,
        .members = membership_members(r->membership),
        .retention = r->retention,
        .is_healthy = is_healthy,
        .user = r,
    });
    r->healer = healer_new(&(struct healer_args){
        .members = membership_members(r->membership),
        .replace_after_ms = r->self.conf->replace_after_ns / 1000000,
        .heartbeat_ms = r->self.conf->heartbeat_ms,
        .election_ms = r->self.conf->election_ms,
        .is_there = changes_member_is_there,
        .find_fork_risk = changes_find_fork_risk,
        .propose = changes_append_own,
        .user = r->changes,
        .is_under_repair = is_under_repair,
        .repair_user = r,
    });
    r->registrar = registrar_new(&(struct registrar_args){
        .self = &r->self,
        .members = membership_members(r->membership),
        .wanted = &r->wanted,
        .healer = r->healer,
        .find_fork_risk = changes_find_fork_risk,
        .propose = changes_try_own,
        .describe_wait = changes_describe_wait,
        .user = r->changes,
    });
}

void raftd_make_objects(struct raftd *r)
{
    make_links(r);
    make_members(r);
    make_states(r);
    make_keyspace(r);
    make_proposer(r);
    make_requests(r);
    make_replication(r);
    make_upkeep(r);
    make_repair(r);
}

void raftd_free_objects(struct raftd *r)
{
    divergence_free(r->divergence);
    rejoin_free(r->rejoin);
    refetch_free(r->refetch);
    condition_free(r->condition);
    repair_history_fini(&r->history);
    registrar_free(r->registrar);
    healer_free(r->healer);
    scrub_free(r->scrub);
    reach_free(r->reach);
    leadership_free(r->leadership);
    succession_free(r->succession);
    stall_free(r->stall);
    publisher_free(r->publisher);
    comparison_free(r->comparison);
    corruption_free(r->corruption);
    retention_free(r->retention);
    catch_up_free(r->catch_up);
    readies_free(r->readies);
    messenger_free(r->messenger);
    leader_guard_free(r->leader_guard);
    questions_free(r->questions);
    moves_free(r->moves);
    reads_free(r->reads);
    proposals_free(r->proposals);
    timeline_free(r->timeline);
    forwarded_free(r->forwarded);
    proposer_free(r->proposer);
    changes_free(r->changes);
    role_free(r->role);
    snap_receiver_free(r->snap_receiver);
    snap_sender_free(r->snap_sender);
    feed_free(r->feed);
    hashes_free(r->hashes);
    differences_free(r->differences);
    states_free(r->states);
    birth_free(r->birth);
    peer_logs_free(r->logs);
    forks_free(r->forks);
    revocations_fini(&r->revocations);
    contacts_free(r->contacts);
    notices_free(r->notices);
    membership_free(r->membership);
    known_tables_free(r->tables);
    consensus_free(r->consensus);
}
