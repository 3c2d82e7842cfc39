/*
 * raftd's metrics. They have etcd's names where etcd has them, and else begin with conclave_raftd.
 */
#include "raftd/raftd_metrics.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include "lib/datadir/member_files.h"
#include "lib/loop/loop.h"
#include "lib/metrics/setting_info.h"
#include "lib/server/limits.h"
#include "lib/tls/tls.h"
#include "lib/util/net/tcp.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/gatewayd_raftd.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/keyspace/transfers.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/healer.h"
#include "raftd/members/membership.h"
#include "raftd/members/mismatch.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd.h"
#include "raftd/raftd_conf.h"
#include "raftd/raftd_view.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/refetch.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/appends.h"
#include "raftd/replication/catch_up.h"
#include "raftd/replication/messenger.h"
#include "raftd/replication/readies.h"
#include "raftd/requests/reads.h"
#include "raftd/upkeep/leadership.h"
#include "raftd/upkeep/scrub.h"
#include "raftd/upkeep/stall.h"
#include "raftd/upkeep/succession.h"
#include "raftd/wal/wal_thread.h"

static struct metrics_histogram histogram_of(const struct wal_timing *t)
{
    struct metrics_histogram h = {.first_ns = 1000000, .buckets = WAL_SYNC_BUCKETS};

    static_assert((int)WAL_SYNC_BUCKETS <= (int)METRICS_BUCKETS_MAX, "fits");
    for (int i = 0; i <= WAL_SYNC_BUCKETS; i++)
        h.bucket[i] = t->buckets[i];
    h.count = t->count;
    h.sum_ns = t->ns_sum;
    return h;
}

/* The log writes and syncs in one step, so two of etcd's families have the same figures. */
static void put_wal(struct raftd *r, struct buf *b)
{
    static const struct metrics_histogram none = {.first_ns = 1000000, .buckets = WAL_SYNC_BUCKETS};
    struct metrics_histogram syncs, markers;
    struct wal_thread_stats wal;

    readies_get_stats(r->readies, &wal);
    syncs = histogram_of(&wal.syncs);
    markers = histogram_of(&wal.markers);
    metrics_whole_histogram(b, "etcd_disk_wal_fsync_duration_seconds",
                            "The latency distributions of fsync called by WAL.", &syncs);
    metrics_whole_histogram(b, "etcd_disk_wal_write_duration_seconds",
                            "The latency distributions of writes to the WAL, syncs included.",
                            &syncs);
    metrics_whole_histogram(b, "etcd_snap_fsync_duration_seconds",
                            "Time to sync a snapshot record in the WAL.", &markers);
    metrics_whole_histogram(b, "etcd_debugging_snap_save_total_duration_seconds",
                            "Total time to save a snapshot record in the WAL.", &markers);
    metrics_whole_histogram(b, "etcd_debugging_snap_save_marshalling_duration_seconds",
                            "Always empty: a snapshot record has only a few hundred bytes.", &none);
    metrics_u64(b, "etcd_disk_wal_write_bytes_total", "gauge",
                "Total number of bytes written in WAL.", wal.bytes_written);
    metrics_u64(b, "conclave_raftd_wal_queued_bytes", "gauge",
                "Bytes that wait to be written to the WAL.", wal.queued_bytes);
    metrics_u64(b, "conclave_raftd_wal_segments_cut_total", "counter",
                "WAL segment files begun since raftd started.", wal.segments_cut);
    metrics_u64(b, "conclave_raftd_disk_resignations_total", "counter",
                "Times this leader resigned because its disk was stuck.",
                leadership_disk_resignations(r->leadership));
    scrub_metrics(r->scrub, b);
}

struct per_peer {
    uint64_t id;
    struct peer_stats stats;
};

static size_t collect_peers(struct raftd *r, struct per_peer list[PEERS_MAX])
{
    size_t n = 0;

    for (size_t i = 0; i < membership_members(r->membership)->count && n < PEERS_MAX; i++) {
        uint64_t id = membership_members(r->membership)->list[i].id;

        if (id != r->self.member_id && peers_get_stats(r->peers, id, &list[n].stats))
            list[n++].id = id;
    }
    return n;
}

static const char *label(char text[96], const char *name, uint64_t id)
{
    snprintf(text, 96, "%s=\"%" PRIx64 "\"", name, id);
    return text;
}

static const char *local_remote(char text[96], uint64_t local, uint64_t remote)
{
    snprintf(text, 96, "Local=\"%" PRIx64 "\",Remote=\"%" PRIx64 "\"", local, remote);
    return text;
}

