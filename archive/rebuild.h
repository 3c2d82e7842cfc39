/* Writes the snapshot file of a backup with later revisions. Equal input gives equal bytes. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_H
#define CONCLAVE_ARCHIVE_REBUILD_H

#include "archive/base.h"
#include "archive/lease_set.h"
#include "archive/replay.h"

/* Returns 0 or -1. */
int rebuild_write(const struct base *base, struct replay *replay, const struct lease_set *leases,
                  struct scratch *out, struct io_error *e);

#endif
