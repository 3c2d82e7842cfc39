/* Removes old objects of one timeline, after a new backup was verified. */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_RETENTION_H
#define CONCLAVE_ARCHIVE_UPLOAD_RETENTION_H

#include "archive/format/layout.h"

/* Keeps `keep` scheduled backups, and all that is needed from the oldest one on. Returns 0 or -1. */
int retention_apply(struct store *store, const struct timeline_id *id, int64_t keep,
                    struct io_error *e);

#endif
