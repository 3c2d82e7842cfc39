/*
 * The map of v2_node.h: a B+ tree of pages that may be shared. An inner page has a name for each of
 * its pages but the first: all that is below has that name or one behind it. Leaves grow with what
 * is in them, because most directories are small.
 *
 * Names lie all over the memory, and to look at one costs more than all else here. So an inner page
 * has the first bytes of its names as numbers, and a leaf a byte of each name's hash: who looks for
 * a name there looks at one or two.
 */
#include <assert.h>
#include <endian.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/v2/v2_node.h"
#include "stored/v2/v2_page.h"

enum { FANOUT = 32, LEAF_MIN = 2, LOW = FANOUT / 4, JOINED_MAX = FANOUT * 3 / 4 };

struct v2_page {
    uint32_t refs;
    uint8_t count, cap;
    bool is_leaf;
    uint8_t marks[FANOUT]; /* of a leaf; beside the count, as both are read first */
    void *slots[]; /* cap of them: nodes, or pages; of an inner page as many bounds follow */
};

/* What a page in an inner page begins with. */
struct bound {
    struct v2_name *name; /* of the first page: NULL */
    uint64_t head;        /* its first bytes; compares as they do */
};

static struct v2_node **nodes(const struct v2_page *p)
{
    return (struct v2_node **)(uintptr_t)p->slots;
}
static struct v2_page **pages(const struct v2_page *p)
{
    return (struct v2_page **)(uintptr_t)p->slots;
}
static struct bound *bounds(const struct v2_page *p)
{
    return (struct bound *)(uintptr_t)(p->slots + FANOUT);
}

static uint8_t mark_of(struct bytes name)
{
    return (uint8_t)crc32c(0, name.data, name.len);
}

static struct bytes text_of(const struct v2_name *name)
{
    return bytes_of(name->data, name->len);
}

static uint64_t head_of(struct bytes name)
{
    uint64_t head = 0;

    memcpy(&head, name.data, MIN(name.len, sizeof(head)));
    return be64toh(head);
}

static size_t page_size(bool is_leaf, size_t cap)
{
    return sizeof(struct v2_page) + cap * (sizeof(void *) + (is_leaf ? 0 : sizeof(struct bound)));
}

static struct v2_page *page_new(bool is_leaf, size_t cap)
{
    struct v2_page *p = xcalloc(1, page_size(is_leaf, cap));

    p->refs = 1;
    p->is_leaf = is_leaf;
    p->cap = (uint8_t)cap;
    return p;
}

void v2_page_ref(struct v2_page *p)
{
    p->refs++;
}

void v2_page_unref(struct v2_page *p, struct v2_garbage *g)
{
    if (--p->refs == 0)
        v2_garbage_add(g, p);
}

size_t v2_page_free(struct v2_page *p, struct v2_garbage *g)
{
    size_t count = p->count;

    for (size_t i = 0; i < count; i++) {
        if (p->is_leaf) {
            v2_node_unref(nodes(p)[i], g);
        } else {
            v2_page_unref(pages(p)[i], g);
            v2_name_unref(bounds(p)[i].name);
        }
    }
    free(p);
    return MAX(count, (size_t)1);
}

static struct v2_page *page_own(struct v2_page **slot, struct v2_garbage *g)
{
    struct v2_page *p = *slot, *copy;

    if (p->refs == 1)
        return p;
    copy = xmemdup(p, page_size(p->is_leaf, p->cap));
    copy->refs = 1;
    for (size_t i = 0; i < p->count; i++) {
        if (p->is_leaf) {
            v2_node_ref(nodes(p)[i]);
        } else {
            v2_page_ref(pages(p)[i]);
            if (i > 0)
                v2_name_ref(bounds(p)[i].name);
        }
    }
    v2_page_unref(p, g);
    *slot = copy;
    return copy;
}

/* ---- searching ---- */

/* Of a leaf: the first node whose name is not before this one. */
static size_t search(const struct v2_page *p, struct bytes name)
{
    size_t from = 0, to = p->count;

    while (from < to) {
        size_t mid = (from + to) / 2;

        if (bytes_cmp(v2_node_name(nodes(p)[mid]), name) < 0)
            from = mid + 1;
        else
            to = mid;
    }
    return from;
}

/* Of an inner page: the page that has the name, or would. */
static size_t search_pages(const struct v2_page *p, struct bytes name)
{
    uint64_t head = head_of(name);
    size_t from = 1, to = p->count;

    while (from < to) {
        size_t mid = (from + to) / 2;
        const struct bound *there = &bounds(p)[mid];

        if (there->head > head ||
            (there->head == head && bytes_cmp(text_of(there->name), name) > 0))
            to = mid;
        else
            from = mid + 1;
    }
    return from - 1;
}

