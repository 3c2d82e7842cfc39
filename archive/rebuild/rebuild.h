/* Writes the snapshot file of a backup with later revisions. Equal input gives equal bytes. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_REBUILD_H
#define CONCLAVE_ARCHIVE_REBUILD_REBUILD_H

#include "archive/format/base.h"
#include "archive/format/lease_set.h"
#include "archive/reader/replay.h"

/* Returns 0 or -1. */
int rebuild_write(const struct base *base, struct replay *replay, const struct lease_set *leases,
                  struct scratch *out, struct io_error *e);

#endif
