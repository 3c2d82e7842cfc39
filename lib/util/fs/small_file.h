/* Reads a file as a whole, and blocks. atomic_file.h writes one. */
#ifndef CONCLAVE_UTIL_SMALL_FILE_H
#define CONCLAVE_UTIL_SMALL_FILE_H

#include "lib/util/buf.h"

/* Appends the file to `out`, or its first 64 KiB or more. Returns 0 or a negative errno. */
int small_file_read(const char *path, struct buf *out);
/* Likewise, with another limit. */
int small_file_read_up_to(const char *path, size_t limit_bytes, struct buf *out);

#endif
