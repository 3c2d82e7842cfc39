/* Gathers the facts for hold.h and backpressure.h at each tick. All rows belong to one term of leadership. */
#include "raftd/replication/catch_up.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/links/stored_link.h"
#include "raftd/replication/hold.h"
#include "raftd/replication/backpressure.h"
#include "raftd/replication/messenger.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/wal/wal.h"

enum { ROUND_MS = 2000 };             /* of the backpressure; a member reports six times in it */
enum { BACKLOG_BYTES_MIN = 1 << 20 }; /* Less is not worth any client's time. */
enum { MEASURE_MS = 1000 };           /* of the free space */
enum { FULL_LOG_MS = 60000, ACTIVATION_BYTES_PER_MS = 50000 };
/* Assumed for a file system that reports no size. */
static const uint64_t UNKNOWN_FREE_BYTES = UINT64_C(3) << 30;

struct row {
    uint64_t id;
    struct hold hold;
    /* It has caught up since it was last absent or got a keyspace. If it falls behind again, it is
     * slower than the others, and clients do not wait for it. */
    bool has_caught_up;
    bool had_transfer; /* since it last caught up */
    struct lag lag;
    struct snap_progress transfer;
    uint64_t transfer_speed, activation_until_ms; /* The last known speed stands until then. */
    struct meter applied, sent;
};

struct catch_up {
    struct catch_up_args args;
    struct row rows[RAFT_MEMBERS_MAX];
    size_t row_count;
    uint64_t room_bytes, absent_bytes, measured_until_ms;
    bool knows_held;     /* It has led, or has had a leader's report, since it started. */
    uint64_t held_index; /* 0: none */
    uint64_t held_bytes;
    uint64_t copy_bytes; /* of the keyspace that this member needs for its repair; 0: none */
    struct log_pace full_pace;

    raft_term led_term; /* 0: this member does not lead */
    /* A member has caught up when it has applied what the leader had at most an election timeout ago. */
    uint64_t goal_index, goal_until_ms;

    struct backpressure backpressure;
    uint64_t round_ms, round_index, round_bytes; /* at the beginning of the round */
};

struct catch_up *catch_up_new(const struct catch_up_args *args)
{
    struct catch_up *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    return c;
}

void catch_up_free(struct catch_up *c)
{
    free(c);
}

/* ---- the log ---- */

static void measure_disk(const struct raftd_conf *conf, struct hold_space *s)
{
    struct statvfs fs, data_fs;

    s->free_bytes = 0;
    s->is_shared = *conf->wal_dir == '\0';
    if (statvfs(s->is_shared ? conf->data_dir : conf->wal_dir, &fs) != 0)
        return;
    s->free_bytes = fs.f_blocks != 0 ? (uint64_t)fs.f_bavail * fs.f_frsize
                                     : UNKNOWN_FREE_BYTES - MIN(s->wal_bytes, UNKNOWN_FREE_BYTES);
    s->is_shared =
        s->is_shared || statvfs(conf->data_dir, &data_fs) != 0 || data_fs.f_fsid == fs.f_fsid;
}

/* While nothing is held, the log has its usual size, and the disk sets no bound to a new hold's first tick. */
static void measure_room(struct catch_up *c, uint64_t usual_bytes)
{
    uint64_t now_ms = self_now_ms(c->args.self);
    struct hold_space s = {.free_bytes = UINT64_MAX / 2,
                           .wal_bytes = wal_bytes(disk_wal(c->args.disk)),
                           .usual_bytes = usual_bytes,
                           .keyspace_bytes = feed_keyspace_bytes(c->args.feed)};

    if (now_ms < c->measured_until_ms)
        return;
    if (c->held_index != 0 || c->held_bytes != 0) {
        measure_disk(c->args.self->conf, &s);
        c->measured_until_ms = now_ms + MEASURE_MS;
    }
    c->room_bytes = hold_room_bytes(&s);
    c->absent_bytes = hold_absent_bytes(&s);
}

static struct hold_log measure_log(struct catch_up *c, const struct catch_up_log *usual)
{
    const struct wal *wal = disk_wal(c->args.disk);

    measure_room(c, usual->usual_bytes);
    return (struct hold_log){
        .now_ms = self_now_ms(c->args.self),
        .keyspace_bytes = feed_keyspace_bytes(c->args.feed),
        .first_index = consensus_status(c->args.consensus)->first_index,
        .usual_index = usual->usual_index,
        .room_index = MIN(wal_index_of_tail(wal, c->room_bytes), usual->usual_index + 1),
        .absent_index = c->absent_bytes != 0 ? wal_index_of_tail(wal, c->absent_bytes) : HOLD_NONE,
    };
}

