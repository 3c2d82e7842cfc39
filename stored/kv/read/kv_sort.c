/* A window is a binary heap whose top is the item that sorts last. Heapsort then orders it in place. */
#include "stored/kv/read/kv_sort.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    ALLOCATOR_BYTES = 24, /* per value */
    SMALL_BYTES = 4096,   /* Such a window never waits. */
    SHARE_MIN = 4,        /* A window of less than a quarter of the budget takes too many passes. */
};

uint64_t kv_sort_bytes(const struct kv_sort *s, uint64_t count, uint64_t value_bytes)
{
    return count * sizeof(struct kv_sort_item) +
           (s->by_value ? count * ALLOCATOR_BYTES + value_bytes : 0);
}

static uint64_t available(const struct kv_sort_budget *b)
{
    return (b->bytes_max - MIN(b->bytes, b->bytes_max)) / 2;
}

static uint64_t least_grant(const struct kv_sort_budget *b, uint64_t bytes)
{
    return MIN(bytes, b->bytes_max / SHARE_MIN);
}

bool kv_sort_should_wait(const struct kv_sort *s, uint64_t bytes)
{
    return bytes > SMALL_BYTES && available(s->budget) < least_grant(s->budget, bytes);
}

static struct kv_sort_item copy_item(const struct kv_sort *s, struct kv_sort_item item)
{
    if (s->by_value)
        item.value = item.value_len > 0 ? xmemdup(item.value, item.value_len) : NULL;
    return item;
}

static void free_item(const struct kv_sort *s, const struct kv_sort_item *item)
{
    if (s->by_value)
        free((void *)(uintptr_t)item->value);
}

void kv_sort_begin(struct kv_sort *s, uint64_t count_max, uint64_t bytes,
                   const struct kv_sort_item *after)
{
    assert(s->items == NULL);
    assert(count_max > 0);
    s->granted_bytes = MAX(MIN(bytes, available(s->budget)), least_grant(s->budget, bytes));
    s->budget->bytes += s->granted_bytes;
    s->count_max = (size_t)MAX(MIN(count_max, s->granted_bytes / sizeof(*s->items)), (uint64_t)1);
    s->items = xreallocarray(NULL, s->count_max + 1, sizeof(*s->items));
    if (after != NULL)
        s->after = copy_item(s, *after);
}

void kv_sort_end(struct kv_sort *s)
{
    if (s->items == NULL)
        return;
    for (size_t i = 0; s->by_value && i < s->count; i++)
        free_item(s, &s->items[i]);
    free_item(s, &s->after);
    free(s->items);
    s->budget->bytes -= s->granted_bytes;
    *s = (struct kv_sort){.budget = s->budget, .by_value = s->by_value, .descends = s->descends};
}

static inline bool precedes(const struct kv_sort *s, const struct kv_sort_item *a,
                            const struct kv_sort_item *b)
{
    int order = s->by_value
                    ? bytes_cmp(bytes_of(a->value, a->value_len), bytes_of(b->value, b->value_len))
                    : (a->number > b->number) - (a->number < b->number);

    return order == 0 ? a->place < b->place : (order < 0) != s->descends;
}

/* Fills the hole at `at`, or one of its ancestors, with the item. */
static void rise(struct kv_sort *s, size_t at, struct kv_sort_item item)
{
    for (; at > 0 && precedes(s, &s->items[(at - 1) / 2], &item); at = (at - 1) / 2)
        s->items[at] = s->items[(at - 1) / 2];
    s->items[at] = item;
}

/* Moves the top to the place behind the heap. The item from there nearly always belongs near the
 * bottom, so the hole sinks all the way first. */
static void pop(struct kv_sort *s)
{
    struct kv_sort_item top = s->items[0], last = s->items[--s->heap_count];
    size_t at = 0;

    for (size_t child = 1; child < s->heap_count; at = child, child = 2 * child + 1) {
        child += child + 1 < s->heap_count && precedes(s, &s->items[child], &s->items[child + 1]);
        s->items[at] = s->items[child];
    }
    rise(s, at, last);
    s->items[s->heap_count] = top;
}

void kv_sort_offer(struct kv_sort *s, const struct kv_sort_item *item)
{
    assert(s->heap_count == s->count);
    if (s->after.entry != NULL && !precedes(s, &s->after, item))
        return;
    if (s->has_dropped && precedes(s, &s->items[0], item))
        return; /* Even if it fits, it may sort after one that was dropped. */
    rise(s, s->count, copy_item(s, *item));
    s->heap_count = ++s->count;
    s->bytes += kv_sort_bytes(s, 1, item->value_len);
    while (s->count > s->count_max || (s->bytes > s->granted_bytes && s->count > 1)) {
        pop(s);
        s->count--;
        s->bytes -= kv_sort_bytes(s, 1, s->items[s->count].value_len);
        free_item(s, &s->items[s->count]);
        s->has_dropped = true;
    }
}

bool kv_sort_finish(struct kv_sort *s, size_t max)
{
    for (; s->heap_count > 1 && max > 0; max--)
        pop(s);
    return s->heap_count <= 1;
}
