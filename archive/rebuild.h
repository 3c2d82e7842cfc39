/* Writes the snapshot file of a backup with later revisions. Equal input gives equal bytes. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_H
#define CONCLAVE_ARCHIVE_REBUILD_H

#include "archive/lease_replay.h"

enum { REBUILD_TTL_UNKNOWN_S = 60 };

struct rebuild_guesses {
    size_t count;           /* of the leases whose TTL is not certain */
    size_t unfounded_count; /* of those for whose ID the archive has no TTL at all */
};

/* Adds to *ret. Returns 0 or -1. */
int rebuild_write(const struct base *base, struct replay *replay, const struct lease_replay *leases,
                  struct scratch *out, struct rebuild_guesses *ret, struct io_error *e);

#endif
