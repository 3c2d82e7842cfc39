/* Appends committed entries that make this member the only voter, before the core reads the log. */
#include "raftd/birth/force_new_cluster.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/layout.h"
#include "lib/datadir/rescue_request.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/recovery.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/members/table.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

/* A crash can leave stored ahead of the log. The log must then go on from stored's state, or new
 * entries would get indexes that stored has already executed. */
static bool is_behind_stored(const struct wal *wal, const struct proto_hello *hello)
{
    uint64_t term;

    return hello->applied_index > wal_info(wal)->hard_state.commit &&
           (wal_entry_term(wal, hello->applied_index, &term) != 0 || term != hello->applied_term);
}

/* Finds the last entry to keep and brings `members` up to it. The commit index on disk lags
 * behind the acknowledged writes, so the whole log is kept, up to an uncommitted removal of this
 * member. */
static int find_kept_log(struct wal *wal, const struct proto_hello *hello, uint64_t member_id,
                         struct raftd_members *members, uint64_t *ret_last)
{
    const struct wal_info *info = wal_info(wal);
    CLEANUP(wal_entries_fini) struct wal_entries old = WAL_ENTRIES_INIT;
    uint64_t index = MAX(hello->applied_index + 1, info->first_index);

    while (index <= info->last_index) {
        int e = wal_read_entries(wal, index, info->last_index, 1 << 20, &old);

        if (e != 0)
            return e;
        for (size_t k = 0; k < old.count; k++, index++) {
            struct proto_payload payload;
            struct proto_conf_change change;

            if (old.entries[k].type != RAFT_ENTRY_CONF ||
                proto_payload_decode(old.entries[k].data, &payload) != 0 ||
                proto_conf_change_decode(payload.body, &change) != 0)
                continue;
            if (index > info->hard_state.commit && change.op == PROTO_CONF_REMOVE &&
                change.member.id == member_id) {
                *ret_last = index - 1;
                return 0;
            }
            raftd_members_apply(members, &change);
        }
    }
    *ret_last = info->last_index;
    return 0;
}

static void encode_change(struct buf *out, enum proto_conf_op op, uint64_t member_id)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    proto_conf_change_encode(&body, &(struct proto_conf_change){.op = op, .member.id = member_id});
    proto_payload_encode(
        out, &(struct proto_payload){.kind = PROTO_KIND_CONF_CHANGE, .body = buf_bytes(&body)});
}

/* Commits the log up to `last`, and the changes behind it. A learner is promoted first, because the
 * last voter cannot be removed. */
static int append_changes(struct wal *wal, const struct wal_snapshot *marker, uint64_t last,
                          const struct raftd_member *own, const uint64_t *others, size_t count,
                          bool is_rescue)
{
    struct wal_hard_state hs = wal_info(wal)->hard_state;
    struct buf data[RAFT_MEMBERS_MAX + 1] = {0};
    struct wal_entry entries[RAFT_MEMBERS_MAX + 1];
    struct wal_batch batch = {.snapshot = marker, .entries = entries, .hard_state = &hs};
    size_t change_count;
    int e;

    if (marker != NULL)
        hs.term = MAX(hs.term, marker->term);
    if (own->is_learner)
        encode_change(&data[batch.entry_count++], PROTO_CONF_PROMOTE, own->id);
    for (size_t i = 0; i < count; i++)
        encode_change(&data[batch.entry_count++], PROTO_CONF_REMOVE, others[i]);
    change_count = batch.entry_count;
    if (is_rescue)
        proto_recovery_encode_entry(&data[batch.entry_count++], &(struct proto_recovery){0});
    for (size_t i = 0; i < batch.entry_count; i++)
        entries[i] =
            (struct wal_entry){.index = last + 1 + i,
                               .term = hs.term,
                               .type = i < change_count ? RAFT_ENTRY_CONF : RAFT_ENTRY_NORMAL,
                               .data = buf_bytes(&data[i])};
    hs.commit = last + batch.entry_count;
    if (change_count != 0)
        log_warn("force-new-cluster: %sremoving %zu other members at index %" PRIu64,
                 own->is_learner ? "promoting this learner and " : "", count, last + change_count);
    e = wal_append(wal, &batch, true);
    for (size_t i = 0; i < batch.entry_count; i++)
        buf_fini(&data[i]);
    return e;
}

void force_new_cluster(const struct raftd_self *self, struct disk *disk,
                       const struct proto_hello *hello)
{
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    CLEANUP(freep) char *mark = xasprintf("%s/" DATA_RESCUE_MARK, disk_member_dir(disk));
    const struct wal_snapshot marker = {hello->applied_index, hello->applied_term,
                                        hello->conf_state};
    struct wal *wal = disk_wal(disk);
    bool is_behind = is_behind_stored(wal, hello);
    uint64_t last = hello->applied_index, others[RAFT_MEMBERS_MAX];
    const struct raftd_member *own;
    size_t count = 0;
    int e = raftd_members_load(&members, hello->conf_state);

    if (e == 0 && !is_behind)
        e = find_kept_log(wal, hello, self->member_id, &members, &last);
    if (e != 0)
        daemon_fatal(self->daemon, "force-new-cluster: %s", strerror(-e));
    own = raftd_members_find(&members, self->member_id);
    if (own == NULL || own->removed)
        daemon_fatal(self->daemon,
                     "force-new-cluster: this member %s. Nothing was changed. Use another "
                     "member, or restore a backup",
                     own != NULL ? "was removed from its cluster"
                                 : "never caught up with its cluster, so its data is incomplete");
    for (size_t i = 0; i < members.count; i++)
        if (!members.list[i].removed && &members.list[i] != own)
            others[count++] = members.list[i].id;
    identity_begin_force(disk_identity(disk), others, count);
    e = append_changes(wal, is_behind ? &marker : NULL, last, own, others, count,
                       datadir_has(disk_member_dir(disk), DATA_RESCUE_MARK));
    if (e != 0)
        daemon_fatal(self->daemon, "force-new-cluster: %s", strerror(-e));
    identity_end_force(disk_identity(disk));
    (void)rmdir(mark);
}
