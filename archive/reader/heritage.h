/* Which copy of the CA belongs to a timeline's data. This needs the private key. */
#ifndef CONCLAVE_ARCHIVE_READER_HERITAGE_H
#define CONCLAVE_ARCHIVE_READER_HERITAGE_H

#include "archive/reader/reader.h"

/* Fills in `ca` of the timelines that do not name theirs, as far as the key opens their copies.
 * Once a timeline `is_chosen`, a failed read is only a warning. `dir` is for temporary files. */
enum status heritage_identify(struct reader *r, bool is_chosen, const char *dir,
                              struct io_error *e);

/* Appends the CA for any moment of a timeline, or nothing if no current one is stored. Explains on
 * stderr unless it is simply the timeline's own. */
enum status heritage_fetch(struct reader *r, const struct timeline *from, struct scratch *to,
                           struct io_error *e);

#endif
