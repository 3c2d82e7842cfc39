/*
 * A ring of readies in the core's order. A ready is taken, submitted to the log's thread, and
 * finished when the thread reports its write durable.
 *
 * A ready with a snapshot holds back its own write and all later ones until stored has activated
 * the snapshot. Only then may the log forget the entries before it.
 */
#include "raftd/replication/readies.h"

#include <assert.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/format.h"
#include "lib/log/log.h"
#include "lib/proto/cluster_version.h"
#include "lib/daemon/daemon.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/replication/messenger.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"
#include "raftd/wal/wal_thread.h"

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
    atomic_uint format; /* that the directory has, or gets before the next write */
};

struct readies *readies_new(const struct readies_args *args)
{
    struct readies *q = xcalloc(1, sizeof(*q));

    q->args = *args;
    q->format = DATADIR_FORMAT_INITIAL;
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

void readies_note_voters(struct readies *q)
{
    const struct raftd_members *members = membership_members(q->args.membership);

    atomic_store(&q->has_other_voters,
                 members->count != 0 &&
                     !raftd_members_is_sole_voter(members, q->args.self->member_id));
}

void readies_start(struct readies *q)
{
    readies_note_voters(q);
    q->wal_thread = wal_thread_new(&(struct wal_thread_args){
        .loop = q->args.self->loop,
        .wal = disk_wal(q->args.disk),
        .done = on_wal_done,
        .fatal = on_wal_fatal,
        .displaced = on_wal_displaced,
        .user = q,
    });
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
    raftd_members_encode(membership_members(q->args.membership), conf);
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

        /* A release that does not know the entry would skip it in its own log. */
        readies_raise_format(q, cluster_version_needed(raft_entry_bytes(e)));
        q->wal_batch[i] = (struct wal_entry){
            .index = e->index, .term = e->term, .type = e->type, .data = raft_entry_bytes(e)};
    }
    batch.entries = q->wal_batch;
    if (rd->has_snapshot) {
        fill_snapshot(q, rd->snapshot, &conf, &snapshot);
        batch.snapshot = &snapshot;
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

static_assert(DATADIR_FORMAT_INITIAL == CLUSTER_VERSION_MIN &&
                  DATADIR_FORMAT == CLUSTER_VERSION_MAX,
              "a directory's format is its cluster version");

/* Runs on the log's thread. */
static void write_format(void *user)
{
    struct readies *q = user;
    const char *dir = q->args.self->conf->data_dir;
    unsigned int format = q->format;
    int r;

    if (datadir_format_read(dir) >= format)
        return;
    r = datadir_format_write(dir, format);
    if (r < 0)
        daemon_fatal(q->args.self->daemon, "cannot raise the format of %s: %s", dir, strerror(-r));
    log_info("the cluster version rises to %u, so earlier releases can no longer open %s", format,
             dir);
}

void readies_raise_format(struct readies *q, unsigned int version)
{
    if (LIKELY(version <= q->format) || q->wal_thread == NULL)
        return;
    q->format = version;
    readies_call_first(q, write_format, q);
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

bool readies_write_marker(struct readies *q, uint64_t index)
{
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    struct wal_snapshot marker = {.index = index};

    /* The WAL lacks the entry of a received snapshot, so a second marker there would replace the log. */
    assert(index > wal_info(disk_wal(q->args.disk))->snapshot.index);
    /* The marker gets the current member table, so no change may lie above its index. It must
     * also not overtake a ready that waits for its snapshot. Writes under way do not matter. */
    if (membership_index(q->args.membership) > index || write_waits(q) ||
        wal_entry_term(disk_wal(q->args.disk), index, &marker.term) != 0)
        return false;
    raftd_members_encode(membership_members(q->args.membership), &conf);
    marker.conf = buf_bytes(&conf);
    q->wal_submitted =
        wal_thread_submit(q->wal_thread, &(struct wal_batch){.snapshot = &marker}, false);
    return true;
}

bool readies_drop_entries(struct readies *q, uint64_t index)
{
    if (write_waits(q))
        return false;
    /* A restart needs every entry after the WAL's last snapshot record. */
    assert(index <= wal_info(disk_wal(q->args.disk))->snapshot.index);
    raft_compact(consensus_raft(q->args.consensus), index);
    wal_thread_trim(q->wal_thread, index);
    return true;
}
