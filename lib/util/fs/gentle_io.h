/*
 * Large file operations in small pieces. A sync of the write-ahead log waits for everything that the
 * device was given before it, so another thread's burst becomes the latency of a put.
 *
 * These calls block and are for worker threads.
 */
#ifndef CONCLAVE_UTIL_GENTLE_IO_H
#define CONCLAVE_UTIL_GENTLE_IO_H

#include <stdbool.h>
#include <stdint.h>

/* Writes the dirty pages of a range to the device, which leaves little to the next fdatasync.
 * Returns 0 or a negative errno, which that fdatasync would not report again. */
int gentle_write_back(int fd, uint64_t offset, uint64_t len);
/* The same in one piece; a length of 0 reaches to the end. */
int gentle_write_back_piece(int fd, uint64_t offset, uint64_t len);
/* Closes a file that is open for writing; -1 is fine. If the file has no name any more, it first
 * shrinks in steps, because a file system may discard all its blocks at once. A hurried call takes
 * larger steps. A file on which a reader holds a flock stays whole. */
void gentle_close(int fd, bool hurried);
/* Like unlink, for a file that any program may be reading: it shrinks only if none has it open.
 * Returns 0 or a negative errno. */
int gentle_unlink(const char *path);

#endif
