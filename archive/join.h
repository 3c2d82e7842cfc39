/*
 * Whether a backup and the segments after it are of one history. Its writer has compared the head, but
 * a clone and its original can both go on from there before either one notices the other.
 */
#ifndef CONCLAVE_ARCHIVE_JOIN_H
#define CONCLAVE_ARCHIVE_JOIN_H

#include "archive/base.h"
#include "archive/plan.h"

/* Whether the manifest and the receipts leave that open. An election at the time is enough. */
bool join_is_doubtful(const struct timeline *t, const struct backup *b, const struct manifest *m);
/* For a restore up to `revision`. Unless one leader has led both, this compares the backup with the
 * segments that precede it. `dir` takes temporary files. */
enum status join_check(struct reader *reader, const struct plan *plan, const struct base *base,
                       const struct manifest *m, int64_t revision, const char *dir,
                       struct io_error *e);

#endif
