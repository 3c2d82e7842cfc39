/* Numbers as text where there are so many that printf would be what takes the time. */
#ifndef CONCLAVE_UTIL_DIGITS_H
#define CONCLAVE_UTIL_DIGITS_H

#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"

enum { DIGITS_MAX = 20 }; /* of any number */

/* Base 10 or 16, without zeros in front and without an end of string. How many there are. */
static inline size_t digits_put(char to[DIGITS_MAX], uint64_t v, unsigned int base)
{
    size_t len = 1;

    for (uint64_t rest = v; rest >= base; rest /= base)
        len++;
    for (size_t at = len; at-- > 0; v /= base)
        to[at] = "0123456789abcdef"[v % base];
    return len;
}

static inline void digits_append(struct buf *b, uint64_t v, unsigned int base)
{
    b->len += digits_put((char *)buf_reserve(b, DIGITS_MAX), v, base);
}

#endif