/* Of a leaf: where the name is; p->count: it is not there. */
static size_t find(const struct v2_page *p, struct bytes name)
{
    uint8_t mark = mark_of(name);
    const uint8_t *all = p->marks, *at = all;

    while ((at = memchr(at, mark, (size_t)(all + p->count - at))) != NULL) {
        if (bytes_eq(v2_node_name(nodes(p)[at - all]), name))
            return (size_t)(at - all);
        at++;
    }
    return p->count;
}

struct v2_node *v2_map_get(const struct v2_map *m, struct bytes name)
{
    const struct v2_page *p = m->root;
    size_t i;

    if (p == NULL)
        return NULL;
    while (!p->is_leaf)
        p = pages(p)[search_pages(p, name)];
    i = find(p, name);
    return i < p->count ? nodes(p)[i] : NULL;
}

struct v2_node **v2_map_own(struct v2_map *m, struct bytes name, struct v2_garbage *g)
{
    struct v2_page **slot = &m->root;
    size_t i;

    if (m->root == NULL)
        return NULL;
    while (!page_own(slot, g)->is_leaf)
        slot = &pages(*slot)[search_pages(*slot, name)];
    i = find(*slot, name);
    return i < (*slot)->count ? &nodes(*slot)[i] : NULL;
}

/* ---- adding ---- */

static void insert_at(struct v2_page *p, size_t i, void *what, struct v2_name *name)
{
    size_t behind = p->count - i;

    assert(p->count < p->cap);
    memmove(p->slots + i + 1, p->slots + i, behind * sizeof(void *));
    p->slots[i] = what;
    if (p->is_leaf) {
        memmove(p->marks + i + 1, p->marks + i, behind);
        p->marks[i] = mark_of(v2_node_name(what));
    } else {
        memmove(bounds(p) + i + 1, bounds(p) + i, behind * sizeof(struct bound));
        bounds(p)[i] = (struct bound){name, name != NULL ? head_of(text_of(name)) : 0};
    }
    p->count++;
}

/* Moves the upper part of a full page into a new one. What comes in order fills pages wholly. */
static struct v2_page *split(struct v2_page *p, size_t wanted, struct v2_name **ret_name)
{
    size_t at = wanted == FANOUT ? FANOUT - 1 : FANOUT / 2, n = FANOUT - at;
    struct v2_page *right = page_new(p->is_leaf, FANOUT);

    memcpy(right->slots, p->slots + at, n * sizeof(void *));
    if (p->is_leaf) {
        memcpy(right->marks, p->marks + at, n);
        *ret_name = v2_name_ref(nodes(p)[at]->name);
    } else {
        memcpy(bounds(right), bounds(p) + at, n * sizeof(struct bound));
        *ret_name = bounds(right)[0].name;
        bounds(right)[0] = (struct bound){0};
    }
    right->count = (uint8_t)n;
    p->count = (uint8_t)at;
    return right;
}

static void grow_leaf(struct v2_page **slot)
{
    size_t cap = MIN((size_t)(*slot)->cap * 2, (size_t)FANOUT);

    *slot = xrealloc(*slot, page_size(true, cap));
    (*slot)->cap = (uint8_t)cap;
}

/* Puts `what` at i; a page that had to be split gives its new neighbour. */
static struct v2_page *put(struct v2_page **slot, size_t i, void *what, struct v2_name *name,
                           struct v2_name **ret_name)
{
    struct v2_page *right;

    if ((*slot)->count == (*slot)->cap && (*slot)->cap < FANOUT)
        grow_leaf(slot);
    if ((*slot)->count < FANOUT) {
        insert_at(*slot, i, what, name);
        return NULL;
    }
    right = split(*slot, i, ret_name);
    if (i > (*slot)->count)
        insert_at(right, i - (*slot)->count, what, name);
    else
        insert_at(*slot, i, what, name);
    return right;
}

static struct v2_page *add(struct v2_page **slot, struct v2_node *n, struct v2_garbage *g,
                           struct v2_name **ret_name)
{
    struct v2_page *p = page_own(slot, g), *right;
    struct v2_name *name;
    size_t i;

    if (p->is_leaf)
        return put(slot, search(p, v2_node_name(n)), n, NULL, ret_name);
    i = search_pages(p, v2_node_name(n));
    right = add(&pages(p)[i], n, g, &name);
    return right != NULL ? put(slot, i + 1, right, name, ret_name) : NULL;
}

