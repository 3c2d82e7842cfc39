/* Tells a single snapshot, which may have any name, from the location of an archive. */
#ifndef CONCLAVE_ARCHIVE_READER_LONE_FILE_H
#define CONCLAVE_ARCHIVE_READER_LONE_FILE_H

#include "archive/store/store.h"

/* Whether `location` names one object. Returns -1 only if the store is unavailable; other errors
 * recur when the caller reads. */
int lone_file_probe(const char *location, const struct store_options *access, bool *ret,
                    struct io_error *e);
/* For a location without a timeline: adds to `e` what could be restored instead. */
void lone_file_suggest(struct store *store, struct io_error *e);

#endif
