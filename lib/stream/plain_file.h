/*
 * Makes a user's input, which may be compressed or a pipe, into a regular file that can be mapped.
 * A copy is private and has no name, so it disappears however the process ends.
 */
#ifndef CONCLAVE_STREAM_PLAIN_FILE_H
#define CONCLAVE_STREAM_PLAIN_FILE_H

#include "lib/stream/source.h"

struct plain_file {
    char *path; /* to open: the input itself, or /proc/self/fd/N of the copy */
    bool is_copy;
    int fd; /* of the copy, with FD_CLOEXEC; clear that for a child that opens `path` */
};

/* `input` is as for source_open, in a format that source_decompress accepts. A copy is made in
 * `dir` or its nearest existing ancestor, or if that is NULL or not writable in $TMPDIR or /var/tmp.
 * It fails before it fills the disk. Returns 0, or -1 with a text that does not name the input. */
int plain_file_open(const char *input, const char *dir, struct plain_file *ret, struct io_error *e);
void plain_file_close(struct plain_file *f); /* accepts a zeroed one */
/* An empty file of the same kind. Returns its descriptor or -1 with errno, and in both cases its
 * directory (free()). */
int plain_file_create(const char *dir, char **ret_place);
const char *plain_file_default_dir(void); /* $TMPDIR or /var/tmp */

/* Writes, but leaves 128 MiB free, or a tenth of a small disk: a member may be running on it. Returns
 * 0 or a negative errno. */
int plain_file_append(int fd, struct bytes data);

#endif
