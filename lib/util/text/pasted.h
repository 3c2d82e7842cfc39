/* Text that has passed through an editor, a mail, a web page or a password manager. */
#ifndef CONCLAVE_UTIL_PASTED_H
#define CONCLAVE_UTIL_PASTED_H

#include "lib/util/buf.h"

/* Fills the empty `ret` with a C string, and returns it. UTF-16 is decoded, lines end in LF, blanks and
 * quotation marks are ASCII's, and invisible characters are gone. Free it with buf_fini_secret. */
char *pasted_clean(struct bytes text, struct buf *ret);
/* Removes the characters of `set` at both ends, in place. */
char *pasted_trim(char *text, const char *set);

#endif
