/* The objects of a timeline that change. Functions return 0 or -1. */
#ifndef CONCLAVE_ARCHIVE_HEAD_H
#define CONCLAVE_ARCHIVE_HEAD_H

#include "archive/layout.h"

int head_get(struct store *store, const struct timeline_id *id, struct head *ret,
             struct io_error *e);
int head_put(struct store *store, const struct timeline_id *id, const struct head *head,
             struct io_error *e);

/* A revision of the history that has this backup. Only `revision`, `tail` and `made_ms` are used.
 * The witness of another backup is IO_NOT_FOUND. */
int witness_get(struct store *store, const struct timeline_id *id, const char *backup_name,
                struct head *ret, struct io_error *e);
int witness_put(struct store *store, const struct timeline_id *id, const char *backup_name,
                const struct head *witness, struct io_error *e);

#endif
