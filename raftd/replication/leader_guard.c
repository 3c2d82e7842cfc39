/*
 * Saves the entries that a leader replaces, and suspects the keyspace after a blind join. The suspicion is
 * stored as the keyspace's mark KEEP, so it ends with that keyspace, and a repair keeps the keyspace.
 */
#include "raftd/replication/leader_guard.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/kept_entries.h"
#include "raftd/self.h"

enum { FAILURE_LOG_MS = 10000 };
#define SUSPECT_TEXT "its history could not be compared with the leader's at entry "

struct leader_guard {
    struct leader_guard_args args;
    char *db_dir;
    bool has_mark;
    struct log_pace failure_pace;
};

static void begin_suspicion(struct leader_guard *g, uint64_t index)
{
    log_info("this member's log meets the leader's only at the compacted entry %" PRIu64
             ", so linearizable reads and writes wait until a majority has its chain hash",
             index);
    hashes_suspect(g->args.hashes, index);
    g->has_mark = true;
}

struct leader_guard *leader_guard_new(const struct leader_guard_args *args)
{
    struct leader_guard *g = xcalloc(1, sizeof(*g));
    CLEANUP(freep) char *mark = NULL;

    g->args = *args;
    g->db_dir = xasprintf("%s/" DATA_DB, disk_member_dir(args->disk));
    mark = finding_read(g->db_dir, DATA_KEEP_MARK);
    g->has_mark = mark != NULL && bytes_has_prefix(bytes_str(mark), BYTES_LIT(SUSPECT_TEXT));
    /* A forced start makes this history the right one, and may never reach that index. */
    if (g->has_mark && !identity_is_forcing(disk_identity(args->disk)))
        begin_suspicion(g, strtoull(mark + strlen(SUSPECT_TEXT), NULL, 10));
    return g;
}

void leader_guard_free(struct leader_guard *g)
{
    if (g != NULL)
        free(g->db_dir);
    free(g);
}

static int suspect_after_blind_join(struct leader_guard *g, uint64_t leader)
{
    uint64_t index = forks_find_blind_join(g->args.forks, leader);
    CLEANUP(freep) char *text = NULL;
    int e;

    if (index == 0 || hashes_is_suspect(g->args.hashes) ||
        hashes_confirmed_index(g->args.hashes) >= index ||
        g->args.is_keyspace_safe(g->args.user, leader))
        return 0;
    text = xasprintf(SUSPECT_TEXT "%" PRIu64 ". If disks were rolled back, it may have writes that "
                                  "the cluster lacks (docs/repair.md). Otherwise delete it",
                     index);
    e = finding_write(g->db_dir, DATA_KEEP_MARK, text, !g->args.self->conf->unsafe_no_fsync);
    if (e == 0)
        begin_suspicion(g, index);
    return e;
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

/* Each message that can make its sender the leader counts, because requests go to the leader at once. */
bool leader_guard_admits(struct leader_guard *g, const struct raft_msg *m)
{
    int e;

    if ((m->type != RAFT_MSG_APPEND && m->type != RAFT_MSG_HEARTBEAT &&
         m->type != RAFT_MSG_COMMIT) ||
        m->term < raft_get_term(consensus_raft(g->args.consensus)))
        return true;
    e = suspect_after_blind_join(g, m->from);
    if (e == 0 && m->type == RAFT_MSG_APPEND)
        e = keep_replaced_entries(g, m);
    if (e != 0 && log_pace_every(&g->failure_pace, FAILURE_LOG_MS, self_now_ms(g->args.self), NULL))
        log_error("this member does not follow the leader, which may lack some of its writes, "
                  "because it cannot keep them in %s: %s",
                  disk_member_dir(g->args.disk), strerror(-e));
    return e == 0;
}

void leader_guard_tick(struct leader_guard *g)
{
    if (!g->has_mark || hashes_is_suspect(g->args.hashes))
        return;
    finding_remove(g->db_dir, DATA_KEEP_MARK);
    g->has_mark = false;
}
