/*
 * Asks one healthy member at a time for its keyspace, and decides when stored may activate it. The
 * core runs meanwhile with delivery paused, so the member still votes and acknowledges.
 */
#include "raftd/repair/refetch.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <time.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/layout.h"
#include "lib/datadir/member_files.h"
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/advice.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/history.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { RETRY_MS = 500, RETRY_DOUBLINGS_MAX = 7, DEFERRALS_MAX = 2 };

struct refetch {
    struct refetch_args args;
    uint64_t attempts; /* of this repair */
    uint64_t retry_at_ms;
    uint64_t retries;
    struct deferral {
        uint64_t member;
        unsigned int count; /* of its requests in a row that were left to the reference */
    } deferrals[RAFT_MEMBERS_MAX];
    size_t deferrals_next;
};

struct refetch *refetch_new(const struct refetch_args *args)
{
    struct refetch *f = xcalloc(1, sizeof(*f));

    f->args = *args;
    return f;
}

void refetch_free(struct refetch *f)
{
    free(f);
}

/* ---- stored's HELLO ---- */

void refetch_discard(struct refetch *f, const char *why)
{
    stored_link_send(f->args.stored, PROTO_DISCARD, 0, bytes_str(why));
}

bool refetch_check_keyspace(struct refetch *f, const struct proto_hello *hello)
{
    const struct wal *wal = disk_wal(f->args.disk);
    uint64_t index = hello->applied_index, oldest = disk_oldest_usable_index(f->args.disk), term;
    CLEANUP(freep) char *why = NULL;

    if (index < oldest)
        why = xasprintf("it has applied %" PRIu64 " entries, but the log begins at %" PRIu64, index,
                        oldest + 1);
    else if (index <= wal_info(wal)->hard_state.commit && wal_entry_term(wal, index, &term) == 0 &&
             term != hello->applied_term)
        why = xasprintf("it has applied entry %" PRIu64 " of term %" PRIu64
                        ", which the log has in term %" PRIu64,
                        index, hello->applied_term, term);
    if (why != NULL)
        refetch_discard(f, why);
    return why == NULL;
}

void refetch_check_possible(struct refetch *f, const struct proto_hello *hello)
{
    const struct raftd_self *self = f->args.self;
    CLEANUP(freep) char *reset = advice_set_aside(self->conf->data_dir, self->conf->wal_dir);
    CLEANUP(freep) char *restore = raftd_advice_restore(self);
    CLEANUP(freep) char *rebuild = NULL;

    if (!identity_is_forcing(disk_identity(f->args.disk)) &&
        !raftd_members_is_sole_voter(f->args.members, self->member_id))
        return;
    if (disk_oldest_usable_index(f->args.disk) == 0)
        rebuild =
            xasprintf("The log is complete from entry 1 to %" PRIu64
                      ", so nothing is lost unless its end was removed too: run `%s --keyspace`%s "
                      "and start again to rebuild the keyspace. Or restore",
                      wal_info(disk_wal(f->args.disk))->last_index, reset,
                      host_or_pod("", " in " POD_ANOTHER));
    daemon_exit(self->daemon, DAEMON_EXIT_CORRUPT,
                "the keyspace is damaged on the disk (%.*s). No other voter has a copy, and "
                "the keyspace was left as it is. %s a backup with `%s`, which keeps the old files",
                (int)hello->corruption.len, (const char *)hello->corruption.data,
                rebuild != NULL ? rebuild : "Restore", restore);
}

void refetch_begin(struct refetch *f, const struct proto_hello *hello)
{
    assert(hello->corruption.len != 0);
    /* The keyspace is given up only if another voter has one. */
    assert(!identity_is_forcing(disk_identity(f->args.disk)));
    assert(!raftd_members_is_sole_voter(f->args.members, f->args.self->member_id));
    log_error("repairing the keyspace: %.*s", (int)hello->corruption.len,
              (const char *)hello->corruption.data);
    raft_deliver_pause(consensus_raft(f->args.consensus));
    stored_link_accept_repair(f->args.stored);
    refetch_discard(f, "");
    hashes_reset(f->args.hashes);
    repair_history_begin(f->args.history, f->args.self->loop);
    condition_set_repair(f->args.condition, "the keyspace is corrupt");
}

void refetch_end(struct refetch *f, const struct proto_hello *hello)
{
    const char *dir = disk_member_dir(f->args.disk);

    assert(hello->corruption.len == 0);
    f->attempts = f->retry_at_ms = 0;
    condition_clear_repair(f->args.condition);
    if (!f->args.history->is_open)
        return;
    repair_history_complete(f->args.history, f->args.self->loop, (uint64_t)time(NULL));
    log_warn("repair %" PRIu64 " of this member is complete at index %" PRIu64
             "; the former keyspace is kept in the newest %s/" DATA_DB_CORRUPT "*%s",
             f->args.history->repairs, hello->applied_index, dir,
             member_count_kept(dir, DATA_DB_KEPT) != 0 ? " or " DATA_DB_KEPT "*" : "");
}

/* ---- fetching ---- */

static bool is_source(const struct refetch *f, const struct raftd_member *m)
{
    return !m->removed && m->id != f->args.self->member_id &&
           condition_of(f->args.condition, m->id) == CONDITION_HEALTHY &&
           hashes_may_be_source(f->args.hashes, m->id);
}

