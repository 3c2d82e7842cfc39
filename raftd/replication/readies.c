/*
 * A ring of readies in the core's order. A ready is taken, submitted to the log's thread, and
 * finished when the thread reports its write durable.
 *
 * A ready with a snapshot holds back its own write and all later ones until stored has activated
 * the snapshot. Only then may the log forget the entries before it.
 */
#include "raftd/replication/readies.h"

#include <assert.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/members/roster.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/replication/messenger.h"
#include "raftd/requests/abilities.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"
#include "raftd/wal/wal_thread.h"

enum { SNAPSHOT_COUNT_DEFAULT = 10000, CATCHUP_DEFAULT = 5000 };
/* The log that is held for followers, beyond its usual limit. It leaves room for the next segments,
 * and stays clear of the 128 MiB at which proxies avoid a member. */
static const uint64_t HELD_BYTES_MAX = 2ULL << 30, FREE_BYTES_MIN = 256 << 20;
enum { HELD_STEP_BYTES = 64 << 20 };
/* With a keyspace of at least this size, a log of up to this part of it is cheaper than a snapshot. */
enum { LARGE_KEYSPACE_BYTES = 256 << 20, KEYSPACE_PARTS = 4 };
/* The settings count entries, and 15,000 entries of 1 MB would fill 15 GB. The log is therefore
 * also compacted when it exceeds this much per entry that the settings allow, or the minimum. */
enum { LOG_BYTES_PER_ENTRY = 16 << 10, LOG_BYTES_MIN = 256 << 20 };

struct slot {
    struct raft_ready rd;
    uint64_t wal_seq; /* the ready is durable when the log's thread has come this far */
    bool submitted;
};

struct readies {
    struct readies_args args;
    struct slot slots[RAFTD_READIES_MAX];
    size_t slot_head, slot_count;
    struct raft_ready overflow; /* taken while all slots are in use; it has no write */
    struct wal_thread *wal_thread;
    atomic_bool has_other_voters; /* for the WAL's thread; as of the last tick */
    uint64_t wal_submitted, wal_durable;
    struct wal_entry *wal_batch; /* scratch */
    size_t wal_batch_cap;
    uint64_t marker_index;              /* of the newest snapshot marker */
    uint64_t drop_index, dropped_index; /* up to which entries are to go, and have gone */
    uint64_t wanted_index;              /* of readies_drop_before */
};

struct readies *readies_new(const struct readies_args *args)
{
    struct readies *q = xcalloc(1, sizeof(*q));

    q->args = *args;
    return q;
}

void readies_free(struct readies *q)
{
    if (q == NULL)
        return;
    readies_stop(q);
    for (size_t i = 0; i < RAFTD_READIES_MAX; i++)
        raft_ready_fini(&q->slots[i].rd);
    raft_ready_fini(&q->overflow);
    free(q->wal_batch);
    free(q);
}

static void on_wal_done(void *user, uint64_t sequence)
{
    struct readies *q = user;

    /* Votes and acknowledgements are sent once this number covers their write. */
    assert(sequence >= q->wal_durable);
    assert(sequence <= q->wal_submitted);
    q->wal_durable = sequence;
    consensus_arm(q->args.consensus);
}

static void on_wal_fatal(void *user, int err, const char *what)
{
    struct readies *q = user;

    daemon_fatal(q->args.self->daemon, "write-ahead log: %s: %s", what,
                 strerror(err < 0 ? -err : err));
}

/* If more than the segment is gone, the supervisor notices that and ends the member. */
static void on_wal_displaced(void *user, const char *path)
{
    struct readies *q = user;

    if (atomic_load(&q->has_other_voters))
        disk_report_corruption(q->args.disk, xasprintf("%s was deleted or replaced", path));
    daemon_displaced(q->args.self->daemon, path);
}

static void note_voters(struct readies *q)
{
    const struct raftd_members *members = roster_members(q->args.roster);

    atomic_store(&q->has_other_voters,
                 members->count != 0 &&
                     !raftd_members_is_sole_voter(members, q->args.self->member_id));
}

