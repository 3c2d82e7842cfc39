/*
 * Release 0.3.0 records no span. It looks a TTL up after a segment's first put with the ID, and before it
 * uploads that segment. In a backlog, the ID can by then mean a lease that was granted many segments
 * later. Only a later reading of the cluster's revision bounds that. An uploader has made one if a later
 * segment's UNTIL is after all its revisions, or if the head's time has passed that of the last segment.
 */
#include "archive/reader/ttls.h"

#include <stdlib.h>
#include "lib/util/xmalloc.h"

struct statement {
    struct statement *next; /* about the same ID */
    struct lease_ttl lease;
    bool is_spanless; /* `from` is then the first put, and `to` the end of the segment. */
};

/* The lookups for the segments up to `last` saw no revision after `revision`. */
struct lookup_bound {
    int64_t last, revision;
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
    free(t->bounds);
}

static void add(struct ttls *t, const struct lease_ttl *known, bool is_spanless)
{
    struct statement *s = hmap_get(&t->by_id, (uint64_t)known->id);

    if (known->ttl <= 0)
        return;
    /* A lease in constant use is in every segment. */
    if (s != NULL && s->lease.from == known->from && s->lease.ttl == known->ttl &&
        !s->is_spanless && !is_spanless) {
        s->lease.to = MAX(s->lease.to, known->to);
        return;
    }
    hmap_put(&t->by_id, (uint64_t)known->id,
             xmemdup(&(struct statement){s, *known, is_spanless}, sizeof(*s)));
}

void ttls_add(struct ttls *t, const struct lease_ttl *known)
{
    add(t, known, false);
}

/* Without any time of its own, a segment repeats the UNTIL of its predecessor. */
static bool was_current(const struct timeline *t, const struct segment_object *o,
                        const struct segment *s)
{
    for (size_t i = 0; i < s->mark_count; i++)
        if (s->marks[i].time_ms >= o->until_ms)
            return false;
    return o == t->segments || o[-1].until_ms < o->until_ms;
}

/* The last segment before a stop reuses the reading of its predecessor, which was not current then. */
static void add_bound(struct ttls *t, const struct timeline *timeline,
                      const struct segment_object *o, const struct segment *s)
{
    int64_t current = t->bound_count > 0 ? t->bounds[t->bound_count - 1].revision : 0;
    const struct segment_object *unproven =
        o == timeline->segments || o[-1].last == current ? o : o - 1;

    if (o->last <= current)
        return;
    if (timeline->head.revision == o->last && timeline->head.until_ms > o->until_ms)
        APPEND(t->bounds, t->bound_count) = (struct lookup_bound){o->last, o->last};
    else if (was_current(timeline, o, s))
        APPEND(t->bounds, t->bound_count) = (struct lookup_bound){unproven->first - 1, o->last};
}

/* The uploader of such a segment may have stalled, and finished it long after the later ones. */
static bool overlaps_another(const struct timeline *t, const struct segment_object *o)
{
    return (o > t->segments && o[-1].last >= o->first) ||
           (o + 1 < t->segments + t->segment_count && o[1].first <= o->last);
}

int64_t ttls_read_by(const struct ttls *t, int64_t revision)
{
    for (size_t i = t->bound_count; i-- > 0;)
        if (t->bounds[i].revision <= revision)
            return t->bounds[i].last;
    return 0;
}

void ttls_add_segment(struct ttls *t, const struct timeline *timeline,
                      const struct segment_object *object, const struct segment *s)
{
    CLEANUP(hmap_fini) struct hmap spanless = HMAP_INIT;
    struct pb_reader r = pb_reader(s->events);
    bool overlaps = overlaps_another(timeline, object);
    struct bytes event;
    struct change c;

    if (!overlaps)
        add_bound(t, timeline, object, s);
    for (size_t i = 0; i < s->lease_count; i++) {
        if (s->leases[i].to != 0)
            ttls_add(t, &s->leases[i]);
        else
            hmap_put(&spanless, (uint64_t)s->leases[i].id, &s->leases[i]);
    }
    while (spanless.count > 0 && segment_next_event(&r, &event, &c)) {
        const struct lease_ttl *l = hmap_remove(&spanless, (uint64_t)c.lease);

        if (l != NULL)
            add(t,
                &(struct lease_ttl){l->id, l->ttl, c.revision, overlaps ? INT64_MAX : object->last,
                                    false},
                true);
    }
}

bool ttls_find(const struct ttls *t, int64_t id, int64_t from, int64_t to, int64_t *ret_ttl)
{
    int64_t last = ttls_read_by(t, to), within = 0, possible = 0;
    bool disagree = false;

    for (const struct statement *s = hmap_get(&t->by_id, (uint64_t)id); s != NULL; s = s->next) {
        const struct lease_ttl *l = &s->lease;

        if (!s->is_spanless && l->from <= to && l->to >= from) {
            *ret_ttl = l->ttl;
            return true;
        }
        if (s->is_spanless && l->from >= from && l->to <= last) {
            disagree = disagree || (within != 0 && within != l->ttl);
            within = l->ttl;
        }
        if (l->from <= to || !l->is_grant)
            possible = MAX(possible, l->ttl);
    }
    if (disagree)
        within = 0;
    *ret_ttl = within != 0 ? within : possible;
    return within != 0;
}
