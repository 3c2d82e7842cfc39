/* Sorts and searches an array of struct bytes in the order of bytes_cmp. An empty one may be NULL. */
#ifndef CONCLAVE_UTIL_BYTES_ARRAY_H
#define CONCLAVE_UTIL_BYTES_ARRAY_H

#include <stdlib.h>
#include "lib/util/bytes.h"

static inline int bytes_array_compare(const void *a, const void *b)
{
    return bytes_cmp(*(const struct bytes *)a, *(const struct bytes *)b);
}

static inline void bytes_array_sort(void *items, size_t count)
{
    if (count > 0)
        qsort(items, count, sizeof(struct bytes), bytes_array_compare);
}

static inline bool bytes_array_has(const void *sorted, size_t count, struct bytes item)
{
    return count > 0 && bsearch(&item, sorted, count, sizeof(item), bytes_array_compare) != NULL;
}

#endif
