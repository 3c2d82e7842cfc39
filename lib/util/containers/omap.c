#include "lib/util/containers/omap.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"

enum { PAGE = 128 };

struct omap_page {
    size_t count;
    uint64_t keys[PAGE];
    void *values[PAGE];
};

void omap_fini(struct omap *m)
{
    for (size_t i = 0; i < m->slot_count; i++)
        free(m->slots[i].page);
    free(m->slots);
    *m = OMAP_INIT;
}

/* The page that has the key or would have it; 0 while there is none. */
static size_t slot_of(const struct omap *m, uint64_t key)
{
    size_t low = 0, count = m->slot_count;

    while (count > 1) {
        size_t half = count / 2;

        low = m->slots[low + half].first <= key ? low + half : low;
        count -= half;
    }
    return low;
}

/* Where in the page the first key >= `key` is or would be. */
static size_t position(const struct omap_page *p, uint64_t key)
{
    size_t low = 0, count = p->count;

    while (count > 0) {
        size_t half = count / 2;

        if (p->keys[low + half] < key) {
            low += half + 1;
            count -= half + 1;
        } else {
            count = half;
        }
    }
    return low;
}

void *omap_get(const struct omap *m, uint64_t key)
{
    const struct omap_page *p;
    size_t at;

    if (m->count == 0)
        return NULL;
    p = m->slots[slot_of(m, key)].page;
    at = position(p, key);
    return at < p->count && p->keys[at] == key ? p->values[at] : NULL;
}

static struct omap_page *insert_page(struct omap *m, size_t slot)
{
    struct omap_page *p = xmalloc(sizeof(*p));

    if (m->slot_count == m->slot_cap) {
        m->slot_cap = m->slot_cap == 0 ? 4 : m->slot_cap * 2;
        m->slots = xreallocarray(m->slots, m->slot_cap, sizeof(m->slots[0]));
    }
    memmove(m->slots + slot + 1, m->slots + slot, (m->slot_count - slot) * sizeof(m->slots[0]));
    m->slot_count++;
    m->slots[slot].page = p;
    p->count = 0;
    return p;
}

/* Moves entries [from, from + count) to the end of another page. */
static void append(struct omap_page *to, const struct omap_page *p, size_t from, size_t count)
{
    memcpy(to->keys + to->count, p->keys + from, count * sizeof(p->keys[0]));
    memcpy(to->values + to->count, p->values + from, count * sizeof(p->values[0]));
    to->count += count;
}

/* Makes room in a full page for a key at position `at`: keys that rise leave full pages behind. */
static void split(struct omap *m, size_t slot, size_t at)
{
    size_t keep = at == PAGE ? PAGE : PAGE / 2;
    struct omap_page *right = insert_page(m, slot + 1), *left = m->slots[slot].page;

    append(right, left, keep, PAGE - keep);
    left->count = keep;
    m->slots[slot + 1].first = right->count > 0 ? right->keys[0] : 0; /* empty: the caller's key */
}

void omap_add(struct omap *m, uint64_t key, void *value)
{
    struct omap_page *p;
    size_t slot, at;

    assert(value != NULL);
    if (m->slot_count == 0)
        insert_page(m, 0);
    slot = slot_of(m, key);
    p = m->slots[slot].page;
    at = position(p, key);
    assert(at == p->count || p->keys[at] != key);
    if (p->count == PAGE) {
        split(m, slot, at);
        if (at > PAGE / 2 || m->slots[slot + 1].page->count == 0) {
            at -= p->count;
            slot++;
            p = m->slots[slot].page;
        }
    }
    memmove(p->keys + at + 1, p->keys + at, (p->count - at) * sizeof(p->keys[0]));
    memmove(p->values + at + 1, p->values + at, (p->count - at) * sizeof(p->values[0]));
    p->keys[at] = key;
    p->values[at] = value;
    p->count++;
    m->slots[slot].first = p->keys[0];
    m->count++;
}

static void drop_page(struct omap *m, size_t slot)
{
    free(m->slots[slot].page);
    m->slot_count--;
    memmove(m->slots + slot, m->slots + slot + 1, (m->slot_count - slot) * sizeof(m->slots[0]));
}

/* One page of this and the next when they fill no more than half of it. */
static void join(struct omap *m, size_t slot)
{
    struct omap_page *p, *next;

    if (slot + 1 >= m->slot_count)
        return;
    p = m->slots[slot].page;
    next = m->slots[slot + 1].page;
    if (p->count + next->count > PAGE / 2)
        return;
    append(p, next, 0, next->count);
    drop_page(m, slot + 1);
}

void *omap_remove(struct omap *m, uint64_t key)
{
    struct omap_page *p;
    size_t slot, at;
    void *value;

    if (m->count == 0)
        return NULL;
    slot = slot_of(m, key);
    p = m->slots[slot].page;
    at = position(p, key);
    if (at == p->count || p->keys[at] != key)
        return NULL;
    value = p->values[at];
    p->count--;
    memmove(p->keys + at, p->keys + at + 1, (p->count - at) * sizeof(p->keys[0]));
    memmove(p->values + at, p->values + at + 1, (p->count - at) * sizeof(p->values[0]));
    m->count--;
    if (p->count == 0) {
        drop_page(m, slot);
        return value;
    }
    m->slots[slot].first = p->keys[0];
    join(m, slot);
    if (slot > 0)
        join(m, slot - 1);
    return value;
}

struct omap_iter omap_seek(const struct omap *m, uint64_t from)
{
    struct omap_iter it = {.map = m};

    if (m->slot_count > 0) {
        it.slot = slot_of(m, from);
        it.at = position(m->slots[it.slot].page, from);
    }
    return it;
}

bool omap_next(struct omap_iter *it, uint64_t *ret_key, void **ret_value)
{
    const struct omap_page *p;

    if (it->slot < it->map->slot_count && it->at == it->map->slots[it->slot].page->count) {
        it->slot++; /* no page is empty */
        it->at = 0;
    }
    if (it->slot >= it->map->slot_count)
        return false;
    p = it->map->slots[it->slot].page;
    *ret_key = p->keys[it->at];
    *ret_value = p->values[it->at++];
    return true;
}