/* The leader's keyspace goes on growing, but a copy keeps the size that it began with. */
static uint64_t missing_copy_bytes(struct catch_up *c)
{
    uint64_t leader = raft_leader(consensus_raft(c->args.consensus));

    if (!stored_link_is_repairing(c->args.stored))
        c->copy_bytes = 0;
    else if (leader != 0 &&
             (c->copy_bytes == 0 || snap_receiver_source(c->args.snap_receiver) == 0))
        c->copy_bytes = states_of(c->args.states, leader).keyspace_bytes;
    return snap_receiver_missing_bytes(c->args.snap_receiver, c->copy_bytes);
}

static struct hold_backlog measure_backlog(struct catch_up *c)
{
    const struct wal *wal = disk_wal(c->args.disk);
    const struct raft_status *status = consensus_status(c->args.consensus);
    uint64_t first = wal_info(wal)->first_index;

    return (struct hold_backlog){
        .undurable_bytes = wal_bytes_from(wal, MAX(feed_durable_index(c->args.feed) + 1, first)),
        .unapplied_bytes = wal_bytes_from(wal, MAX(feed_applied_index(c->args.feed) + 1, first)),
        .copy_bytes = missing_copy_bytes(c),
        .copy_is_ahead = snap_receiver_held_index(c->args.snap_receiver) >
                         MIN(status->commit_index, status->stored_index),
    };
}

/* A member that has nothing left to apply takes entries, or it could wait for ever. */
static bool is_full(struct catch_up *c, uint64_t usual_bytes)
{
    const struct raft_status *status = consensus_status(c->args.consensus);
    const struct hold_backlog b = measure_backlog(c);
    struct hold_space s = {.wal_bytes = wal_bytes(disk_wal(c->args.disk)),
                           .usual_bytes = usual_bytes};

    if (!hold_may_be_full(&b, usual_bytes) ||
        feed_applied_index(c->args.feed) >= status->commit_index)
        return false;
    measure_disk(c->args.self->conf, &s);
    if (!hold_is_full(&s, &b))
        return false;
    if (log_pace_every(&c->full_pace, FULL_LOG_MS, self_now_ms(c->args.self), NULL))
        log_warn("the disk has no room for more than the %" PRIu64
                 " MiB of WAL that are not applied yet, so this member takes no entries until they "
                 "are applied or space is freed",
                 b.undurable_bytes >> 20);
    return true;
}

/* ---- the members ---- */

/* Gives each other member of the configuration a row, and keeps those that there are. */
static void sync_rows(struct catch_up *c)
{
    const struct raft_conf *conf = raft_get_conf(consensus_raft(c->args.consensus));
    size_t count = 0;

    for (size_t i = 0; i < c->row_count; i++)
        if (raft_conf_has_voter(conf, c->rows[i].id) || raft_conf_has_learner(conf, c->rows[i].id))
            c->rows[count++] = c->rows[i];
    for (uint32_t i = 0; i < conf->voter_count + conf->learner_count; i++) {
        uint64_t id =
            i < conf->voter_count ? conf->voters[i] : conf->learners[i - conf->voter_count];
        size_t at = 0;

        while (at < count && c->rows[at].id != id)
            at++;
        if (at == count && id != c->args.self->member_id) {
            c->rows[count] = (struct row){.id = id};
            lag_init(&c->rows[count++].lag, feed_applied_index(c->args.feed));
        }
    }
    c->row_count = count;
}

/* A probe follows a snapshot, and is acknowledged only when that is active. */
static struct hold_member describe(const struct catch_up *c, const struct row *row)
{
    struct raft_progress p = {0};
    uint64_t index;

    (void)raft_get_progress(consensus_raft(c->args.consensus), row->id, &p);
    index = row->transfer.index != 0 ? row->transfer.index
            : p.state == RAFT_PROBE  ? p.next_index - 1
                                     : p.match_index;
    return (struct hold_member){
        .match_index = p.match_index,
        .needed_index = index,
        .responds = p.recently_active && states_hears(c->args.states, row->id),
        .is_receiving = row->transfer.index != 0,
        .backlog_bytes = wal_bytes_from(disk_wal(c->args.disk), index + 1),
    };
}