static void put_known_peers(struct raftd *r, struct buf *b)
{
    static const char name[] = "etcd_network_known_peers";
    char text[96];

    metrics_family(b, name, "gauge", "1 for each member that this one knows, itself included.");
    for (size_t i = 0; i < membership_members(r->membership)->count; i++) {
        const struct raftd_member *m = &membership_members(r->membership)->list[i];

        metrics_sample(b, name, local_remote(text, r->self.member_id, m->id), !m->removed);
    }
}

static void put_peers(struct raftd *r, struct buf *b)
{
    struct per_peer list[PEERS_MAX];
    size_t n = r->peers != NULL ? collect_peers(r, list) : 0;
    char text[96];

    if (n == 0)
        return;
    metrics_family(b, "etcd_network_active_peers", "gauge",
                   "The current number of active peer connections.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_active_peers",
                       local_remote(text, r->self.member_id, list[i].id), list[i].stats.up);
    metrics_family(b, "conclave_raftd_peer_responsive", "gauge",
                   "1 if the remote member is connected and has sent a message recently.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "conclave_raftd_peer_responsive", label(text, "Remote", list[i].id),
                       raftd_view_hears(r, list[i].id));
    metrics_family(
        b, "conclave_raftd_peer_ignored", "gauge",
        "1 if the remote member is ignored, because its Raft log or this member's is lost, outdated or forked.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "conclave_raftd_peer_ignored", label(text, "Remote", list[i].id),
                       peer_logs_refuses(r->logs, list[i].id));
    metrics_family(b, "conclave_raftd_peer_queued_bytes", "gauge",
                   "Bytes of entries and snapshots that wait to be sent to the remote member.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "conclave_raftd_peer_queued_bytes", label(text, "Remote", list[i].id),
                       peers_backlog(r->peers, list[i].id, PEER_LANE_ENTRIES) +
                           peers_backlog(r->peers, list[i].id, PEER_LANE_BULK));
    metrics_family(b, "etcd_network_disconnected_peers_total", "counter",
                   "The total number of disconnected peers.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_disconnected_peers_total",
                       local_remote(text, r->self.member_id, list[i].id),
                       list[i].stats.disconnects);
    metrics_family(b, "etcd_network_peer_received_bytes_total", "counter",
                   "The total number of bytes received from peers.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_peer_received_bytes_total", label(text, "From", list[i].id),
                       list[i].stats.bytes_received);
    metrics_family(b, "etcd_network_peer_received_failures_total", "counter",
                   "Connections from a peer that were closed because it sent invalid data.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_peer_received_failures_total",
                       label(text, "From", list[i].id), list[i].stats.refusals);
    metrics_family(b, "etcd_network_peer_round_trip_time_seconds", "histogram",
                   "Round-Trip-Time histogram between peers");
    for (size_t i = 0; i < n; i++)
        metrics_histogram_samples(b, "etcd_network_peer_round_trip_time_seconds",
                                  label(text, "To", list[i].id), &list[i].stats.round_trips);
    metrics_family(b, "etcd_network_peer_sent_bytes_total", "counter",
                   "The total number of bytes sent to peers.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_peer_sent_bytes_total", label(text, "To", list[i].id),
                       list[i].stats.bytes_sent);
    metrics_family(b, "etcd_network_peer_sent_failures_total", "counter",
                   "The total number of send failures from peers.");
    for (size_t i = 0; i < n; i++)
        metrics_sample(b, "etcd_network_peer_sent_failures_total", label(text, "To", list[i].id),
                       list[i].stats.frames_dropped);
}

static void put_refusals(struct raftd *r, struct buf *b)
{
    static const char name[] = "conclave_raftd_peer_refused_total";
    struct peers_totals t = {0};

    if (r->peers != NULL)
        peers_get_totals(r->peers, &t);
    metrics_family(
        b, name, "counter",
        "Peer connections that were refused or have failed, by reason. Connections of non-members count too.");
    metrics_sample(b, name, "Reason=\"cluster\"", t.refused_cluster);
    metrics_sample(b, name, "Reason=\"malformed\"", t.malformed);
    metrics_sample(b, name, "Reason=\"receiver\"", t.refused_receiver);
    metrics_sample(b, name, "Reason=\"timeout\"", t.timeouts);
    metrics_sample(b, name, "Reason=\"tls\"", t.tls_failures);
    metrics_sample(b, name, "Reason=\"version\"", t.refused_version);
}

/* Whoever speaks the peer protocol can read and change everything, with or without authentication. */
static bool accepts_anonymous_peers(const struct raftd *r)
{
    const struct peer_tls_conf *tls = &r->self.conf->tls;
    bool takes_any = tls->securing && tls_is_managed_file(tls->cert_file, tls->trust_dir);
    bool verifies = !tls->auto_tls && !takes_any && (tls->require_cert || *tls->ca_file != '\0');

    for (size_t i = 0; i < r->listen_urls.count; i++) {
        const char *url = r->listen_urls.items[i];

        if (tcp_url_is_reachable(url) && !(verifies && strncmp(url, "https:", 6) == 0))
            return true;
    }
    return false;
}

