/* Strings as JSON has them, with their escapes. */
#ifndef CONCLAVE_JSON_JSON_STRING_H
#define CONCLAVE_JSON_JSON_STRING_H

#include "lib/util/buf.h"

/* Appends what stands between the quotes of a string that json_scan has seen, without escapes: never
 * more than it was. Half a surrogate pair becomes what is not UTF-8. */
void json_unescape(struct buf *out, struct bytes raw);

/* Appends a JSON string, quotes included. Text that is not UTF-8 gets U+FFFD for what is not. */
void json_put_string(struct buf *out, struct bytes text);

#endif
