/* Infers the leases of a moment that no lease log covers, from the last known ones and the keys. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_LEASE_INFER_H
#define CONCLAVE_ARCHIVE_REBUILD_LEASE_INFER_H

#include "archive/rebuild/lease_replay.h"

enum { LEASE_INFER_UNKNOWN_TTL_S = 60 };

/* The leases with keys whose TTL is not certain. */
struct lease_guesses {
    size_t count;
    int64_t example_id;
};

/* Follows replay_read_on, and changes `leases->set`. Returns 0 or -1. */
int lease_infer(const struct base *base, struct replay *replay, struct lease_replay *leases,
                struct lease_guesses *ret, struct io_error *e);

#endif