/* The facts that `conclavectl doctor` and the alert rules cannot see from another host. */
static void put_host(struct raftd *r, struct buf *b)
{
    static const char name[] = "conclave_raftd_disk_free_bytes";
    const struct raftd_conf *conf = r->self.conf;
    uint64_t expiry = r->peers != NULL ? peers_certificate_expiry(r->peers) : 0;
    struct statvfs fs;

    metrics_family(b, name, "gauge",
                   "Free space on the file systems of the data directory and of the WAL.");
    if (statvfs(conf->data_dir, &fs) == 0)
        metrics_sample(b, name, "dir=\"data\"", (uint64_t)fs.f_bavail * fs.f_frsize);
    if (statvfs(*conf->wal_dir != '\0' ? conf->wal_dir : conf->data_dir, &fs) == 0)
        metrics_sample(b, name, "dir=\"wal\"", (uint64_t)fs.f_bavail * fs.f_frsize);
    metrics_seconds(b, "conclave_raftd_heartbeat_interval_seconds", "gauge",
                    "The setting heartbeat-interval.", (double)conf->heartbeat_ms / 1000);
    metrics_u64(b, "conclave_raftd_anonymous_access", "gauge",
                "1 if other hosts can use the peer port without a certificate.",
                accepts_anonymous_peers(r));
    metrics_u64(b, "conclave_raftd_peer_url_differs", "gauge",
                "1 if the cluster lists this member at other peer URLs than its settings name.",
                (mismatch_of(&r->self, membership_members(r->membership)) & MISMATCH_PEER_URL) !=
                    0);
    if (expiry != 0)
        metrics_u64(b, "conclave_raftd_certificate_expiry_seconds", "gauge",
                    "Unix time at which the certificate presented to peers, or its CA, expires.",
                    expiry);
}

void raftd_log_end(const struct raftd *r, uint64_t *ret_term, uint64_t *ret_index)
{
    const struct raft *raft = consensus_raft(r->consensus);

    *ret_term = 0;
    *ret_index = consensus_status(r->consensus)->last_index;
    if (raft != NULL)
        (void)raft_log_term(raft, *ret_index, ret_term);
    else /* A rescue would continue from there, and compares it with the other members. */
        rejoin_get_keyspace_end(r->rejoin, ret_term, ret_index);
}

static void put_settings(const struct raftd_conf *c, struct buf *b)
{
    static const char family[] = "conclave_raftd_setting_info";

    setting_info_family(b, family);
    setting_info(b, family, "heartbeat-interval", "%" PRIu64, c->heartbeat_ms);
    setting_info(b, family, "election-timeout", "%" PRIu64, c->election_ms);
    setting_info(b, family, "replace-after", "%.10gs", (double)c->replace_after_ns / 1e9);
}

static void put_log_end(const struct raftd *r, struct buf *b)
{
    raft_index index;
    raft_term term;

    raftd_log_end(r, &term, &index);
    metrics_u64(b, "conclave_raftd_last_log_index", "gauge",
                "Index of the last entry of the Raft log, or of the keyspace if the WAL is lost.",
                index);
    metrics_u64(b, "conclave_raftd_last_log_term", "gauge",
                "Term of the last entry of the Raft log, or of the keyspace if the WAL is lost.",
                term);
}

