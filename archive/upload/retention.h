/* Removes old objects of one timeline, after a new backup was verified. */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_RETENTION_H
#define CONCLAVE_ARCHIVE_UPLOAD_RETENTION_H

#include "archive/format/layout.h"

/* Keeps `keep` scheduled backups, and all that is needed from the oldest one on. Returns 0 or -1. */
int retention_apply(struct store *store, const struct timeline_id *id, int64_t keep,
                    struct io_error *e);
/* Retention after the backup `made` may have removed the backup `name` only if `keep` was at most the
 * result. That stays true of some listed backup, however often retention has run since. */
int64_t retention_count_later(const struct timeline *t, const char *name, bool is_access,
                              const struct backup *made);

#endif
