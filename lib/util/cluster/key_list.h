/*
 * Reads a file of revoked key IDs, one per line, for lib/tls and lib/trust. Blocks.
 *
 * A list that is cut at a line end, or has a changed digit, is still well-formed. So it may have a
 * copy, NAME.copy, and is corrupt if it lacks a key of that. Its writer must keep the copy a subset
 * at every moment, and replace both by renames. lib/trust/README.md gives the reasons.
 */
#ifndef CONCLAVE_UTIL_KEY_LIST_H
#define CONCLAVE_UTIL_KEY_LIST_H

#include "lib/util/buf.h"

#define KEY_LIST_COPY_SUFFIX ".copy"
#define KEY_LIST_ADVICE "Replace it with the file `revoked` of an intact member that has a quorum"

enum { KEY_LIST_ID_CHARS = 64, KEY_LIST_LINE_BYTES = KEY_LIST_ID_CHARS + 1 };

enum key_list_kind { KEY_LIST_ALONE, KEY_LIST_COPIED };

struct key_list_file {
    const char *path;
    enum key_list_kind kind;
    int parent_fd; /* AT_FDCWD, or the directory of `path`, below which no link is followed */
};

/* Replaces *ret with whole lines, in the file's order. Returns 0, or a negative errno and a message
 * (free()); -EINVAL if a key may be lost. */
int key_list_read(const struct key_list_file *f, struct buf *ret, char **ret_error);
/* Appends those of `lines` that `others` has too. */
void key_list_intersect(struct bytes lines, struct bytes others, struct buf *ret);

#endif