void readies_start(struct readies *q)
{
    note_voters(q);
    q->wal_thread = wal_thread_new(&(struct wal_thread_args){
        .loop = q->args.self->loop,
        .wal = disk_wal(q->args.disk),
        .done = on_wal_done,
        .fatal = on_wal_fatal,
        .displaced = on_wal_displaced,
        .user = q,
    });
    q->marker_index = wal_info(disk_wal(q->args.disk))->snapshot.index;
}

void readies_stop(struct readies *q)
{
    if (q != NULL)
        wal_thread_free(TAKE(q->wal_thread));
}

void readies_get_stats(const struct readies *q, struct wal_thread_stats *ret)
{
    *ret = (struct wal_thread_stats){0};
    if (q->wal_thread != NULL)
        wal_thread_get_stats(q->wal_thread, ret);
}

/* ---- the ring ---- */

static struct slot *slot_at(struct readies *q, size_t i)
{
    return &q->slots[(q->slot_head + i) % RAFTD_READIES_MAX];
}

const struct raft_ready *readies_take(struct readies *q)
{
    struct raft *raft = consensus_raft(q->args.consensus);
    struct slot *slot = slot_at(q, q->slot_count);

    if (q->overflow.seq != 0)
        raft_ready_clear(&q->overflow);
    if (!raft_has_ready(raft))
        return NULL;
    /* One slow fsync fills the ring, and must not stop heartbeats and reads. */
    if (q->slot_count == RAFTD_READIES_MAX)
        return raft_take_ready_without_write(raft, &q->overflow) ? &q->overflow : NULL;
    slot->submitted = false;
    raft_take_ready(raft, &slot->rd);
    q->slot_count++;
    return &slot->rd;
}

static void fill_snapshot(struct readies *q, const struct raft_snapshot *s, struct buf *conf,
                          struct wal_snapshot *ret)
{
    raftd_members_encode(roster_members(q->args.roster), conf);
    *ret = (struct wal_snapshot){.index = s->index, .term = s->term, .conf = buf_bytes(conf)};
}

static void submit(struct readies *q, struct slot *slot)
{
    const struct raft_ready *rd = &slot->rd;
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    struct wal_snapshot snapshot;
    struct wal_hard_state hs = {
        .term = rd->hard_state.term, .vote = rd->hard_state.vote, .commit = rd->hard_state.commit};
    struct wal_batch batch = {.entry_count = rd->entry_count,
                              .hard_state = rd->has_hard_state ? &hs : NULL};

    slot->submitted = true;
    if (!raft_ready_has_write(rd)) {
        slot->wal_seq = q->wal_submitted;
        return;
    }
    if (rd->entry_count > q->wal_batch_cap) {
        q->wal_batch_cap = MAX(rd->entry_count, (size_t)256);
        q->wal_batch = xreallocarray(q->wal_batch, q->wal_batch_cap, sizeof(*q->wal_batch));
    }
    for (size_t i = 0; i < rd->entry_count; i++) {
        const struct raft_entry *e = rd->entries[i];

        /* After a downgrade, an earlier release would skip this entry of its own log. */
        if (abilities_needed(raft_entry_bytes(e)) == PEER_HEADER_KNOWS_RESERVED_LEASES)
            abilities_raise_format(q->args.self);
        q->wal_batch[i] = (struct wal_entry){
            .index = e->index, .term = e->term, .type = e->type, .data = raft_entry_bytes(e)};
    }
    batch.entries = q->wal_batch;
    if (rd->has_snapshot) {
        fill_snapshot(q, rd->snapshot, &conf, &snapshot);
        batch.snapshot = &snapshot;
        q->marker_index = snapshot.index;
    }
    slot->wal_seq = wal_thread_submit(q->wal_thread, &batch, rd->must_sync);
    q->wal_submitted = slot->wal_seq;
}

void readies_submit(struct readies *q)
{
    for (size_t i = 0; i < q->slot_count; i++) {
        struct slot *slot = slot_at(q, i);

        if (slot->submitted)
            continue;
        if (slot->rd.has_snapshot && feed_applied_index(q->args.feed) < slot->rd.snapshot->index) {
            snap_receiver_activate(q->args.snap_receiver, slot->rd.snapshot);
            return;
        }
        submit(q, slot);
    }
}

