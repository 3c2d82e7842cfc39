/* Sorted runs in one array, and a binary heap that orders the runs by their next key. */
#include "stored/lease_table/lease_order.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/xmalloc.h"
#include "stored/lease_table/lease_table.h"

struct run {
    const struct bytes *next, *end;
};

struct lease_order {
    const struct lease_keys *keys;
    size_t slot; /* the position in the set */
    struct bytes *sorted;
    size_t sorted_count;
    struct run *heap;
    size_t run_count, run_cap;
};

struct lease_order *lease_order_new(const struct lease_keys *keys)
{
    struct lease_order *o = xcalloc(1, sizeof(*o));

    o->keys = keys;
    o->sorted = xreallocarray(NULL, keys->count, sizeof(*o->sorted));
    return o;
}

void lease_order_free(struct lease_order *o)
{
    if (o == NULL)
        return;
    free(o->sorted);
    free(o->heap);
    free(o);
}

static bool precedes(struct run a, struct run b)
{
    return bytes_cmp(*a.next, *b.next) < 0;
}

/* Fills the hole at `at`, or one of its ancestors, with the run. */
static void rise(struct lease_order *o, size_t at, struct run run)
{
    for (; at > 0 && precedes(run, o->heap[(at - 1) / 2]); at = (at - 1) / 2)
        o->heap[at] = o->heap[(at - 1) / 2];
    o->heap[at] = run;
}

bool lease_order_sort(struct lease_order *o, size_t max)
{
    struct bytes *first = o->sorted + o->sorted_count;
    size_t count = lease_keys_sort_some(o->keys, &o->slot, first, max);

    if (count == 0)
        return false;
    o->sorted_count += count;
    if (o->run_count == o->run_cap) {
        o->run_cap = o->run_cap * 2 + 16;
        o->heap = xreallocarray(o->heap, o->run_cap, sizeof(*o->heap));
    }
    rise(o, o->run_count++, (struct run){first, first + count});
    return true;
}

bool lease_order_next(struct lease_order *o, struct bytes *ret)
{
    struct run run;
    size_t at = 0;

    assert(o->sorted_count == o->keys->count);
    if (o->run_count == 0)
        return false;
    run = o->heap[0];
    *ret = *run.next++;
    if (run.next == run.end)
        run = o->heap[--o->run_count];
    __builtin_prefetch(run.next->data);
    /* The run nearly always belongs near the bottom, so the hole sinks all the way first. */
    for (size_t child = 1; child < o->run_count; at = child, child = 2 * child + 1) {
        if (child + 1 < o->run_count && precedes(o->heap[child + 1], o->heap[child]))
            child++;
        o->heap[at] = o->heap[child];
    }
    rise(o, at, run);
    return true;
}
