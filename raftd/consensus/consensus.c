/* Restores the core from the log, serves as its storage, and notes changes of the leader. */
#include "raftd/consensus/consensus.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/proto/removal.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/disk.h"
#include "raftd/consensus/read_ahead.h"
#include "raftd/core/raft.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum {
    TAIL_BYTES = 8 << 20,   /* read from the log per step when the core starts */
    WINDOW_BYTES = 4 << 20, /* of entries kept in memory for followers that are a little behind */
    QUORUM_TIMEOUTS = 3,    /* An election begins within two election timeouts. */
};

struct consensus {
    struct consensus_args args;
    struct raft *raft;
    struct loop_hook *work;
    struct read_ahead *read_ahead;
    struct raft_status status;
    bool fetch_retry; /* older entries could not be read just now */
    uint64_t known_leader, leader_changes;
    int64_t leader_since_ns;
    uint64_t changed_ms; /* when the core started, or known_leader changed */
};

static void on_loaded(void *user, uint64_t reader)
{
    struct consensus *c = user;

    raft_entries_fetched(c->raft, reader);
    consensus_arm(c);
}

struct consensus *consensus_new(const struct consensus_args *args)
{
    struct consensus *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    c->work =
        loop_hook_new(args->self->loop, "raftd_work", LOOP_PHASE_WORK, args->turn, args->user);
    c->read_ahead = read_ahead_new(
        &(struct read_ahead_args){.loop = args->self->loop, .on_loaded = on_loaded, .user = c});
    return c;
}

void consensus_free(struct consensus *c)
{
    if (c == NULL)
        return;
    read_ahead_free(c->read_ahead);
    raft_free(c->raft);
    loop_hook_free(c->work);
    free(c);
}

/* ---- the older part of the log ---- */

static int storage_term(void *user, raft_index index, raft_term *ret_term)
{
    struct consensus *c = user;
    uint64_t term;
    int e = wal_entry_term(disk_wal(c->args.disk), index, &term);

    if (e == 0)
        *ret_term = term;
    return e;
}

/* This reads on the loop. The amount is bounded, and nearly always in the page cache, because it
 * was written recently or has been read ahead. */
static int storage_entries(void *user, raft_id peer, raft_index lo, raft_index hi, size_t max_bytes,
                           size_t max_count, struct raft_entry **ret_entries, size_t *ret_count)
{
    struct consensus *c = user;
    struct wal_entries chunk = WAL_ENTRIES_INIT;
    uint64_t end = read_ahead_end(c->read_ahead, disk_wal(c->args.disk), peer, lo);
    size_t n;
    int e;

    if (end == lo)
        return -EAGAIN;
    hi = MIN(MIN(hi, end - 1), lo + max_count - 1);
    e = wal_read_entries(disk_wal(c->args.disk), lo, hi, MIN(max_bytes, (size_t)1 << 20), &chunk);
    if (e != 0) {
        /* -ENOENT for an entry that the log still has means that its segment was removed. */
        if (e == -EBADMSG || e == -EIO ||
            (e == -ENOENT && lo >= wal_info(disk_wal(c->args.disk))->first_index))
            disk_report_corruption(c->args.disk, wal_read_error(disk_wal(c->args.disk)));
        wal_entries_fini(&chunk);
        c->fetch_retry = e != -ENOENT; /* the next tick asks again */
        return e == -ENOENT ? -ENODATA : -EAGAIN;
    }
    n = MIN(chunk.count, max_count);
    for (size_t i = 0; i < n; i++) {
        const struct wal_entry *w = &chunk.entries[i];

        ret_entries[i] = raft_entry_new(w->index, w->term, (enum raft_entry_type)w->type, w->data);
    }
    wal_entries_fini(&chunk);
    *ret_count = n;
    return 0;
}

void consensus_fetch_again(struct consensus *c)
{
    const struct raft_conf *conf = raft_get_conf(c->raft);

    if (!c->fetch_retry)
        return;
    c->fetch_retry = false;
    raft_entries_fetched(c->raft, 0);
    for (uint32_t i = 0; i < conf->voter_count; i++) {
        if (conf->voters[i] != c->args.self->member_id)
            raft_entries_fetched(c->raft, conf->voters[i]);
    }
    for (uint32_t i = 0; i < conf->learner_count; i++) {
        if (conf->learners[i] != c->args.self->member_id)
            raft_entries_fetched(c->raft, conf->learners[i]);
    }
}

/* ---- starting ---- */

static int read_tail(struct consensus *c, uint64_t from, struct raft_entry ***ret,
                     size_t *ret_count)
{
    const struct wal_info *info = wal_info(disk_wal(c->args.disk));
    struct wal_entries chunk = WAL_ENTRIES_INIT;
    struct raft_entry **tail = NULL;
    size_t count = 0;
    int e = 0;

    while (from <= info->last_index) {
        e = wal_read_entries(disk_wal(c->args.disk), from, info->last_index, TAIL_BYTES, &chunk);
        if (e != 0) {
            log_error("cannot read the Raft log at index %" PRIu64 ": %s", from,
                      wal_read_error(disk_wal(c->args.disk)));
            break;
        }
        tail = xreallocarray(tail, count + chunk.count, sizeof(*tail));
        for (size_t i = 0; i < chunk.count; i++) {
            const struct wal_entry *w = &chunk.entries[i];

            tail[count++] =
                raft_entry_new(w->index, w->term, (enum raft_entry_type)w->type, w->data);
        }
        from += chunk.count;
    }
    wal_entries_fini(&chunk);
    *ret = tail;
    *ret_count = count;
    return e;
}

/* How far the log counts as executed, going by the applied index that stored reported. If the
 * log has another entry there, or none, stored activated a snapshot whose marker was never
 * written. Then no entry above the commit index counts, and keyspace/feed.c lets the core jump. */
