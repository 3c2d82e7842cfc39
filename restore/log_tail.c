#include "restore/log_tail.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/xmalloc.h"

enum {
    BYTES_MAX = 6 << 20, /* It is written during the pause, and fits the WAL's first segment. */
    OVERHEAD_BYTES = 64,
    CAP_MIN = 1024,
};

static void drop_oldest(struct log_tail *t)
{
    struct bytes data = t->entries[t->first++].data;

    t->bytes -= data.len + OVERHEAD_BYTES;
    free((void *)(uintptr_t)data.data);
}

static void make_room(struct log_tail *t)
{
    size_t count = t->end - t->first;

    if (count > 0)
        memmove(t->entries, t->entries + t->first, count * sizeof(*t->entries));
    t->first = 0;
    t->end = count;
    t->cap = 2 * count + CAP_MIN;
    t->entries = xrealloc(t->entries, t->cap * sizeof(*t->entries));
}

void log_tail_add(struct log_tail *t, const struct wal_entry *e)
{
    void *data = memcpy(xmalloc(e->data.len), e->data.data, e->data.len);

    assert(t->first == t->end || t->entries[t->end - 1].index + 1 == e->index);
    if (t->end == t->cap)
        make_room(t);
    t->entries[t->end] = *e;
    t->entries[t->end++].data = bytes_of(data, e->data.len);
    t->bytes += e->data.len + OVERHEAD_BYTES;
    while (t->bytes > BYTES_MAX)
        drop_oldest(t);
}

void log_tail_clear(struct log_tail *t)
{
    while (t->first < t->end)
        drop_oldest(t);
}
