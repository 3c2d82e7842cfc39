/* Applies the committed membership changes to the member list of the newest snapshot marker. */
#include "raftd/repair/logged_state.h"

#include <assert.h>
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "raftd/consensus/disk.h"
#include "raftd/members/table.h"
#include "raftd/wal/wal.h"

enum { READ_BYTES = 1 << 20 };

static void apply(struct raftd_members *table, const struct wal_entry *entry)
{
    struct proto_payload payload;
    struct proto_conf_change change;

    if (entry->type == RAFT_ENTRY_CONF && proto_payload_decode(entry->data, &payload) == 0 &&
        proto_conf_change_decode(payload.body, &change) == 0)
        raftd_members_apply(table, &change);
}

void logged_state_read(struct disk *disk, struct buf *members, struct proto_hello *ret)
{
    CLEANUP(raftd_members_fini) struct raftd_members table = {0};
    CLEANUP(wal_entries_fini) struct wal_entries chunk = WAL_ENTRIES_INIT;
    struct wal *wal = disk_wal(disk);
    const struct wal_info *info = wal_info(wal);
    uint64_t index = info->snapshot.index, term = info->snapshot.term;

    if (raftd_members_load(&table, info->snapshot.conf) != 0)
        disk_report_corruption(disk, "the snapshot marker has no valid member list");
    while (index < info->hard_state.commit) {
        if (wal_read_entries(wal, index + 1, info->hard_state.commit, READ_BYTES, &chunk) != 0)
            disk_report_corruption(disk, wal_read_error(wal));
        assert(chunk.count != 0);
        assert(chunk.entries[0].index == index + 1);
        for (size_t i = 0; i < chunk.count; i++)
            apply(&table, &chunk.entries[i]);
        index += chunk.count;
        term = chunk.entries[chunk.count - 1].term;
    }
    /* The core starts as if this were applied, so it must not include an uncommitted entry. */
    assert(index == MAX(info->snapshot.index, info->hard_state.commit));
    raftd_members_encode(&table, members);
    *ret = (struct proto_hello){
        .applied_index = index, .applied_term = term, .conf_state = buf_bytes(members)};
}
