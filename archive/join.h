/*
 * Whether a backup and the segments after it are of one history. Its writer has compared the head, but
 * a clone and its original can both go on from there before either one notices the other.
 */
#ifndef CONCLAVE_ARCHIVE_JOIN_H
#define CONCLAVE_ARCHIVE_JOIN_H

#include "archive/base.h"
#include "archive/replay.h"

/* Whether the manifest and the receipts leave that open. An election at the time is enough. */
bool join_is_doubtful(const struct timeline *t, const struct backup *b, const struct manifest *m);
/* After replay_collect. Unless the backup's provenance vouches for the next segment, this compares the
 * backup with the segments that precede it. */
enum status join_check(struct reader *reader, const struct plan *plan, const struct base *base,
                       const struct manifest *m, const struct replay *replay, struct io_error *e);

#endif
