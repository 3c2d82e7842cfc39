/*
 * What is due from time to time, driven by the tick: publishing this member, shortening the log,
 * noticing a stuck disk, giving leadership away.
 *
 * One tick per heartbeat interval, and never several in a row: after a pause of the process (a
 * stop signal, a sleeping machine) the input that waited meanwhile is seen before a second tick
 * can add to an election timeout.
 */
#include "config.h"

#include <inttypes.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/raftd.h"

enum {
    REMOVED_EXIT_MS = 1000,
    SNAPSHOT_COUNT_DEFAULT = 10000,
    CATCHUP_DEFAULT = 5000,
    DISK_RESIGN_PAUSE = 4, /* election timeouts before it stands again */
    STORED_OFFERS_MAX = 6, /* 2^6 election timeouts between two */
};

/* ---- publishing ---- */

static bool is_published(const struct raftd *r)
{
    const struct raftd_member *self = raftd_members_find(&r->members, r->member_id);

    return self != NULL && strcmp(self->name, r->name) == 0 &&
           strcmp(self->client_urls, r->conf->advertise_client_urls) == 0;
}

bool raftd_is_named(const struct raftd *r)
{
    const struct raftd_member *self = raftd_members_find(&r->members, r->member_id);

    return self != NULL && (self->removed || self->name[0] != '\0');
}

static void propose_attributes(struct raftd *r)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_member self = {.id = r->member_id,
                                .name = bytes_str(r->name),
                                .client_urls = bytes_str(r->conf->advertise_client_urls)};

    if (raftd_now_ms(r) < r->publish_at_ms)
        return;
    proto_member_encode(&b, &self);
    if (raftd_propose_own(r, PROTO_KIND_MEMBER_ATTR, buf_bytes(&b)) == 0)
        r->publish_at_ms = raftd_now_ms(r) + r->request_timeout_ms;
}

static void propose_cluster_version(struct raftd *r)
{
    raft_term term;

    if (r->cluster_version_proposed || r->cluster_version_seen || !raftd_is_leader(r) ||
        raft_log_term(r->raft, r->applied_index, &term) != 0 || term != raft_get_term(r->raft))
        return;
    r->cluster_version_proposed =
        raftd_propose_own(r, PROTO_KIND_CLUSTER_VERSION, BYTES_LIT(ETCD_CLUSTER_VERSION)) == 0;
}

void raftd_publish(struct raftd *r)
{
    if (r->raft == NULL || raft_leader(r->raft) == 0 || r->stopping)
        return;
    if (is_published(r)) {
        if (r->publish_at_ms != UINT64_MAX)
            log_info("published name %s and client URLs %s to cluster %016" PRIx64, r->name,
                     r->conf->advertise_client_urls, r->cluster_id);
        r->publish_at_ms = UINT64_MAX;
        raftd_check_ready(r);
    } else if (raftd_members_find(&r->members, r->member_id) != NULL) {
        if (r->publish_at_ms == UINT64_MAX)
            r->publish_at_ms = 0;
        propose_attributes(r);
    }
    propose_cluster_version(r);
}

/* ---- the log's length ---- */

void raftd_compact(struct raftd *r)
{
    uint64_t every =
        r->conf->snapshot_count != 0 ? r->conf->snapshot_count : SNAPSHOT_COUNT_DEFAULT;
    uint64_t keep = r->conf->snapshot_catchup_entries != 0 ? r->conf->snapshot_catchup_entries
                                                           : CATCHUP_DEFAULT;
    uint64_t index = MIN(r->durable_index, r->status.stored_index);
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    struct wal_snapshot marker = {.index = index};
    struct wal_batch batch = {.snapshot = &marker};

    /* The marker's configuration is today's, so no change may lie behind its index. Writes under
     * way do not matter, there nearly always are some; a ready that still waits for its snapshot
     * does, because the marker must not overtake it. */
    if (index < r->marker_index + every || r->members_index > index || raftd_write_waits(r) ||
        wal_entry_term(r->wal, index, &marker.term) != 0)
        return;
    raftd_members_encode(&r->members, &conf);
    marker.conf = buf_bytes(&conf);
    r->wal_submitted = wal_thread_submit(r->wal_thread, &batch, false);
    r->marker_index = index;
    if (index > keep) {
        raft_compact(r->raft, index - keep);
        wal_thread_trim(r->wal_thread, index - keep);
    }
    log_info("the log begins at %" PRIu64 ", marker at %" PRIu64, index > keep ? index - keep : 1,
             index);
}

