/* Files that are read and replaced as a whole. Both functions block. */
#ifndef CONCLAVE_UTIL_SMALL_FILE_H
#define CONCLAVE_UTIL_SMALL_FILE_H

#include <stdbool.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

/* Appends the file to `out`, or its first 64 KiB or more. Returns 0 or a negative errno. */
int small_file_read(const char *path, struct buf *out);
/* Renames a temporary file over `path`, which contains a slash. Returns 0 or a negative errno. */
int small_file_write(const char *path, struct bytes data, bool sync);

#endif