static uint64_t hold_for(struct catch_up *c, struct row *row, const struct hold_log *log)
{
    const struct hold_member m = describe(c, row);
    bool was_awaited = row->hold.is_awaited;
    uint64_t index = hold_update(&row->hold, log, &m);

    if (m.responds && states_of(c->args.states, row->id).is_fetching)
        hold_note_repair(&row->hold, log);
    if (!was_awaited || row->hold.needed_index + 1 < log->first_index)
        return index;
    if (row->hold.is_too_far)
        log_warn("member %016" PRIx64 " is slower than the writes and has lost more than %" PRIu64
                 " MiB on them, so the entries that it lacks are dropped, and it needs a snapshot",
                 row->id, hold_backlog_bytes_max(log->keyspace_bytes) >> 20);
    else if (!hold_is_possible(log, row->hold.needed_index))
        log_warn("the disk has no room for more than %" PRIu64
                 " MiB of WAL, so the entries that member %016" PRIx64
                 " lacks are dropped, and it needs a new snapshot",
                 c->room_bytes >> 20, row->id);
    return index;
}

static bool is_close(const struct catch_up *c, uint64_t applied_index)
{
    const struct wal *wal = disk_wal(c->args.disk);

    return applied_index >= c->goal_index ||
           (applied_index >= wal_info(wal)->first_index &&
            wal_bytes_from(wal, applied_index) < BACKLOG_BYTES_MIN);
}

static void follow_progress(struct catch_up *c, struct row *row, uint64_t now_ms)
{
    const struct member_report report = states_of(c->args.states, row->id);

    if (report.state == MEMBER_STARTING || member_is_under_repair(report.state) ||
        !states_hears(c->args.states, row->id) || row->transfer.index != 0) {
        row->has_caught_up = false;
        lag_init(&row->lag, feed_applied_index(c->args.feed));
    } else if (is_close(c, report.applied_index)) {
        row->has_caught_up = true;
    }
    row->had_transfer = !row->has_caught_up && (row->had_transfer || row->transfer.index != 0);
    meter_note(&row->applied, report.applied_index, now_ms);
    meter_note(&row->sent, row->transfer.sent_bytes, now_ms);
}

/* ---- the backpressure ---- */

static uint64_t take_speed(const struct catch_up *c, struct row *row)
{
    const struct wal *wal = disk_wal(c->args.disk);
    uint64_t applied_per_s = meter_take(&row->applied), bytes_per_s = meter_take(&row->sent);
    uint64_t speed;

    if (!row->hold.is_awaited || row->hold.start_index == 0) {
        row->transfer_speed = 0;
        return row->hold.is_awaited ? applied_per_s : 0;
    }
    /* A member that has died or hangs would keep the last speed for as long as it is waited for. */
    if (row->transfer.index == 0)
        return states_hears(c->args.states, row->id) &&
                       self_now_ms(c->args.self) < row->activation_until_ms
                   ? row->transfer_speed
                   : 0;
    row->activation_until_ms =
        self_now_ms(c->args.self) + row->transfer.total_bytes / ACTIVATION_BYTES_PER_MS;
    speed = backpressure_transfer_speed(&(struct backpressure_transfer){
        .total_bytes = row->transfer.total_bytes,
        .sent_bytes = row->transfer.sent_bytes,
        .bytes_per_s = bytes_per_s,
        .held_entries = wal_info(wal)->last_index - row->transfer.index,
        .held_bytes = wal_bytes_from(wal, row->transfer.index),
        .room_bytes = wal_tail_room(wal, c->room_bytes, row->transfer.index),
    });
    if (speed != 0)
        row->transfer_speed = speed;
    return speed;
}

static void begin_round(struct catch_up *c)
{
    c->round_ms = self_now_ms(c->args.self);
    c->round_index = consensus_status(c->args.consensus)->last_index;
    c->round_bytes = proposer_appended_bytes(c->args.proposer);
}

static void end_round(struct catch_up *c, uint64_t took_ms)
{
    uint64_t written = consensus_status(c->args.consensus)->last_index - c->round_index;
    uint64_t bytes = proposer_appended_bytes(c->args.proposer) - c->round_bytes;
    uint64_t speeds[RAFT_MEMBERS_MAX];
    size_t count = 0;

    for (struct row *row = c->rows; row != c->rows + c->row_count; row++) {
        if (lag_update(&row->lag, feed_applied_index(c->args.feed),
                       states_of(c->args.states, row->id).applied_index, row->had_transfer))
            row->has_caught_up = true;
        speeds[count] = take_speed(c, row);
        count += !row->has_caught_up;
    }
    backpressure_note_bytes(&c->backpressure, bytes * 1000 / took_ms);
    backpressure_update(&c->backpressure, written * 1000 / took_ms, speeds, count);
    begin_round(c);
}

