/* Takes a snapshot of this host's member. */
#ifndef CONCLAVE_ARCHIVE_SITE_CAPTURE_H
#define CONCLAVE_ARCHIVE_SITE_CAPTURE_H

#include "lib/bbolt/snapshot_file.h"
#include "lib/stream/source.h"

/* Maps a file that has no name any more. `dir` is replaced and removed. Blocks. Returns 0 or -1. */
int capture_snapshot(const char *endpoint, const char *dir, struct snapshot_file *ret,
                     struct io_error *e);

#endif
