/*
 * Replaces a file so that a reader, or the next start after a crash, finds the old content or the
 * new one and never a part. All functions block, and return 0 or a negative errno.
 */
#ifndef CONCLAVE_UTIL_ATOMIC_FILE_H
#define CONCLAVE_UTIL_ATOMIC_FILE_H

#include <stdbool.h>
#include <sys/types.h>
#include "lib/util/bytes.h"

/* Writes PATH.tmp with `mode` (less the umask) and renames it; a failure removes it. With `sync`,
 * the content and the name are durable on success. */
int atomic_file_write(const char *path, struct bytes data, mode_t mode, bool sync);

/* The steps, for a caller that streams or validates its temporary file, and fsyncs it itself. */
int file_write_all(int fd, struct bytes data);
/* With `sync`, also fsyncs the directory of `path`. If only that fails, the new file is in place. */
int atomic_file_commit(const char *tmp_path, const char *path, bool sync);

#endif