static void limit_writes(struct catch_up *c)
{
    uint64_t took_ms = self_now_ms(c->args.self) - c->round_ms, before = c->backpressure.limit;

    if (took_ms < self_scaled_ms(c->args.self, ROUND_MS))
        return;
    end_round(c, took_ms);
    if (before == 0 && c->backpressure.limit != 0)
        log_warn("limiting client writes from %" PRIu64 " to %" PRIu64
                 " a second, so that a member can catch up",
                 c->backpressure.free_rate, c->backpressure.limit);
    else if (before != 0 && c->backpressure.limit == 0)
        log_info("client writes are no longer limited");
}

/* ---- the roles ---- */

static void begin_leading(struct catch_up *c, const struct hold_log *log, raft_term term)
{
    c->led_term = term;
    c->row_count = 0;
    c->backpressure = (struct backpressure){0};
    sync_rows(c);
    for (size_t i = 0; i < c->row_count && c->held_index != 0; i++)
        hold_inherit(&c->rows[i].hold, log, c->held_index);
    begin_round(c);
}

static uint64_t lead(struct catch_up *c, const struct hold_log *log)
{
    raft_term term = raft_get_term(consensus_raft(c->args.consensus));
    uint64_t index = HOLD_NONE, shared = HOLD_NONE;

    if (c->led_term != term)
        begin_leading(c, log, term);
    if (log->now_ms >= c->goal_until_ms) {
        c->goal_index = feed_applied_index(c->args.feed);
        c->goal_until_ms = log->now_ms + c->args.self->conf->election_ms;
    }
    sync_rows(c);
    for (struct row *row = c->rows; row != c->rows + c->row_count; row++) {
        uint64_t held;

        row->transfer = snap_sender_progress(c->args.snap_sender, row->id);
        held = hold_for(c, row, log);
        index = MIN(index, held);
        if (row->hold.is_awaited && (row->hold.is_recovering || held < log->usual_index))
            shared = MIN(shared, held);
        follow_progress(c, row, log->now_ms);
    }
    limit_writes(c);
    c->knows_held = true;
    c->held_index = shared != HOLD_NONE ? MAX(shared, (uint64_t)1) : 0;
    return index;
}

/* Without a leader the log does not grow, and the last report stands. */
static uint64_t follow(struct catch_up *c, const struct hold_log *log)
{
    uint64_t leader = raft_leader(consensus_raft(c->args.consensus));

    c->led_term = 0;
    c->backpressure.limit = 0;
    if (leader != 0 && states_of(c->args.states, leader).state != MEMBER_STARTING) {
        c->held_index = states_of(c->args.states, leader).held_index;
        c->knows_held = true;
    }
    return c->held_index != 0 ? hold_nearest(log, c->held_index) : HOLD_NONE;
}

uint64_t catch_up_run(struct catch_up *c, const struct catch_up_log *usual)
{
    struct hold_log log;
    uint64_t index;

    consensus_refresh(c->args.consensus);
    /* Before the first report, only the size of the WAL tells of a hold. */
    if (!c->knows_held && wal_bytes(disk_wal(c->args.disk)) > usual->usual_bytes)
        c->held_index = 1;
    log = measure_log(c, usual);
    index = consensus_is_leader(c->args.consensus) ? lead(c, &log) : follow(c, &log);
    proposer_limit_writes(c->args.proposer, c->backpressure.limit);
    messenger_refuse_entries(c->args.messenger, c->led_term == 0 && is_full(c, usual->usual_bytes));
    c->held_bytes = 0;
    if (index < log.usual_index)
        c->held_bytes = wal_bytes_from(disk_wal(c->args.disk), MAX(index, log.first_index)) -
                        wal_bytes_from(disk_wal(c->args.disk), log.usual_index);
    return index;
}

uint64_t catch_up_held_index(const struct catch_up *c)
{
    return c->held_index;
}

void catch_up_metrics(const struct catch_up *c, struct buf *b)
{
    metrics_u64(b, "conclave_raftd_wal_held_bytes", "gauge",
                "Bytes of the WAL that are kept only for members that are behind.", c->held_bytes);
    metrics_u64(
        b, "conclave_raftd_catch_up_write_limit", "gauge",
        "Writes per second that this leader admits so that a member can catch up; 0: no limit.",
        c->backpressure.limit);
}
