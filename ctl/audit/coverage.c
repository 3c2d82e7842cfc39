/* See coverage.h. A page has a nonzero mark for each revision that was seen. */
#include "ctl/audit/coverage.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

enum { PAGE_REVISIONS = 256, FIRST_WRITE_REVISION = 2 };

void coverage_add(struct coverage *c, int64_t revision, uint64_t identity)
{
    uint64_t number = (uint64_t)revision / PAGE_REVISIONS;
    uint16_t *page = omap_get(&c->pages, number), mark = (uint16_t)(identity | 1), *place;

    assert(revision > 0);
    if (page == NULL)
        omap_add(&c->pages, number, page = xcalloc(PAGE_REVISIONS, sizeof(*page)));
    place = &page[revision % PAGE_REVISIONS];
    if (*place != 0 && *place != mark && c->conflict == 0)
        c->conflict = revision;
    *place = mark;
    c->first = c->first == 0 ? revision : MIN(c->first, revision);
    c->last = MAX(c->last, revision);
}

void coverage_gaps(const struct coverage *c, struct buf *ret)
{
    struct omap_iter it = omap_seek(&c->pages, 0);
    int64_t previous = FIRST_WRITE_REVISION - 1;
    uint64_t number;
    void *page;

    while (omap_next(&it, &number, &page))
        for (size_t i = 0; i < PAGE_REVISIONS; i++) {
            int64_t revision = (int64_t)(number * PAGE_REVISIONS + i);

            if (((const uint16_t *)page)[i] == 0)
                continue;
            if (revision - 1 > previous)
                buf_append(ret, &(struct coverage_gap){previous + 1, revision - 1},
                           sizeof(struct coverage_gap));
            previous = revision;
        }
}

void coverage_fini(struct coverage *c)
{
    struct omap_iter it = omap_seek(&c->pages, 0);
    uint64_t number;
    void *page;

    while (omap_next(&it, &number, &page))
        free(page);
    omap_fini(&c->pages);
}