/* ---- the disk ---- */

/* A leader whose disk hangs still sends heartbeats, so nobody else would ever stand: it resigns,
 * and tells the most advanced voter to take over. */
static void check_disk(struct raftd *r)
{
    struct wal_thread_stats stats;
    uint64_t now = raftd_now_ms(r);

    wal_thread_get_stats(r->wal_thread, &stats);
    if (stats.busy_since_ns == 0 || !raftd_is_leader(r) || r->status.sole_voter ||
        loop_clock_ns() - stats.busy_since_ns < r->conf->election_ms * 1000000 ||
        now - r->disk_resigned_ms < DISK_RESIGN_PAUSE * r->conf->election_ms)
        return;
    log_error("no write to the log was completed for %" PRIu64 " ms, giving up leadership",
              (loop_clock_ns() - stats.busy_since_ns) / 1000000);
    r->disk_resigned_ms = now;
    r->counters.disk_resignations++;
    raft_step_down(r->raft);
    raftd_arm(r);
}

/* ---- handing over ---- */

static bool may_succeed(const struct raftd *r, uint64_t id, struct raft_progress *ret)
{
    return id != r->member_id && raft_get_progress(r->raft, id, ret) && ret->recently_active &&
           peers_is_up(r->peers, id);
}

static uint64_t best_successor(const struct raftd *r)
{
    const struct raft_conf *conf = raft_get_conf(r->raft);
    uint64_t best = 0, best_match = 0;

    for (uint32_t i = 0; i < conf->voter_count; i++) {
        struct raft_progress p;

        if (may_succeed(r, conf->voters[i], &p) && p.match_index >= best_match) {
            best = p.id;
            best_match = p.match_index;
        }
    }
    return best;
}

static void handed_over(struct raftd *r)
{
    r->handing_over = false;
    daemon_handed_over(r->d);
}

void raftd_handover(struct raftd *r)
{
    uint64_t to;

    if (r->handing_over)
        return;
    r->handing_over = true;
    r->handover_until_ms = raftd_now_ms(r) + 2 * r->conf->election_ms;
    to = raftd_is_leader(r) ? best_successor(r) : 0;
    if (to == 0 || raft_transfer_leader(r->raft, to) != 0) {
        handed_over(r);
        return;
    }
    log_info("handing leadership to member %016" PRIx64, to);
    raftd_arm(r);
}

static void check_handover(struct raftd *r)
{
    if (!r->handing_over)
        return;
    if (!raftd_is_leader(r) ? raft_leader(r->raft) != 0 : raft_transferee(r->raft) == 0)
        handed_over(r);
    else if (raftd_now_ms(r) >= r->handover_until_ms)
        handed_over(r);
}

/* The next voter in order of ids, around. */
static uint64_t next_successor(const struct raftd *r, uint64_t after)
{
    const struct raft_conf *conf = raft_get_conf(r->raft);
    uint64_t next = 0;

    for (uint32_t i = 0; i < conf->voter_count; i++) {
        uint64_t id = conf->voters[i];
        struct raft_progress p;

        if (may_succeed(r, id, &p) && (next == 0 || id - after - 1 < next - after - 1))
            next = id;
    }
    return next;
}

/*
 * A leader without its keyspace has entries committed, but nobody decides about leases then, and no
 * follower gets a snapshot. Whose stored is up is not known here, so leadership goes around: who
 * misses his, too, passes it on at once. Where all do, that would never end, so each waits twice as
 * long every time.
 */
