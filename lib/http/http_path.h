/*
 * Parts of URLs as Go's net/url and ServeMux treat them: escapes, and what a path with empty names
 * or dots stands for.
 */
#ifndef CONCLAVE_HTTP_HTTP_PATH_H
#define CONCLAVE_HTTP_HTTP_PATH_H

#include <stdbool.h>
#include "lib/util/buf.h"

/* Appends text without its %-escapes; plus_is_blank: as in forms. 0, or -EINVAL and *ret_bad is the
 * escape that is none. Never more than text was. */
int http_unescape(struct buf *out, struct bytes text, bool plus_is_blank, struct bytes *ret_bad);

/* Appends the path as a URL has it, or a value of a query or form. */
void http_escape_path(struct buf *out, struct bytes path);
void http_escape_value(struct buf *out, struct bytes value);

/* The path without its query. */
struct bytes http_path_only(struct bytes path);

/* Appends the absolute path without empty names, "." and ".."; a slash at its end stays. */
void http_clean_path(struct buf *out, struct bytes path);
/* Whether the query has the parameter, with this value unless want is NULL. */
bool http_query_has(struct bytes path, const char *name, const char *want);
bool http_query_is_true(struct bytes path, const char *name); /* by its first value */

#endif
