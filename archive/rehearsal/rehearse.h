/* The rehearsal, for a command that cannot rely on an earlier one. */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_REHEARSE_H
#define CONCLAVE_ARCHIVE_REHEARSAL_REHEARSE_H

#include "archive/commands.h"
#include "archive/format/layout.h"

/* Reads all that the newest state needs, and stores nothing. Returns 0 if that is intact, or -1. */
int rehearse_newest(const struct arguments *a, const struct timeline_id *id, struct io_error *e);

#endif
