/* See lease_set.h. */
#include "archive/format/lease_set.h"

#include <stdlib.h>
#include "lib/etcd/lease_change.h"
#include "lib/util/xmalloc.h"

void lease_set_fini(struct lease_set *s)
{
    uint64_t id;
    void *ttl;

    for (struct omap_iter it = lease_set_iter(s); omap_next(&it, &id, &ttl);)
        free(ttl);
    omap_fini(&s->ttls);
    *s = (struct lease_set){0};
}

void lease_set_put(struct lease_set *s, int64_t id, int64_t ttl)
{
    CLEANUP(freep) int64_t *old = omap_remove(&s->ttls, (uint64_t)id);

    if (old != NULL)
        s->digest -= lease_digest(id, *old);
    if (ttl != 0) {
        omap_add(&s->ttls, (uint64_t)id, xmemdup(&ttl, sizeof(ttl)));
        s->digest += lease_digest(id, ttl);
    }
}

int64_t lease_set_get(const struct lease_set *s, int64_t id)
{
    const int64_t *ttl = omap_get(&s->ttls, (uint64_t)id);

    return ttl != NULL ? *ttl : 0;
}

struct omap_iter lease_set_iter(const struct lease_set *s)
{
    return omap_seek(&s->ttls, 0);
}

bool lease_set_next(struct omap_iter *it, int64_t *ret_id, int64_t *ret_ttl)
{
    uint64_t id;
    void *ttl;

    if (!omap_next(it, &id, &ttl))
        return false;
    *ret_id = (int64_t)id;
    *ret_ttl = *(const int64_t *)ttl;
    return true;
}