void readies_call_first(struct readies *q, void (*run)(void *user), void *user)
{
    q->wal_submitted = wal_thread_call_first(q->wal_thread, run, user);
}

void readies_finish(struct readies *q)
{
    while (q->slot_count != 0) {
        struct slot *slot = slot_at(q, 0);

        if (!slot->submitted || slot->wal_seq > q->wal_durable)
            return;
        raft_persisted(consensus_raft(q->args.consensus), slot->rd.seq);
        for (size_t i = 0; i < slot->rd.message_after_count; i++)
            messenger_send(q->args.messenger, &slot->rd.messages_after[i]);
        raft_ready_clear(&slot->rd);
        q->slot_head = (q->slot_head + 1) % RAFTD_READIES_MAX;
        q->slot_count--;
    }
}

/* ---- the log's length ---- */

/* Readies are submitted in order, so the newest one shows whether any waits. */
static bool write_waits(struct readies *q)
{
    return q->slot_count != 0 && !slot_at(q, q->slot_count - 1)->submitted;
}

/* The space that the log may hold for followers now. It shrinks as the log or anything else grows,
 * so the held part never takes more than half of what would be free without it. */
static uint64_t spare_bytes(const struct readies *q)
{
    const struct raftd_conf *conf = q->args.self->conf;
    struct statvfs fs;
    uint64_t free_bytes;

    if (statvfs(*conf->wal_dir != '\0' ? conf->wal_dir : conf->data_dir, &fs) != 0)
        return 0;
    if (fs.f_blocks == 0)
        return HELD_BYTES_MAX; /* The file system reports no size. */
    free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    return MIN(free_bytes - MIN(free_bytes, FREE_BYTES_MIN), HELD_BYTES_MAX);
}

/* Whether the entries after `index` are there, and fit into `bytes` and the spare space. */
static bool can_hold(const struct readies *q, uint64_t index, uint64_t bytes)
{
    const struct wal *wal = disk_wal(q->args.disk);

    return index + 1 >= q->dropped_index &&
           (index + 1 >= wal_index_of_tail(wal, bytes) ||
            index + 1 >= wal_index_of_tail(wal, bytes + spare_bytes(q)));
}

/* Lowers `index` to what the other members have, also absent ones, as far as that spares them a large
 * snapshot. A new leader does not know what an absent member has. All of it must fit into the spare
 * space, because a log of small entries otherwise stays far below its limit in bytes. */
static uint64_t limit_for_large_keyspace(const struct readies *q, uint64_t index)
{
    const struct raft *raft = consensus_raft(q->args.consensus);
    const struct raft_conf *conf = raft_get_conf(raft);
    uint64_t keyspace_bytes = feed_keyspace_bytes(q->args.feed), first;

    if (keyspace_bytes < LARGE_KEYSPACE_BYTES)
        return index;
    first = wal_index_of_tail(disk_wal(q->args.disk),
                              MIN(keyspace_bytes / KEYSPACE_PARTS, spare_bytes(q)));
    for (uint32_t i = 0; i < conf->voter_count + conf->learner_count; i++) {
        struct raft_progress p;

        if (raft_get_progress(raft,
                              i < conf->voter_count ? conf->voters[i]
                                                    : conf->learners[i - conf->voter_count],
                              &p) &&
            (p.match_index == 0 || p.match_index + 1 >= MAX(first, q->dropped_index)))
            index = MIN(index, MAX(p.match_index, first));
    }
    return MAX(index, MIN(q->wanted_index, q->drop_index));
}

static void drop_entries(struct readies *q, uint64_t bytes)
{
    uint64_t index = snap_sender_limit_trim(q->args.snap_sender, q->drop_index);

    if (!can_hold(q, index, bytes))
        index = q->drop_index;
    index = MIN(index, limit_for_large_keyspace(q, index));
    if (index <= q->dropped_index)
        return;
    /* A restart needs every entry after the WAL's last snapshot record. */
    assert(index <= wal_info(disk_wal(q->args.disk))->snapshot.index);
    q->dropped_index = index;
    raft_compact(consensus_raft(q->args.consensus), index);
    wal_thread_trim(q->wal_thread, index);
}