static uint64_t executed_here(const struct consensus *c, const struct proto_hello *hello,
                              const struct wal_info *info)
{
    uint64_t index = hello->applied_index, commit = info->hard_state.commit, term;

    if (index > info->last_index)
        return commit;
    if (index > commit && wal_entry_term(disk_wal(c->args.disk), index, &term) == 0 &&
        term != hello->applied_term)
        return commit;
    return index;
}

static int restore_core(struct consensus *c, const struct proto_hello *hello,
                        const struct raft_conf *conf)
{
    const struct wal_info *info = wal_info(disk_wal(c->args.disk));
    struct raft_restore restore = {
        .hard_state = {.term = info->hard_state.term,
                       .vote = info->hard_state.vote,
                       .commit = info->hard_state.commit},
        .conf = *conf,
        .applied_index = executed_here(c, hello, info),
        .first_index = info->first_index,
        .last_index = info->last_index,
    };
    struct raft_entry **tail = NULL;
    size_t count = 0;
    int e;

    /* The core needs the term before its first entry. Without a marker it skips one entry. */
    if (restore.first_index > 1 && wal_entry_term(disk_wal(c->args.disk), restore.first_index - 1,
                                                  &restore.before_term) != 0) {
        e = wal_entry_term(disk_wal(c->args.disk), restore.first_index, &restore.before_term);
        if (e != 0)
            return e;
        restore.first_index++;
    }
    assert(hello->applied_index + 1 >= restore.first_index);
    e = read_tail(c, MAX(MIN(info->hard_state.commit, info->last_index) + 1, restore.first_index),
                  &tail, &count);
    if (e == 0) {
        restore.tail = tail;
        restore.tail_count = count;
        e = raft_restore(c->raft, &restore);
        if (e != 0)
            log_error("the log and the keyspace contradict each other");
    }
    for (size_t i = 0; i < count; i++)
        raft_entry_unref(tail[i]);
    free(tail);
    return e;
}

static uint64_t random_seed(const struct consensus *c)
{
    uint64_t seed = 0;

    if (getrandom(&seed, sizeof(seed), 0) != (ssize_t)sizeof(seed))
        seed = loop_clock_ns() ^ c->args.self->generation;
    return seed ^ c->args.self->member_id;
}

void consensus_start(struct consensus *c, const struct proto_hello *hello,
                     const struct raft_conf *conf)
{
    const struct raftd_self *self = c->args.self;
    struct raft_config config = {
        .id = self->member_id,
        .seed = random_seed(c),
        .election_ticks = (uint32_t)self_election_ticks(self),
        .heartbeat_ticks = 1,
        .no_pre_vote = !self->conf->pre_vote,
        .committed_bytes_max = 2 << 20,
        .window_bytes = WINDOW_BYTES,
        .storage = {.user = c, .term = storage_term, .entries = storage_entries},
        .removal_target = self->conf->strict_reconfig_check ? proto_removal_target : NULL,
    };
    struct raft_status st;
    int e;

    assert(c->raft == NULL);
    c->raft = raft_new(&config);
    c->changed_ms = self_now_ms(self);
    e = restore_core(c, hello, conf);
    if (e != 0)
        daemon_fatal(self->daemon, "cannot start from the log: %s", strerror(-e));
    raft_get_status(c->raft, &st);
    log_info("member %016" PRIx64 " takes part at term %" PRIu64 ", log %" PRIu64 "..%" PRIu64 ", "
             "commit %" PRIu64 ", applied %" PRIu64,
             self->member_id, raft_get_term(c->raft), st.first_index, st.last_index,
             st.commit_index, hello->applied_index);
    /* This shortens the wait for the first election. Pre-vote protects a standing leader. */
    if (self->conf->initial_election_tick_advance && config.election_ticks > 2) {
        for (uint32_t i = 0; i < config.election_ticks - 2; i++)
            raft_tick(c->raft);
    }
}

/* ---- running ---- */

struct raft *consensus_raft(const struct consensus *c)
{
    return c->raft;
}

void consensus_arm(struct consensus *c)
{
    if (c->raft != NULL && !c->args.self->stopping)
        loop_hook_arm(c->work);
}

bool consensus_is_leader(const struct consensus *c)
{
    return c->raft != NULL && raft_get_state(c->raft) == RAFT_LEADER;
}

const struct raft_status *consensus_status(const struct consensus *c)
{
    return &c->status;
}

void consensus_refresh(struct consensus *c)
{
    raft_get_status(c->raft, &c->status);
}

void consensus_note_leader(struct consensus *c)
{
    raft_id leader = raft_leader(c->raft);

    if (leader == c->known_leader)
        return;
    if (leader != 0) {
        log_info("leader of term %llu is member %016llx%s (elected leader)",
                 (unsigned long long)raft_get_term(c->raft), (unsigned long long)leader,
                 leader == c->args.self->member_id ? ", this one" : "");
        c->leader_changes++;
    } else {
        log_info("no leader at term %llu", (unsigned long long)raft_get_term(c->raft));
    }
    c->known_leader = leader;
    c->changed_ms = self_now_ms(c->args.self);
    c->leader_since_ns = leader != 0 ? clock_unix_ns() : 0;
}

bool consensus_lacks_quorum(const struct consensus *c)
{
    return c->raft != NULL && c->known_leader == 0 &&
           self_now_ms(c->args.self) - c->changed_ms >=
               QUORUM_TIMEOUTS * c->args.self->conf->election_ms;
}

uint64_t consensus_leader_changes(const struct consensus *c)
{
    return c->leader_changes;
}

int64_t consensus_leader_since_ns(const struct consensus *c)
{
    return c->leader_since_ns;
}
