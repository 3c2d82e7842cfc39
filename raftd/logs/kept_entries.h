/* Saves the clients' requests in entries that a leader is about to replace (docs/reference/diverged-data.md). */
#ifndef CONCLAVE_RAFTD_LOGS_KEPT_ENTRIES_H
#define CONCLAVE_RAFTD_LOGS_KEPT_ENTRIES_H

#include <stdint.h>

struct disk;

/* Saves those from `first` to the end of the WAL, durably, and creates no file if there are none.
 * Blocks. Returns 0 or a negative errno. A corrupt WAL ends the process. */
int kept_entries_save(struct disk *disk, uint64_t first);

#endif
