/* The file is written only once there is a leader, because a start that is refused must change none. */
#include "raftd/logs/ancestry.h"

#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/raftd_conf.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { RETRY_MS = 1000 };

void ancestry_init(struct ancestry *a, const struct raftd_self *self, const struct disk *disk)
{
    const struct wal *wal = disk_wal(disk);
    uint64_t supervisor = daemon_common(self->daemon)->supervisor_id;

    *a = (struct ancestry){.self = self, .disk = disk, .predecessors.supervisor = supervisor};
    if (wal == NULL)
        return;
    predecessors_read(disk_member_dir(disk), wal_info(wal)->last_index, supervisor,
                      &a->predecessors);
    a->commit_index = wal_info(wal)->hard_state.commit;
}

void ancestry_note_ready(struct ancestry *a, const struct raft *raft, const struct raft_ready *rd)
{
    bool changes_log = rd->has_snapshot || rd->entry_count > 0;
    bool is_cut = changes_log && predecessors_limit(&a->predecessors,
                                                    rd->has_snapshot ? a->commit_index
                                                                     : rd->entries[0]->index - 1);
    int e;

    if (rd->has_hard_state)
        a->commit_index = rd->hard_state.commit;
    a->is_written = a->is_written && !is_cut;
    if (a->is_written || (!changes_log && raft_leader(raft) == 0) ||
        self_now_ms(a->self) < a->retry_ms)
        return;
    e = predecessors_write(disk_member_dir(a->disk), &a->predecessors, a->self->process,
                           !a->self->conf->unsafe_no_fsync);
    if (e != 0 && a->retry_ms == 0)
        log_warn("cannot write %s/" DATA_PREDECESSORS ": %s", disk_member_dir(a->disk),
                 strerror(-e));
    a->is_written = e == 0;
    a->retry_ms = e == 0 ? 0 : self_now_ms(a->self) + RETRY_MS;
}
