/* Markers and the usual beginning of the log advance whatever is held. The real beginning follows. */
#include "raftd/replication/retention.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/replication/catch_up.h"
#include "raftd/replication/readies.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { SNAPSHOT_COUNT_DEFAULT = 10000, CATCHUP_DEFAULT = 5000 };
/* The settings count entries, and 15,000 entries of 1 MB would fill 15 GB. The log is therefore
 * also compacted when it exceeds this much per entry that the settings allow, or the minimum. */
enum { LOG_BYTES_PER_ENTRY = 16 << 10, LOG_BYTES_MIN = 256 << 20 };

struct retention {
    struct retention_args args;
    uint64_t usual_index, dropped_index; /* up to which entries are to go, and have gone */
    uint64_t wanted_index;               /* of retention_drop_before */
};

struct retention *retention_new(const struct retention_args *args)
{
    struct retention *t = xcalloc(1, sizeof(*t));

    t->args = *args;
    return t;
}

void retention_free(struct retention *t)
{
    free(t);
}

void retention_drop_before(struct retention *t, uint64_t index)
{
    t->wanted_index = MAX(t->wanted_index, index);
}

static uint64_t log_bytes_max(uint64_t every, uint64_t keep)
{
    uint64_t entries = MIN(every, (uint64_t)UINT32_MAX) + MIN(keep, (uint64_t)UINT32_MAX);

    return MAX(entries * LOG_BYTES_PER_ENTRY, (uint64_t)LOG_BYTES_MIN);
}

/* Returns whether the usual log has become shorter. The log exceeds its size only from the start of a segment on,
 * so that a marker is not due at every tick. */
static bool advance_if_due(struct retention *t, uint64_t every, uint64_t keep)
{
    const struct wal *wal = disk_wal(t->args.disk);
    uint64_t marker_index = wal_info(wal)->snapshot.index;
    uint64_t index =
        MIN(feed_durable_index(t->args.feed), consensus_status(t->args.consensus)->stored_index);
    uint64_t excess_index = MAX(MIN(wal_index_of_tail(wal, log_bytes_max(every, keep)), index),
                                t->wanted_index <= index ? t->wanted_index : 0);

    if (index < marker_index || (index - marker_index < every && excess_index <= t->usual_index))
        return false;
    if (index > marker_index && !readies_write_marker(t->args.readies, index))
        return false;
    t->usual_index = MAX(t->usual_index, excess_index);
    if (index > keep)
        t->usual_index = MAX(t->usual_index, index - keep);
    return true;
}

/* Returns whether the log has reached its usual length by this. */
static bool drop_entries(struct retention *t, uint64_t held_index)
{
    uint64_t index = MIN(t->usual_index, MAX(held_index, t->wanted_index));

    if (index <= t->dropped_index || !readies_drop_entries(t->args.readies, index))
        return false;
    t->dropped_index = index;
    return index == t->usual_index;
}

void retention_run(struct retention *t)
{
    const struct raftd_conf *conf = t->args.self->conf;
    uint64_t every = conf->snapshot_count != 0 ? conf->snapshot_count : SNAPSHOT_COUNT_DEFAULT;
    uint64_t keep =
        conf->snapshot_catchup_entries != 0 ? conf->snapshot_catchup_entries : CATCHUP_DEFAULT;
    uint64_t held_index = catch_up_run(
        t->args.catch_up, &(struct catch_up_log){.usual_index = t->usual_index,
                                                 .usual_bytes = log_bytes_max(every, keep)});
    bool has_advanced = advance_if_due(t, every, keep);

    if (drop_entries(t, held_index) || has_advanced)
        log_info(
            "compacted the Raft log: the log begins at %" PRIu64 " (snapshot index %" PRIu64 ")",
            MAX(t->dropped_index, (uint64_t)1), wal_info(disk_wal(t->args.disk))->snapshot.index);
}
