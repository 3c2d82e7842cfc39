/* Reads the small file with the notes on logs, which blocks. */
#ifndef CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_FILE_H
#define CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_FILE_H

#include <stdint.h>

struct known_logs;

/* Returns 0, -ENOENT if there is no file, or another error of reading or decoding. */
int known_logs_read(const char *path, uint64_t cluster_id, struct known_logs *ret);

#endif
