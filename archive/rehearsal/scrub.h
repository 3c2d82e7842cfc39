/* Reads a timeline's new objects and a share of all others in the location, to find those that are corrupt. */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_SCRUB_H
#define CONCLAVE_ARCHIVE_REHEARSAL_SCRUB_H

#include "archive/reader/reader.h"
#include "archive/format/findings.h"

/* Fills `number`, `damaged` and the `read_` fields of `f`, and its `damage` for a new fault. The timeline must
 * have a backup, and `dir` takes temporary files. Raises *ret_unjoined to the number of each backup
 * whose join with the segments is unproven. Returns 0, or -1 if the store fails. */
int scrub(struct reader *r, const struct timeline *t, const char *dir,
          const struct findings *previous, struct findings *f, int64_t *ret_unjoined,
          struct io_error *e);

#endif
