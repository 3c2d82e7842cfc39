/*
 * See fair_queue.h. A parent's clock advances by the cost that it serves, divided by its number of
 * waiting children: it is what each would have got by now, if all were served at once.
 */
#include "lib/flow/admission/fair_queue.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/xmalloc.h"

enum { TIME_SHIFT = 16 }; /* keeps the clock moving when a small cost is divided among many */

/* Virtual times may wrap. */
static bool is_before(uint64_t a, uint64_t b)
{
    return (int64_t)(a - b) < 0;
}

/* ---- the heap of a parent ---- */

static void place(struct flow *f, size_t index)
{
    f->parent->heap[index] = f;
    f->heap_index = index;
}

static void settle(struct flow *f, size_t at)
{
    struct flow **heap = f->parent->heap;
    size_t count = f->parent->heap_count;

    for (; at > 0 && is_before(f->finish, heap[(at - 1) / 2]->finish); at = (at - 1) / 2)
        place(heap[(at - 1) / 2], at);
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        if (child + 1 < count && is_before(heap[child + 1]->finish, heap[child]->finish))
            child++;
        if (!is_before(heap[child]->finish, f->finish))
            break;
        place(heap[child], at);
    }
    place(f, at);
}

static void heap_add(struct flow *f)
{
    struct flow *p = f->parent;

    if (p->heap_count == p->heap_cap) {
        p->heap_cap = 2 * p->heap_cap + 2;
        p->heap = xreallocarray(p->heap, p->heap_cap, sizeof(*p->heap));
    }
    settle(f, p->heap_count++);
}

static void heap_remove(struct flow *f)
{
    struct flow *last = f->parent->heap[--f->parent->heap_count];

    if (last != f)
        settle(last, f->heap_index);
}

/* ---- flows ---- */

void fair_queue_init(struct fair_queue *q)
{
    *q = (struct fair_queue){.root.refs = 1};
}

void fair_queue_fini(struct fair_queue *q)
{
    assert(q->flows.count == 0);
    hmap_fini(&q->flows);
    free(q->root.heap);
}

/* A collision cannot mix the levels. */
static uint64_t id_of(const uint64_t ids[FAIR_LEVELS], int level)
{
    return ids[level] << 2 | (uint64_t)level;
}

static struct flow *ref_level(struct fair_queue *q, const uint64_t ids[FAIR_LEVELS], int level)
{
    uint64_t id;
    struct flow *f;

    if (level < 0)
        return &q->root;
    id = id_of(ids, level);
    f = hmap_get(&q->flows, id);
    if (f == NULL) {
        f = xmalloc(sizeof(*f));
        *f = (struct flow){.parent = ref_level(q, ids, level - 1), .id = id};
        f->start = f->parent->clock;
        list_init(&f->items);
        hmap_put(&q->flows, id, f);
    }
    f->refs++;
    return f;
}

struct flow *fair_queue_ref(struct fair_queue *q, const uint64_t ids[FAIR_LEVELS])
{
    return ref_level(q, ids, FAIR_LEVELS - 1);
}

bool fair_queue_has(const struct fair_queue *q, const uint64_t ids[FAIR_LEVELS])
{
    return hmap_get(&q->flows, id_of(ids, FAIR_LEVELS - 1)) != NULL;
}

void fair_queue_unref(struct fair_queue *q, struct flow *f)
{
    while (f->parent != NULL && --f->refs == 0) {
        struct flow *parent = f->parent;

        assert(f->bytes == 0 && f->reserved == 0);
        hmap_remove(&q->flows, f->id);
        free(f->heap);
        free(f);
        f = parent;
    }
}

static void charge(struct flow *f, uint64_t cost)
{
    f->start += cost << TIME_SHIFT;
    f->parent->clock += (cost << TIME_SHIFT) / MAX(f->parent->heap_count, (size_t)1);
}

/* ---- items ---- */

/* Time without items earns no credit. */
static void activate(struct flow *f, uint64_t cost, bool overtakes)
{
    const struct flow *p = f->parent;

    if (is_before(f->start, p->clock))
        f->start = p->clock;
    f->debt = 0;
    f->finish = f->start + (cost << TIME_SHIFT);
    if (overtakes && p->heap_count > 0 && !is_before(f->finish, p->heap[0]->finish))
        f->finish = p->heap[0]->finish - 1;
    heap_add(f);
}

void fair_queue_push(struct fair_queue *q, struct fair_item *item, bool overtakes)
{
    assert(item->bytes != 0);
    list_push_back(&item->flow->items, &item->link);
    q->count++;
    for (struct flow *f = item->flow; f != NULL; f = f->parent) {
        if (f->bytes == 0 && f->parent != NULL)
            activate(f, item->cost, overtakes && f == item->flow);
        f->bytes += item->bytes;
    }
}

void fair_queue_remove(struct fair_queue *q, struct fair_item *item)
{
    list_remove(&item->link);
    q->count--;
    for (struct flow *f = item->flow; f != NULL; f = f->parent) {
        f->bytes -= item->bytes;
        if (f->bytes == 0 && f->parent != NULL)
            heap_remove(f);
    }
}

struct fair_item *fair_queue_first(const struct flow *f)
{
    assert(f->bytes != 0);
    while (f->heap_count > 0)
        f = f->heap[0];
    return LIST_ENTRY(f->items.next, struct fair_item, link);
}

struct fair_item *fair_queue_pop(struct fair_queue *q, uint64_t quantum)
{
    struct fair_item *item = fair_queue_first(&q->root);

    for (struct flow *f = item->flow; f->parent != NULL; f = f->parent) {
        charge(f, item->cost);
        if (is_before(f->start, f->finish))
            continue;
        charge(f, f->debt);
        f->debt = 0;
        f->finish = f->start + (MAX(quantum, item->cost) << TIME_SHIFT);
        settle(f, f->heap_index);
    }
    fair_queue_remove(q, item);
    return item;
}

struct fair_item *fair_queue_last_of_longest(const struct fair_queue *q)
{
    const struct flow *f = &q->root;

    assert(f->bytes != 0);
    while (f->heap_count > 0) {
        const struct flow *longest = f->heap[0];

        for (size_t i = 1; i < f->heap_count; i++)
            if (f->heap[i]->bytes > longest->bytes)
                longest = f->heap[i];
        f = longest;
    }
    return LIST_ENTRY(f->items.prev, struct fair_item, link);
}
