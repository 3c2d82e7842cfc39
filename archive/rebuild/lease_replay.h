/* Finds the leases of a fetch's moment, from those of its backup and the lease logs. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_LEASE_REPLAY_H
#define CONCLAVE_ARCHIVE_REBUILD_LEASE_REPLAY_H

#include "archive/format/base.h"
#include "archive/format/lease_set.h"
#include "archive/reader/replay.h"

enum lease_record {
    LEASES_EXACT,
    LEASES_UNRECORDED, /* Release 0.3.0 has archived the moment. */
    LEASES_MISSING,
};

struct lease_replay {
    enum lease_record record;
    struct lease_set set; /* the leases of the moment, or else the last known ones, */
    int64_t revision;     /* which are those of this revision */
    bool differs;         /* from the backup's, perhaps */
    uint64_t later_index; /* of the last change that follows the moment's revision; 0: none */
    enum status refusal;
    struct io_error why; /* they are missing, and what can be restored instead */
};

/* Follows replay_collect. Missing leases are no failure. */
enum status lease_replay_collect(struct reader *reader, const struct plan *plan,
                                 const struct base *base, const struct manifest *manifest,
                                 const struct replay *replay, struct lease_replay *ret,
                                 struct io_error *e);

#endif
