/* See kv_listing.h. */
#include "stored/kv/read/kv_listing.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/index/kv_entry.h"
#include "stored/kv/disk/kv_extent.h"

struct kv_listing_part {
    struct kv_cell *cells;
    size_t count, cap;
    bool is_sorted;
};

void kv_listing_init(struct kv_listing *l, const struct kv_extents *x)
{
    *l = (struct kv_listing){.last_mains = xcalloc(x->count, sizeof(l->last_mains[0])),
                             .parts = xcalloc(x->count, sizeof(l->parts[0])),
                             .count = x->count};
    for (size_t i = 0; i < x->count; i++)
        l->last_mains[i] = x->list[i].end.revision;
}

void kv_listing_fini(struct kv_listing *l)
{
    for (size_t i = 0; i < l->count; i++)
        free(l->parts[i].cells);
    free(l->parts);
    free(l->last_mains);
    *l = (struct kv_listing){0};
}

void kv_listing_add(struct kv_listing *l, const struct kv_cell *cell)
{
    struct kv_listing_part *p;
    size_t first = 0;

    for (size_t n = l->count; n > 1; n -= n / 2) /* without a branch to mispredict */
        first += l->last_mains[first + n / 2 - 1] < cell->main ? n / 2 : 0;
    p = &l->parts[first];
    assert(!p->is_sorted);
    if (p->count == p->cap) {
        p->cap += p->cap / 4 + 64;
        p->cells = xreallocarray(p->cells, p->cap, sizeof(p->cells[0]));
    }
    p->cells[p->count++] = *cell;
}

static int compare_cells(const void *pa, const void *pb)
{
    const struct kv_cell *a = pa, *b = pb;

    if (a->main != b->main)
        return a->main < b->main ? -1 : 1;
    return a->sub < b->sub ? -1 : a->sub > b->sub;
}

const struct kv_cell *kv_listing_peek(struct kv_listing *l, struct kv_listing_cursor *c)
{
    for (; c->part < l->count; c->part++, c->at = 0) {
        struct kv_listing_part *p = &l->parts[c->part];

        if (!p->is_sorted && p->count > 0)
            qsort(p->cells, p->count, sizeof(p->cells[0]), compare_cells);
        p->is_sorted = true;
        if (c->at < p->count)
            return &p->cells[c->at];
        if (c->consumes)
            free(TAKE(p->cells));
    }
    return NULL;
}
