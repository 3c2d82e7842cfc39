/* Appends committed entries that remove the other members, before the core reads the log. */
#include "raftd/birth/force_new_cluster.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/members/table.h"
#include "raftd/wal/wal.h"

/* A crash can leave stored ahead of the log. The log must then go on from stored's state, or new
 * entries would get indexes that stored has already executed. */
static int align_log_with_stored(struct wal *wal, const struct proto_hello *hello)
{
    struct wal_hard_state hs = wal_info(wal)->hard_state;
    struct wal_snapshot marker = {
        .index = hello->applied_index, .term = hello->applied_term, .conf = hello->conf_state};
    uint64_t term;

    if (marker.index <= hs.commit ||
        (wal_entry_term(wal, marker.index, &term) == 0 && term == marker.term))
        return 0;
    hs.commit = marker.index;
    hs.term = MAX(hs.term, marker.term);
    return wal_append(wal, &(struct wal_batch){.snapshot = &marker, .hard_state = &hs}, true);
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

int force_new_cluster_log(struct wal *wal, const struct proto_hello *hello, uint64_t member_id)
{
    struct wal_hard_state hs;
    struct raftd_members members = {0};
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    struct wal_entry *entries;
    size_t count = 0, *ends;
    int e = align_log_with_stored(wal, hello);

    if (e != 0)
        return e;
    hs = wal_info(wal)->hard_state;
    raftd_members_load(&members, hello->conf_state);
    e = find_kept_log(wal, hello, member_id, &members, &hs.commit);
    if (e != 0)
        goto out;
    entries = xcalloc(members.count + 1, sizeof(*entries));
    ends = xcalloc(members.count + 1, sizeof(*ends));
    for (size_t i = 0; i < members.count; i++) {
        CLEANUP(buf_fini) struct buf body = BUF_INIT;
        struct proto_conf_change change = {.op = PROTO_CONF_REMOVE,
                                           .member = {.id = members.list[i].id}};
        struct proto_payload payload = {.kind = PROTO_KIND_CONF_CHANGE};

        if (members.list[i].removed || members.list[i].id == member_id)
            continue;
        proto_conf_change_encode(&body, &change);
        payload.body = buf_bytes(&body);
        proto_payload_encode(&data, &payload);
        ends[count++] = data.len;
    }
    for (size_t i = 0; i < count; i++) {
        size_t start = i != 0 ? ends[i - 1] : 0;

        entries[i] = (struct wal_entry){.index = hs.commit + 1 + i,
                                        .term = hs.term,
                                        .type = RAFT_ENTRY_CONF,
                                        .data = bytes_of(data.data + start, ends[i] - start)};
    }
    if (count != 0 || hs.commit != wal_info(wal)->hard_state.commit) {
        struct wal_batch batch = {.entries = entries, .entry_count = count, .hard_state = &hs};

        hs.commit += count;
        log_warn("force-new-cluster: removing %zu other members at index %" PRIu64, count,
                 hs.commit);
        e = wal_append(wal, &batch, true);
    }
    free(entries);
    free(ends);
out:
    raftd_members_fini(&members);
    return e;
}
