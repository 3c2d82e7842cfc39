/* Saves the entries that a leader replaces, and has the keyspace replaced instead of a blind join. */
#include "raftd/replication/leader_guard.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/kept_entries.h"
#include "raftd/self.h"

enum {
    FAILURE_LOG_MS = 10000,
    PROOF_WAIT_MS = 3000, /* Claims and hashes come once a second. */
    /* If the quorum needs this member, each leader soon steps down. The wait has to outlast that. */
    WAIT_OUTLASTS_ELECTIONS = 4,
};

struct leader_guard {
    struct leader_guard_args args;
    /* Of the blind join that this member has last refused. */
    uint64_t join_index, refused_ms, replace_at_ms;
    struct log_pace failure_pace, source_pace;
};

struct leader_guard *leader_guard_new(const struct leader_guard_args *args)
{
    struct leader_guard *g = xcalloc(1, sizeof(*g));

    g->args = *args;
    return g;
}

void leader_guard_free(struct leader_guard *g)
{
    free(g);
}

/* The marks are durable before any entry is accepted, so no restart applies one to this keyspace. */
static int replace_keyspace(const struct leader_guard *g)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_DB, disk_member_dir(g->args.disk));
    CLEANUP(freep) char *why = xasprintf(
        "this member's log meets the leader's only at the compacted entry %" PRIu64, g->join_index);
    bool sync = !g->args.self->conf->unsafe_no_fsync;
    int e = kept_entries_save(g->args.disk, feed_durable_index(g->args.feed) + 1);

    if (e == 0)
        e = finding_write(db, DATA_KEEP_MARK, ROLLBACK_IS_POSSIBLE_TEXT, sync);
    if (e == 0)
        e = finding_write(db, DATA_CORRUPT_MARK, why, sync);
    if (e == 0)
        stored_link_send(g->args.stored, PROTO_DISCARD, 0, bytes_str(why));
    return e;
}

/* The entries of another history could overwrite or compact the only copy of some writes. Returns -EAGAIN
 * until the histories are known to be the same, or the keyspace is under repair. */
static int refuse_blind_join(struct leader_guard *g, uint64_t leader)
{
    uint64_t index = forks_find_blind_join(g->args.forks, leader);
    uint64_t now = self_now_ms(g->args.self);
    uint64_t pause_max_ms =
        PROOF_WAIT_MS + (uint64_t)WAIT_OUTLASTS_ELECTIONS * g->args.self->conf->election_ms;
    bool has_source;
    int e;

    if (index == 0 ||
        hashes_is_confirmed_since(g->args.hashes, index,
                                  forks_in_contact_since_ms(g->args.forks, leader)) ||
        g->args.is_keyspace_safe(g->args.user, leader)) {
        g->join_index = 0;
        return 0;
    }
    has_source = g->args.has_source(g->args.user);
    if (!has_source && index == g->join_index &&
        log_pace_every(&g->source_pace, FAILURE_LOG_MS, now, NULL))
        log_warn("this member does not follow the leader, which may lack some of its writes, "
                 "until another member has a healthy keyspace");
    if (!has_source || index != g->join_index || now - g->refused_ms > pause_max_ms)
        g->replace_at_ms = now + PROOF_WAIT_MS;
    g->join_index = index;
    g->refused_ms = now;
    if (now < g->replace_at_ms)
        return -EAGAIN;
    g->replace_at_ms = now + PROOF_WAIT_MS;
    e = replace_keyspace(g);
    return e != 0 ? e : -EAGAIN;
}

static int keep_replaced_entries(const struct leader_guard *g, const struct raft_msg *append)
{
    const struct raft *raft = consensus_raft(g->args.consensus);
    raft_term term;

    if (raft_log_term(raft, append->log_index, &term) != 0 || term != append->log_term)
        return 0;
    for (size_t i = 0; i < append->entry_count; i++) {
        const struct raft_entry *e = append->entries[i];

        if (raft_log_term(raft, e->index, &term) != 0)
            return 0;
        if (term != e->term)
            return forks_may_lack_own_writes(g->args.forks, append->from)
                       ? kept_entries_save(g->args.disk, e->index)
                       : 0;
    }
    return 0;
}

/* Each message counts that can make its sender the leader, or can let this member serve a read. */
bool leader_guard_admits(struct leader_guard *g, const struct raft_msg *m)
{
    int e;

    if ((m->type != RAFT_MSG_APPEND && m->type != RAFT_MSG_HEARTBEAT &&
         m->type != RAFT_MSG_COMMIT && m->type != RAFT_MSG_READ_INDEX_RESP) ||
        m->term < raft_get_term(consensus_raft(g->args.consensus)))
        return true;
    e = refuse_blind_join(g, m->from);
    if (e == 0 && m->type == RAFT_MSG_APPEND)
        e = keep_replaced_entries(g, m);
    if (e != 0 && e != -EAGAIN &&
        log_pace_every(&g->failure_pace, FAILURE_LOG_MS, self_now_ms(g->args.self), NULL))
        log_error("this member does not follow the leader, which may lack some of its writes, "
                  "because it cannot keep them in %s: %s",
                  disk_member_dir(g->args.disk), strerror(-e));
    return e == 0;
}
