/*
 * Whether a backup and the segments after it are of one history. Its writer has compared the head, but
 * a clone and its original can both go on from there before either one notices the other.
 */
#ifndef CONCLAVE_ARCHIVE_READER_JOIN_H
#define CONCLAVE_ARCHIVE_READER_JOIN_H

#include "archive/format/layout.h"

/* Sets *ret to the receipt of a segment with the next revision for which the backup's provenance does
 * not vouch, or to NULL. Returns 0, or -1 if the store fails. */
int join_find_unproven(struct store *store, const struct timeline *t, const struct backup *b,
                       const struct provenance *p, const struct receipt **ret, struct io_error *e);

#endif