bool refetch_has_source(const struct refetch *f)
{
    for (size_t i = 0; i < f->args.members->count; i++)
        if (is_source(f, &f->args.members->list[i]))
            return true;
    return false;
}

/* Returns 0 after saying why there is none. Attempts go to the healthy members in turn. */
static uint64_t choose_source(struct refetch *f)
{
    uint64_t healthy[RAFT_MEMBERS_MAX];
    size_t count = 0;

    for (size_t i = 0; i < f->args.members->count; i++) {
        const struct raftd_member *m = &f->args.members->list[i];

        if (m->removed)
            continue;
        if (is_source(f, m))
            healthy[count++] = m->id;
    }
    if (count != 0)
        return healthy[f->attempts % count];
    condition_set_repair(f->args.condition,
                         "the keyspace is corrupt; waiting for a member with a healthy keyspace");
    return 0;
}

static void ask(struct refetch *f, const struct raft *raft)
{
    uint64_t source = choose_source(f), now = self_now_ms(f->args.self);
    struct buf *b;

    if (source == 0)
        return;
    if (now < f->retry_at_ms) {
        if (f->attempts > 1)
            condition_set_repair(f->args.condition,
                                 "the keyspace is corrupt; waiting for transfer attempt %" PRIu64
                                 " to begin, or for the next one",
                                 f->attempts);
        return;
    }
    b = peers_begin(f->args.peers, source, PEER_LANE_MAIN, PEER_FETCH);
    if (b == NULL)
        return;
    wire_put_u64(b, repair_state_index_min(raft));
    peers_end(f->args.peers);
    f->retry_at_ms = now + ((uint64_t)RETRY_MS << MIN(f->attempts, (uint64_t)RETRY_DOUBLINGS_MAX));
    f->retries += f->attempts++ != 0;
}

static void use_if_fit(struct refetch *f, const struct raft *raft, uint64_t index)
{
    enum repair_verdict verdict = repair_judge_state(raft, index);

    if (verdict == REPAIR_STATE_FITS) {
        struct raft_status status;

        raft_get_status(raft, &status);
        assert(index >= status.applied_index);
        assert(index <= status.commit_index);
        assert(index <= status.stored_index);
    }
    if (verdict == REPAIR_STATE_AHEAD)
        condition_set_repair(f->args.condition,
                             "a keyspace was received; waiting for the log to catch up with it");
    else
        snap_receiver_release(f->args.snap_receiver, verdict == REPAIR_STATE_FITS);
}

void refetch_tick(struct refetch *f)
{
    const struct raft *raft = consensus_raft(f->args.consensus);
    uint64_t held = snap_receiver_held_index(f->args.snap_receiver);
    uint64_t source = snap_receiver_source(f->args.snap_receiver);

    if (!stored_link_is_repairing(f->args.stored))
        return;
    if (held != 0)
        use_if_fit(f, raft, held);
    else if (source != 0)
        condition_set_repair(f->args.condition, "receiving the keyspace of member %016" PRIx64,
                             source);
    else if (raft_leader(raft) == 0)
        condition_set_repair(f->args.condition,
                             "the keyspace is corrupt; waiting for a quorum to elect a leader");
    else if (f->args.history->is_wal || !condition_backs_off(f->args.condition))
        ask(f, raft); /* A WAL repair has backed off before it replaced the WAL. */
}

/* A request that cannot be served gets no response, and is repeated. */
static struct deferral *deferral_of(struct refetch *f, uint64_t member)
{
    struct deferral *row;

    for (size_t i = 0; i < ARRAY_LEN(f->deferrals); i++)
        if (f->deferrals[i].member == member)
            return &f->deferrals[i];
    row = &f->deferrals[f->deferrals_next++ % ARRAY_LEN(f->deferrals)];
    *row = (struct deferral){.member = member};
    return row;
}

int refetch_on_fetch(struct refetch *f, uint64_t from, struct bytes body)
{
    const struct raftd_member *m = raftd_members_find(f->args.members, from);
    struct wire_reader r = wire_reader(body);
    uint64_t index_min = wire_get_u64(&r), reference = hashes_reference(f->args.hashes);

    if (wire_reader_done(&r) != 0)
        return -EBADMSG;
    /* This keyspace is to be replaced too. That verdict may be outdated, and cannot be renewed while
     * a voter is under repair, so a member that keeps asking is served. */
    if (reference != 0 && condition_of(f->args.condition, reference) == CONDITION_HEALTHY &&
        deferral_of(f, from)->count++ < DEFERRALS_MAX)
        return 0;
    deferral_of(f, from)->count = 0;
    if (m != NULL && !m->removed && feed_applied_index(f->args.feed) >= index_min &&
        condition_of(f->args.condition, f->args.self->member_id) == CONDITION_HEALTHY)
        snap_sender_add_fetched(f->args.snap_sender, from);
    return 0;
}

void refetch_metrics(const struct refetch *f, struct buf *b)
{
    metrics_u64(b, "conclave_repair_retries_total", "counter",
                "Requests for a healthy keyspace that this process had to repeat.", f->retries);
}
