/* Writes the snapshot file of a backup with later revisions. Equal input gives equal bytes. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_H
#define CONCLAVE_ARCHIVE_REBUILD_H

#include "archive/base.h"
#include "archive/replay.h"

enum { REBUILD_TTL_UNKNOWN_S = 60 };

/* *ret_guessed counts the leases whose TTL was unknown. Returns 0 or -1. */
int rebuild_write(const struct base *base, struct replay *replay, struct scratch *out,
                  size_t *ret_guessed, struct io_error *e);

#endif