static uint64_t log_bytes_max(uint64_t every, uint64_t keep)
{
    uint64_t entries = MIN(every, (uint64_t)UINT32_MAX) + MIN(keep, (uint64_t)UINT32_MAX);

    return MAX(entries * LOG_BYTES_PER_ENTRY, (uint64_t)LOG_BYTES_MIN);
}

/* Lowers `index` to the last entry that the follower has, if it is connected and the log can still
 * serve it. */
static uint64_t limit_for_follower(const struct readies *q, uint64_t id, uint64_t index,
                                   uint64_t bytes)
{
    struct raft_progress p;

    if (!raft_get_progress(consensus_raft(q->args.consensus), id, &p) ||
        !peers_is_up(q->args.peers, id) || p.state == RAFT_SNAPSHOT || p.match_index >= index ||
        !can_hold(q, p.match_index, bytes))
        return index;
    return p.match_index;
}

/* The index up to which the log exceeds `bytes`. Large entries pass that limit within seconds, so
 * it is raised for a follower that lags: it would otherwise need one snapshot after another. The
 * result is the start of a segment, so that a marker is not due at every tick. */
static uint64_t find_excess(const struct readies *q, uint64_t bytes)
{
    const struct raft_conf *conf = raft_get_conf(consensus_raft(q->args.consensus));
    const struct wal *wal = disk_wal(q->args.disk);
    uint64_t index = wal_index_of_tail(wal, bytes), needed = index;

    for (uint32_t i = 0; i < conf->voter_count; i++)
        needed = limit_for_follower(q, conf->voters[i], needed, bytes);
    for (uint32_t i = 0; i < conf->learner_count; i++)
        needed = limit_for_follower(q, conf->learners[i], needed, bytes);
    for (uint64_t held = 0; index > needed && held < HELD_BYTES_MAX;) {
        held += HELD_STEP_BYTES;
        index = wal_index_of_tail(wal, bytes + held);
    }
    return index;
}

void readies_drop_before(struct readies *q, uint64_t index)
{
    q->wanted_index = MAX(q->wanted_index, index);
}

void readies_shorten_log(struct readies *q)
{
    const struct raftd_self *self = q->args.self;
    uint64_t every =
        self->conf->snapshot_count != 0 ? self->conf->snapshot_count : SNAPSHOT_COUNT_DEFAULT;
    uint64_t keep = self->conf->snapshot_catchup_entries != 0 ? self->conf->snapshot_catchup_entries
                                                              : CATCHUP_DEFAULT;
    uint64_t index =
        MIN(feed_durable_index(q->args.feed), consensus_status(q->args.consensus)->stored_index);
    uint64_t bytes = log_bytes_max(every, keep);
    uint64_t excess_index =
        MAX(MIN(find_excess(q, bytes), index), q->wanted_index <= index ? q->wanted_index : 0);
    bool due = index >= q->marker_index &&
               (index - q->marker_index >= every || excess_index > q->drop_index);
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    struct wal_snapshot marker = {.index = index};
    struct wal_batch batch = {.snapshot = &marker};

    note_voters(q);
    if (q->dropped_index < q->drop_index && !write_waits(q))
        drop_entries(q, bytes);
    /* The marker gets the current member table, so no change may lie above its index. It must
     * also not overtake a ready that waits for its snapshot. Writes under way do not matter. */
    if (!due || roster_index(q->args.roster) > index || write_waits(q) ||
        wal_entry_term(disk_wal(q->args.disk), index, &marker.term) != 0)
        return;
    raftd_members_encode(roster_members(q->args.roster), &conf);
    marker.conf = buf_bytes(&conf);
    q->wal_submitted = wal_thread_submit(q->wal_thread, &batch, false);
    q->marker_index = index;
    q->drop_index = MAX(q->drop_index, excess_index);
    if (index > keep)
        q->drop_index = MAX(q->drop_index, index - keep);
    drop_entries(q, bytes);
    log_info("compacted the Raft log: the log begins at %" PRIu64 " (snapshot index %" PRIu64 ")",
             MAX(q->dropped_index, (uint64_t)1), index);
}
