/*
 * Finds keys of age and SSH in pasted text, and writes them as age wants them. Whether a key is valid is
 * left to age. Errors quote nothing of the text.
 */
#ifndef CONCLAVE_STREAM_KEYS_H
#define CONCLAVE_STREAM_KEYS_H

#include "lib/stream/source.h"

bool keys_has_private(const char *text);
/* Appends each public key with a NUL after it. Text that is neither a key, a separator nor a comment is
 * an error, and so is a text without a key. 0 or -1. */
int keys_split_public(const char *text, struct buf *ret, struct io_error *e);

/* The caller sets `at` to a result of pasted_clean, and `line` to 1. */
struct key_scan {
    const char *at;
    size_t line;
    bool in_comment;
    /* Of the key that was found: */
    size_t key_line;
    bool is_commented;
};
/* Replaces `ret` with the lines of the next private key, or of what remains of one. False: no more. */
bool keys_next_private(struct key_scan *s, struct buf *ret);

#endif
