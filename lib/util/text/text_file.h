/*
 * Turns the bytes of a file that a user has saved into text. The only encoding is UTF-8, because
 * iconv needs a module for UTF-16, which the tarball and the image lack and the sandbox hides.
 */
#ifndef CONCLAVE_UTIL_TEXT_FILE_H
#define CONCLAVE_UTIL_TEXT_FILE_H

#include "lib/util/buf.h"

#define TEXT_FILE_REFUSAL "the text is in UTF-16 or another encoding; save the file as UTF-8"

/* Replaces a file's bytes with its text, in place, so that no copy of a secret remains. The text has
 * no byte order mark, its lines end in LF, and a NUL follows it. Returns 0, or the number of the first
 * line that has a NUL or is not UTF-8; the caller then reports TEXT_FILE_REFUSAL. */
size_t text_file_decode(struct buf *file);
/* For the start of a text that is read in pieces. */
struct bytes text_file_skip_mark(struct bytes start);

#endif