void raftd_metrics(struct raftd *r, struct buf *b)
{
    put_log_end(r, b);
    put_settings(r->self.conf, b);
    put_wal(r, b);
    put_known_peers(r, b);
    put_peers(r, b);
    put_refusals(r, b);
    put_host(r, b);
    transfers_metrics(&r->transfers, b);
    catch_up_metrics(r->catch_up, b);
    condition_metrics(r->condition, b);
    refetch_metrics(r->refetch, b);
    metrics_u64(b, "conclave_raftd_early_elections_total", "counter",
                "Elections that this member began early because the leader's process was gone.",
                consensus_status(r->consensus)->early_campaigns);
    metrics_u64(b, "conclave_raftd_hash_mismatches_total", "counter",
                "Times a member's keyspace hash differed from the leader's.",
                hashes_mismatch_count(r->hashes));
    metrics_u64(b, "conclave_cluster_version", "gauge",
                "The cluster version that this member has applied, or 0 while it starts.",
                r->self.cluster_version);
    metrics_u64(b, "conclave_cluster_version_max", "gauge",
                "The highest cluster version that this member supports.", CLUSTER_VERSION_MAX);
    metrics_u64(
        b, "conclave_raftd_keyspace_unconfirmed", "gauge",
        "1 if this member has received a copy of the keyspace that no hash comparison has confirmed yet.",
        hashes_is_copy(r->hashes, r->self.member_id));
    metrics_u64(
        b, "conclave_raftd_members_without_log", "gauge",
        "Members that have returned without their former Raft log, and therefore do not count toward a quorum.",
        peer_logs_refused_count(r->logs));
    metrics_u64(
        b, "conclave_raftd_members_replaced_total", "counter",
        "Lost members that this member, as the leader, has replaced by promoting a standby.",
        healer_replaced_count(r->healer));
    metrics_u64(b, "conclave_raftd_spares", "gauge",
                "Standbys that are ready to replace a lost member.", healer_spare_count(r->healer));
    metrics_u64(b, "conclave_raftd_nonsense_total", "counter",
                "Malformed or unexpected messages from other daemons or members.",
                r->nonsense + feed_malformed_count(r->feed));
    metrics_u64(
        b, "conclave_raftd_kept_entry_files", "gauge",
        "Number of files member/entries.kept-*. They hold replaced Raft entries until the operator deletes them.",
        member_count_kept(disk_member_dir(r->disk), DATA_ENTRIES_KEPT));
    metrics_u64(b, "conclave_raftd_snapshots_received_total", "counter",
                "Snapshots received from a leader and installed.",
                snap_receiver_received_count(r->snap_receiver));
    metrics_u64(b, "conclave_raftd_snapshots_sent_total", "counter", "Snapshots sent to followers.",
                snap_sender_sent_count(r->snap_sender));
    metrics_u64(b, "etcd_server_heartbeat_send_failures_total", "counter",
                "The total number of leader heartbeat send failures (likely overloaded from slow "
                "disk).",
                leadership_late_count(r->leadership));
    metrics_u64(b, "conclave_raftd_stored_stalled", "gauge",
                "1 if this member's daemon stored is not running or makes no progress.",
                stall_is_fault(r->stall));
    metrics_u64(b, "conclave_raftd_stall_handovers_total", "counter",
                "Leadership transfers begun because stored was missing or made no progress.",
                succession_handover_count(r->succession));
    metrics_u64(b, "etcd_server_slow_read_indexes_total", "counter",
                "The total number of pending read indexes not in sync with leader's or timed out "
                "read index requests.",
                reads_slow_count(r->reads));
    limits_put_metrics(b, LIMIT_SCOPE_RAFTD);
    metrics_process(b, "raftd");
}

void raftd_append_stats(struct raftd *r, struct buf *b)
{
    const struct appends *appends = messenger_appends(r->messenger);
    struct proto_append_stats m = {.started_ns = r->self.started_ns,
                                   .leader_since_ns = consensus_leader_since_ns(r->consensus)};
    uint64_t now_ns = loop_clock_ns();

    appends_tell_flow(&appends->received, now_ns, &m.received);
    appends_tell_flow(&appends->sent, now_ns, &m.sent);
    proto_append_stats_encode(b, &m);
    for (size_t i = 0; i < membership_members(r->membership)->count; i++) {
        const struct raftd_member *member = &membership_members(r->membership)->list[i];
        struct proto_append_follower f;

        if (member->id == r->self.member_id || member->removed)
            continue;
        appends_tell_follower(appends, member->id, &f);
        proto_append_follower_encode(b, &f);
    }
}

void raftd_figures(struct raftd *r, struct buf *b)
{
    struct proto_raft_figures m = {.process = r->self.process, .disk_free_bytes = UINT64_MAX};
    struct per_peer list[PEERS_MAX];
    size_t n = r->peers != NULL ? collect_peers(r, list) : 0;
    struct wal_thread_stats wal;
    struct statvfs fs;

    static_assert(PROTO_SYNC_BUCKETS == WAL_FAST_BUCKETS + WAL_SYNC_BUCKETS + 1, "the same bounds");
    readies_get_stats(r->readies, &wal);
    for (size_t i = 0; i <= WAL_SYNC_BUCKETS; i++)
        m.syncs[WAL_FAST_BUCKETS + i] = wal.syncs.buckets[i];
    for (size_t i = 0; i < WAL_FAST_BUCKETS; i++) {
        m.syncs[i] = wal.syncs.fast[i];
        m.syncs[WAL_FAST_BUCKETS] -= wal.syncs.fast[i];
    }
    for (size_t i = 0; i < n; i++) {
        m.pings += list[i].stats.round_trips.count;
        m.ping_ns += list[i].stats.round_trips.sum_ns;
    }
    if (statvfs(r->self.conf->data_dir, &fs) == 0)
        m.disk_free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    proto_raft_figures_encode(b, &m);
}
