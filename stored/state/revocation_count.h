/*
 * Counts the announcements of revoked tokens, across restarts of stored. gatewayd counts those that it
 * receives, and so notices when it has missed one. The count is a file in the run directory, which
 * lasts as long as any gatewayd. Both functions block.
 */
#ifndef CONCLAVE_STORED_STATE_REVOCATION_COUNT_H
#define CONCLAVE_STORED_STATE_REVOCATION_COUNT_H

#include <stdint.h>

struct revocation_count {
    uint64_t count;
    uint64_t index; /* of the last entry that was counted */
};

/* Without a file, the count begins at a value that no gatewayd has reached. */
struct revocation_count revocation_count_load(const char *run_dir);
void revocation_count_save(const char *run_dir, struct revocation_count count); /* logs a failure */

#endif
