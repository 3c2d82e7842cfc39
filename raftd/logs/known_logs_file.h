/* Reads and writes the small file with the notes on logs. Both functions block. */
#ifndef CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_FILE_H
#define CONCLAVE_RAFTD_LOGS_KNOWN_LOGS_FILE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct known_logs;

/* Returns 0, -ENOENT if there is no file, or another error of reading or decoding. */
int known_logs_read(const char *path, uint64_t cluster_id, struct known_logs *ret);
/* `data` comes from known_logs_encode. A crash leaves either the former file or this one. */
int known_logs_write(const char *path, struct bytes data, bool sync);

#endif
