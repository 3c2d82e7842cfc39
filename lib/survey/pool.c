/* See pool.h. */
#include "lib/survey/pool.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void *pool_grow(struct arena *pool, void *array, size_t count, size_t size)
{
    void *grown;

    if ((count & (count - 1)) != 0) /* The capacity is the next power of two. */
        return array;
    grown = arena_zalloc(pool, (count > 0 ? 2 * count : 1) * size);
    return count > 0 ? memcpy(grown, array, count * size) : grown;
}

char *pool_take(struct arena *pool, char *text)
{
    char *copy = text != NULL ? arena_copy(pool, text, strlen(text) + 1) : NULL;

    free(text);
    return copy;
}

char *pool_printf(struct arena *pool, const char *fmt, ...)
{
    va_list args;
    char *text;

    va_start(args, fmt);
    if (vasprintf(&text, fmt, args) < 0)
        PANIC("out of memory");
    va_end(args);
    return pool_take(pool, text);
}

void texts_add(struct arena *pool, struct texts *t, const char *text)
{
    const char *copy = pool_printf(pool, "%s", text);

    *POOL_PUSH(pool, t->items, t->count) = copy;
}

bool texts_have(const struct texts *t, const char *text)
{
    FOR_EACH(item, t->items, t->count)
        if (strcmp(*item, text) == 0)
            return true;
    return false;
}

const char *texts_join(struct arena *pool, const struct texts *t, const char *separator)
{
    const char *all = "";

    for (size_t i = 0; i < t->count; i++)
        all = pool_printf(pool, "%s%s%s", all, i > 0 ? separator : "", t->items[i]);
    return all;
}