void v2_map_add(struct v2_map *m, struct v2_node *n, struct v2_garbage *g)
{
    struct v2_page *right, *root;
    struct v2_name *name;

    if (m->root == NULL)
        m->root = page_new(true, LEAF_MIN);
    right = add(&m->root, n, g, &name);
    if (right == NULL)
        return;
    root = page_new(false, FANOUT);
    insert_at(root, 0, m->root, NULL);
    insert_at(root, 1, right, name);
    m->root = root;
}

/* ---- removing ---- */

static void remove_at(struct v2_page *p, size_t i)
{
    size_t behind = p->count - i - 1u;

    memmove(p->slots + i, p->slots + i + 1, behind * sizeof(void *));
    if (p->is_leaf) {
        memmove(p->marks + i, p->marks + i + 1, behind);
    } else {
        v2_name_unref(bounds(p)[i].name);
        memmove(bounds(p) + i, bounds(p) + i + 1, behind * sizeof(struct bound));
        if (i == 0 && behind > 0) { /* the first needs no name */
            v2_name_unref(bounds(p)[0].name);
            bounds(p)[0] = (struct bound){0};
        }
    }
    p->count--;
}

/* Page i of p has few slots left: it and a neighbour become one when that leaves room. */
static void join(struct v2_page *p, size_t i, struct v2_garbage *g)
{
    size_t l = i + 1u < p->count ? i : i - 1;
    struct v2_page *left, *right;

    if (p->count < 2 || pages(p)[l]->count + pages(p)[l + 1]->count > JOINED_MAX)
        return;
    left = page_own(&pages(p)[l], g);
    right = page_own(&pages(p)[l + 1], g);
    while (left->is_leaf && left->cap < FANOUT) {
        grow_leaf(&pages(p)[l]);
        left = pages(p)[l];
    }
    memcpy(left->slots + left->count, right->slots, right->count * sizeof(void *));
    if (left->is_leaf) {
        memcpy(left->marks + left->count, right->marks, right->count);
    } else {
        struct bound *first = bounds(left) + left->count;

        memcpy(first, bounds(right), right->count * sizeof(struct bound));
        *first = bounds(p)[l + 1];
        v2_name_ref(first->name);
    }
    left->count = (uint8_t)(left->count + right->count);
    free(right);
    remove_at(p, l + 1);
}

/* Leaves an empty page when it was the last one of it. */
static struct v2_node *take(struct v2_page **slot, struct bytes name, struct v2_garbage *g)
{
    struct v2_page *p = page_own(slot, g);
    struct v2_node *n;
    size_t i = p->is_leaf ? find(p, name) : search_pages(p, name);

    assert(i < p->count);
    if (p->is_leaf) {
        n = nodes(p)[i];
        remove_at(p, i);
        return n;
    }
    n = take(&pages(p)[i], name, g);
    if (pages(p)[i]->count == 0) {
        free(pages(p)[i]);
        remove_at(p, i);
    } else if (pages(p)[i]->count < LOW) {
        join(p, i, g);
    }
    return n;
}

struct v2_node *v2_map_remove(struct v2_map *m, struct bytes name, struct v2_garbage *g)
{
    struct v2_node *n = take(&m->root, name, g);

    if (m->root->count == 0) {
        free(m->root);
        m->root = NULL;
    }
    while (m->root != NULL && !m->root->is_leaf && m->root->count == 1) {
        struct v2_page *only = pages(m->root)[0];

        free(m->root);
        m->root = only;
    }
    return n;
}

/* ---- walking ---- */

static void descend(struct v2_map_iter *it, const struct v2_page *p)
{
    for (;;) {
        assert(it->depth < V2_MAP_HEIGHT_MAX);
        it->pages[it->depth] = p;
        it->at[it->depth++] = 0;
        if (p->is_leaf)
            return;
        p = pages(p)[0];
    }
}

void v2_map_first(const struct v2_map *m, struct v2_map_iter *ret)
{
    ret->depth = 0;
    if (m->root != NULL)
        descend(ret, m->root);
}

struct v2_node *v2_map_iter_next(struct v2_map_iter *it)
{
    while (it->depth > 0) {
        const struct v2_page *p = it->pages[it->depth - 1];
        uint8_t *at = &it->at[it->depth - 1];

        if (*at == p->count) {
            it->depth--;
            if (it->depth > 0)
                it->at[it->depth - 1]++;
        } else if (p->is_leaf) {
            return nodes(p)[(*at)++];
        } else {
            descend(it, pages(p)[*at]);
        }
    }
    return NULL;
}
