/*
 * Verifies the segments of an open log in steps: every record's checksum, and the chain that shows
 * that none is missing. A pass covers what was written when it began. It has its own copy of all
 * that it needs, so its steps may run on any thread while the log is in use.
 */
#ifndef CONCLAVE_WAL_VERIFY_H
#define CONCLAVE_WAL_VERIFY_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/wal/wal.h"

struct wal_verify;

/* On the log's own thread. `io` is borrowed, and is only read from. */
struct wal_verify *wal_verify_new(const struct wal *w, const struct wal_io *io);
void wal_verify_free(struct wal_verify *v); /* accepts NULL */

/* Verifies about `bytes`. Returns 1 if more is left, 0 at the end, -EBADMSG for a segment that is
 * corrupt, unreadable or missing, or another negative errno. A failed step can be repeated. */
int wal_verify_step(struct wal_verify *v, uint64_t bytes, struct wal_error *err);
/* On the log's own thread, between steps. Skips the segments that were trimmed meanwhile, and
 * returns whether there were any; the failure of the last step then means nothing. */
bool wal_verify_skip_trimmed(struct wal_verify *v, const struct wal *w);
/* On the log's own thread, after a failed step. The index to which a trim removes the segment of
 * that step; 0 if it is the newest one. */
uint64_t wal_verify_index_after(const struct wal_verify *v, const struct wal *w);
uint64_t wal_verify_bytes(const struct wal_verify *v); /* verified so far */

#endif
