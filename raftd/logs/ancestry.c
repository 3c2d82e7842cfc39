/* The file is written only once there is a leader, because a start that is refused must change none. */
#include "raftd/logs/ancestry.h"

#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd_conf.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { RETRY_MS = 1000 };

void ancestry_init(struct ancestry *a, const struct raftd_self *self, const struct disk *disk)
{
    const struct wal *wal = disk_wal(disk);
    uint64_t supervisor = daemon_common(self->daemon)->supervisor_id;

    *a = (struct ancestry){.self = self, .disk = disk, .predecessors.supervisor = supervisor};
    pthread_mutex_init(&a->lock, NULL);
    pthread_mutex_init(&a->file_lock, NULL);
    if (wal == NULL)
        return;
    predecessors_read(disk_member_dir(disk), wal_info(wal)->last_index, supervisor,
                      &a->predecessors);
}

/* Returns whether the list has changed. A leader's process is known only once it has been dialled, which
 * may be after its last entry has arrived. */
static bool follow_leader(struct ancestry *a, const struct raft *raft, uint64_t leader,
                          const struct raft_ready *rd)
{
    struct raft_status status;
    raft_term term;

    if (rd->has_snapshot) {
        predecessors_replace(&a->predecessors, leader, rd->snapshot->index);
        return true;
    }
    if (rd->entry_count > 0)
        return predecessors_follow(&a->predecessors, leader, rd->entries[0]->index - 1);
    if (leader == 0 || leader == a->predecessors.leader)
        return false;
    raft_get_status(raft, &status);
    return raft_log_term(raft, status.last_index, &term) == 0 && term == status.term &&
           predecessors_follow(&a->predecessors, leader, status.last_index);
}

bool ancestry_note_ready(struct ancestry *a, const struct raft *raft, const struct peers *peers,
                         const struct raft_ready *rd)
{
    bool changes_log = rd->has_snapshot || rd->entry_count > 0;
    bool has_changed =
        follow_leader(a, raft, peers != NULL ? peers_process(peers, raft_leader(raft)) : 0, rd);

    if (has_changed ||
        (atomic_load(&a->has_failed) && self_now_ms(a->self) >= a->handed_over_ms + RETRY_MS))
        a->is_handed_over = false;
    if (a->is_handed_over || (!changes_log && raft_leader(raft) == 0))
        return false;
    pthread_mutex_lock(&a->lock);
    a->to_write = a->predecessors;
    pthread_mutex_unlock(&a->lock);
    a->is_handed_over = true;
    a->handed_over_ms = self_now_ms(a->self);
    if (rd->has_snapshot)
        ancestry_write(a);
    return !rd->has_snapshot;
}

void ancestry_write(void *ancestry)
{
    struct ancestry *a = ancestry;
    struct predecessors list;
    int e;

    pthread_mutex_lock(&a->file_lock);
    pthread_mutex_lock(&a->lock);
    list = a->to_write;
    pthread_mutex_unlock(&a->lock);
    e = predecessors_write(disk_member_dir(a->disk), &list, a->self->process,
                           !a->self->conf->unsafe_no_fsync);
    if (!atomic_exchange(&a->has_failed, e != 0) && e != 0)
        log_warn("cannot write %s/" DATA_PREDECESSORS ": %s", disk_member_dir(a->disk),
                 strerror(-e));
    pthread_mutex_unlock(&a->file_lock);
}
