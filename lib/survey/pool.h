/* Strings and growing arrays in an arena. A survey frees nothing before its end. */
#ifndef CONCLAVE_SURVEY_POOL_H
#define CONCLAVE_SURVEY_POOL_H

#include <stdbool.h>
#include "lib/util/arena.h"
#include "lib/util/macros.h"

/* A new, zeroed last element. Pointers to the earlier ones become invalid. */
#define POOL_PUSH(pool, array, count)                                                              \
    ((array) = pool_grow(pool, array, count, sizeof(*(array))), &(array)[(count)++])
#define FOR_EACH(it, array, count)                                                                 \
    for (__typeof__((array)[0]) *it = (array); (count) > 0 && it < (array) + (count); it++)

void *pool_grow(struct arena *pool, void *array, size_t count, size_t size);
char *pool_printf(struct arena *pool, const char *fmt, ...) PRINTF_LIKE(2, 3);
char *pool_take(struct arena *pool, char *text); /* copies and frees `text`, which may be NULL */

struct texts {
    const char **items;
    size_t count;
};

void texts_add(struct arena *pool, struct texts *t, const char *text); /* copies it */
bool texts_have(const struct texts *t, const char *text);
const char *texts_join(struct arena *pool, const struct texts *t, const char *separator);

#endif
