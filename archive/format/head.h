/* The objects of a timeline that change. Functions return 0 or -1. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_HEAD_H
#define CONCLAVE_ARCHIVE_FORMAT_HEAD_H

#include "archive/format/series.h"

int head_get(struct store *store, const struct timeline_id *id, struct head *ret,
             struct io_error *e);
/* The same with fewer requests. If another member's write has failed, it can lag for a few calls. */
int head_poll(struct series *series, struct store *store, const struct timeline_id *id,
              struct head *ret, struct io_error *e);
int head_put(struct series *series, struct store *store, const struct timeline_id *id,
             const struct head *head, struct io_error *e);

/* A revision of the history that has this backup. Only `revision`, `tail`, `made_ms` and
 * `provenance` are used. The witness of another backup is IO_NOT_FOUND, unless the name is NULL. */
int witness_get(struct store *store, const struct timeline_id *id, const char *backup_name,
                struct head *ret, struct io_error *e);
int witness_poll(struct series *series, struct store *store, const struct timeline_id *id,
                 const char *backup_name, struct head *ret, struct io_error *e);
int witness_put(struct series *series, struct store *store, const struct timeline_id *id,
                const char *backup_name, const struct head *witness, struct io_error *e);

/* "MEMBER-TIME" of a member that makes a backup, or "". The timeline's backups must be loaded. */
int claim_get(struct series *series, struct store *store, const struct timeline *t,
              struct name *ret, struct io_error *e);
int claim_put(struct series *series, struct store *store, const struct timeline_id *id,
              uint64_t member_id, struct io_error *e);
int claim_clear(struct series *series, struct store *store, const struct timeline_id *id,
                struct io_error *e);

#endif