static void check_stored(struct raftd *r)
{
    uint64_t now = raftd_now_ms(r);

    if (r->stored_up || !raftd_is_leader(r) ||
        now - r->stored_missed_ms < r->conf->election_ms << r->stored_offers)
        return;
    r->stored_missed_ms = now;
    r->stored_offers = MIN(r->stored_offers + 1, (unsigned int)STORED_OFFERS_MAX);
    r->stored_offered = next_successor(r, r->stored_offered);
    if (r->stored_offered == 0 || raft_transfer_leader(r->raft, r->stored_offered) != 0)
        return;
    log_warn("stored is missing, handing leadership to member %016" PRIx64, r->stored_offered);
    raftd_arm(r);
}

/* ---- the tick ---- */

/* One that was connected all the time, and behind: the entry that removed it is not sent to it any more. */
static bool tell_removed(struct raftd *r, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(&r->members, id);

    if (m == NULL || !m->removed || !peers_is_up(r->peers, id))
        return false;
    raftd_boot_tell_members(r, id);
    return true;
}

static void drop_leaving(struct raftd *r)
{
    uint64_t now = raftd_now_ms(r);

    for (size_t i = 0; i < r->leaving_count;) {
        uint64_t id = r->leaving[i].id;

        if (now < r->leaving[i].at_ms) {
            i++;
            continue;
        }
        if (!r->leaving[i].told && tell_removed(r, id)) {
            r->leaving[i].told = true;
            r->leaving[i++].at_ms = now + RAFTD_PEER_TOLD_MS;
            continue;
        }
        r->leaving[i] = r->leaving[--r->leaving_count];
        peers_remove(r->peers, id);
    }
}

static void fetch_again(struct raftd *r)
{
    const struct raft_conf *conf = raft_get_conf(r->raft);

    if (!r->fetch_retry)
        return;
    r->fetch_retry = false;
    raft_entries_fetched(r->raft, 0);
    for (uint32_t i = 0; i < conf->voter_count; i++) {
        if (conf->voters[i] != r->member_id)
            raft_entries_fetched(r->raft, conf->voters[i]);
    }
    for (uint32_t i = 0; i < conf->learner_count; i++) {
        if (conf->learners[i] != r->member_id)
            raft_entries_fetched(r->raft, conf->learners[i]);
    }
}

/* As etcd counts it: heartbeats leave with the tick, and this one came an interval late. */
static void note_late_heartbeat(struct raftd *r)
{
    uint64_t now = raftd_now_ms(r);

    if (raftd_is_leader(r) && !r->status.sole_voter && r->ticked_ms != 0 &&
        now - r->ticked_ms > 2 * r->conf->heartbeat_ms)
        r->counters.heartbeats_late++;
    r->ticked_ms = now;
}

/* A learner refuses most requests, so a former spare keeps its proxy until this member votes. */
static void tell_promotion(struct raftd *r)
{
    const struct raftd_member *self;

    if (!r->conf->standby || r->voter_told)
        return;
    self = raftd_members_find(&r->members, r->member_id);
    r->voter_told = self != NULL && !self->removed && !self->is_learner;
    if (r->voter_told)
        daemon_change_role(r->d, DAEMON_ROLE_VOTER, "");
}

void raftd_tick(void *user)
{
    struct raftd *r = user;

    raftd_proposals_expire(r);
    note_late_heartbeat(r);
    drop_leaving(r);
    if (r->logs != NULL && !r->stopping)
        raftd_logs_tick(r);
    if (r->raft == NULL || r->stopping)
        return;
    if (raftd_logs_may_campaign(r))
        raft_tick(r->raft);
    fetch_again(r);
    raftd_reads_retry(r, false);
    raftd_snap_tick(r);
    raftd_reach_tick(r);
    raftd_publish(r);
    raftd_compact(r);
    check_disk(r);
    check_stored(r);
    check_handover(r);
    raftd_moves_settle(r);
    raftd_corruption_tick(r);
    healer_tick(r->healer, r->raft, raftd_now_ms(r));
    tell_promotion(r);
    if (r->removed_at_ms != 0 && raftd_now_ms(r) - r->removed_at_ms >= REMOVED_EXIT_MS)
        raftd_removed(r, &r->members);
    raftd_arm(r);
}
