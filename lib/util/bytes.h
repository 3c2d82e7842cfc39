/*
 * A borrowed run of bytes: never owns, never NUL-terminated. An empty run may have data == NULL.
 */
#ifndef CONCLAVE_UTIL_BYTES_H
#define CONCLAVE_UTIL_BYTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

struct bytes {
    const uint8_t *data;
    size_t len;
};

#define BYTES_EMPTY ((struct bytes){NULL, 0})
#define BYTES_LIT(s) ((struct bytes){(const uint8_t *)(s), sizeof(s) - 1})

static inline struct bytes bytes_of(const void *data, size_t len)
{
    return (struct bytes){(const uint8_t *)data, len};
}

static inline struct bytes bytes_str(const char *s)
{
    return (struct bytes){(const uint8_t *)s, strlen(s)};
}

/* What follows the first n bytes; n <= v.len. C does not allow adding even 0 to a null pointer, so use
 * this and bytes_end on a run that may be empty. */
static inline struct bytes bytes_after(struct bytes v, size_t n)
{
    return (struct bytes){n > 0 ? v.data + n : v.data, v.len - n};
}

static inline const uint8_t *bytes_end(struct bytes v)
{
    return bytes_after(v, v.len).data;
}

/* Byte order, shorter first on a common prefix: etcd's key order. */
static inline int bytes_cmp(struct bytes a, struct bytes b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int r = n != 0 ? memcmp(a.data, b.data, n) : 0;

    if (r != 0)
        return r;
    return a.len < b.len ? -1 : a.len > b.len;
}

static inline bool bytes_eq(struct bytes a, struct bytes b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static inline bool bytes_has_prefix(struct bytes text, struct bytes prefix)
{
    return text.len >= prefix.len && bytes_eq(bytes_of(text.data, prefix.len), prefix);
}

#endif
