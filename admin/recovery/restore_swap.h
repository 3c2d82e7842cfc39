/* Exchanges the files of a stopped member for restored ones, and keeps the old files. */
#ifndef CONCLAVE_SUPERVISOR_RESTORE_SWAP_H
#define CONCLAVE_SUPERVISOR_RESTORE_SWAP_H

/* `wal_dir` is "" for a log inside the data directory. Prints where the old files are. Returns 0
 * or a negative errno; after a failure or a crash the member does not start until a swap succeeds. */
int restore_swap(const char *data_dir, const char *wal_dir);

#endif
