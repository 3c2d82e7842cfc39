#include "archive/ttls.h"

#include <stdlib.h>
#include "lib/util/xmalloc.h"

struct statement {
    struct statement *next; /* about the same ID */
    struct lease_ttl lease;
    bool is_assumed; /* its span is */
};

void ttls_fini(struct ttls *t)
{
    uint64_t id;
    void *first;

    for (size_t pos = 0; hmap_next(&t->by_id, &pos, &id, &first);)
        for (struct statement *s = first, *next; s != NULL; s = next) {
            next = s->next;
            free(s);
        }
    hmap_fini(&t->by_id);
}

static void add(struct ttls *t, const struct lease_ttl *known, bool is_assumed)
{
    struct statement *s = hmap_get(&t->by_id, (uint64_t)known->id);

    if (known->ttl <= 0)
        return;
    /* A lease in constant use is in every segment. */
    if (s != NULL && s->lease.from == known->from && s->lease.ttl == known->ttl &&
        s->is_assumed == is_assumed) {
        s->lease.to = MAX(s->lease.to, known->to);
        return;
    }
    hmap_put(&t->by_id, (uint64_t)known->id,
             xmemdup(&(struct statement){s, *known, is_assumed}, sizeof(*s)));
}

void ttls_add(struct ttls *t, const struct lease_ttl *known)
{
    add(t, known, false);
}

/* Release 0.3.0 records no span. It asks for a TTL when a segment uses the ID for the first time. */
void ttls_add_segment(struct ttls *t, const struct segment *s)
{
    CLEANUP(hmap_fini) struct hmap spanless = HMAP_INIT;
    struct pb_reader r = pb_reader(s->events);
    struct bytes event;
    struct change c;

    for (size_t i = 0; i < s->lease_count; i++) {
        if (s->leases[i].to != 0)
            ttls_add(t, &s->leases[i]);
        else
            hmap_put(&spanless, (uint64_t)s->leases[i].id, &s->leases[i]);
    }
    while (spanless.count > 0 && segment_next_event(&r, &event, &c)) {
        const struct lease_ttl *l = hmap_remove(&spanless, (uint64_t)c.lease);

        if (l != NULL)
            add(t, &(struct lease_ttl){l->id, l->ttl, c.revision, c.revision, false}, true);
    }
}

bool ttls_find(const struct ttls *t, int64_t id, int64_t from, int64_t to, int64_t *ret_ttl)
{
    int64_t assumed = 0, possible = 0;

    for (const struct statement *s = hmap_get(&t->by_id, (uint64_t)id); s != NULL; s = s->next) {
        bool overlaps = s->lease.from <= to && s->lease.to >= from;

        if (overlaps && !s->is_assumed) {
            *ret_ttl = s->lease.ttl;
            return true;
        }
        if (overlaps)
            assumed = MAX(assumed, s->lease.ttl);
        if (s->lease.from <= to || !s->lease.is_grant)
            possible = MAX(possible, s->lease.ttl);
    }
    *ret_ttl = assumed != 0 ? assumed : possible;
    return assumed != 0;
}
