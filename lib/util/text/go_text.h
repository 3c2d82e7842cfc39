/* Text as Go's standard library writes it, for answers that etcd makes with it. */
#ifndef CONCLAVE_UTIL_GO_TEXT_H
#define CONCLAVE_UTIL_GO_TEXT_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

/* A JSON string with its quotes. Also "<", ">", "&" and U+2028, U+2029 are escaped; what is not
 * UTF-8 becomes U+FFFD. */
void go_text_json(struct buf *b, struct bytes text);
/* Unix time as RFC 3339, in UTC, with nanoseconds as far as they say something. */
void go_text_time(struct buf *b, int64_t unix_ns);
/* Reads "2026-12-23T09:40:00.123456789+01:00" as unix nanoseconds. Returns 0 for NULL, for other
 * text, and for Go's zero time, the year 1. */
int64_t go_text_read_time(const char *text);
/* strconv.ParseBool. Returns 0, or -EINVAL and leaves *ret as it is. */
int go_text_read_bool(struct bytes text, bool *ret);
/* "1.5ms", "2m0s" */
void go_text_duration(struct buf *b, int64_t ns);
/* strerror in lower case. free() */
char *go_text_errno(int error);

#endif
