/*
 * A lease exists while a key has it, unless that is an orphan (stored/kv/apply/kv_orphans.h). One whose last
 * key was deleted may have been revoked, and is left out, so that its client does not believe that it
 * still holds a lock.
 *
 * The end of a lease leaves a revision in which its ID has no key. So an ID means one lease for as long
 * as it has keys in every revision, and only a TTL that was read during that span is certain.
 */
#include "archive/rebuild/lease_infer.h"

#include <stdlib.h>
#include "archive/rebuild/records.h"
#include "lib/util/xmalloc.h"

struct candidate {
    int64_t id, ttl;    /* The TTL is 0 unless it is among the last known leases. */
    int64_t start, end; /* of its span; `end` is 0 while it has keys */
    size_t key_count;
    size_t joined_count; /* of those, attached since the leases were last known */
    bool may_have_ended; /* since then */
    bool has_orphans;    /* They outlive a lease, so the span may cover several. */
};

struct inference {
    struct history history;
    struct lease_replay *known;
    struct newest leased;
    struct hmap attached;   /* from the hash of a key to its candidate */
    struct candidate *list; /* by ID */
    size_t count;
};

static int compare_ids(const void *x, const void *y)
{
    uint64_t a = (uint64_t)((const struct candidate *)x)->id;
    uint64_t b = (uint64_t)((const struct candidate *)y)->id;

    return a < b ? -1 : a > b;
}

/* The known leases, and those that have a key at the moment. */
static void list_candidates(struct inference *n)
{
    CLEANUP(hmap_fini) struct hmap seen = HMAP_INIT;
    struct candidate l = {0};
    struct records r;

    for (struct omap_iter it = lease_set_iter(&n->known->set); lease_set_next(&it, &l.id, &l.ttl);)
        APPEND(n->list, n->count) = l;
    for (records_init(&r, &n->history); n->leased.map.count > 0 && records_next(&r);)
        if (newest_has(&n->leased, &r.change) &&
            lease_set_get(&n->known->set, r.change.lease) == 0 &&
            hmap_put(&seen, (uint64_t)r.change.lease, n) == NULL)
            APPEND(n->list, n->count) = (struct candidate){.id = r.change.lease};
    if (seen.count > 0)
        qsort(n->list, n->count, sizeof(*n->list), compare_ids);
}

static struct candidate *find(const struct inference *n, int64_t id)
{
    return id == 0 ? NULL
                   : bsearch(&(struct candidate){.id = id}, n->list, n->count, sizeof(*n->list),
                             compare_ids);
}

/* Returns the key's previous lease, or NULL. */
static struct candidate *detach(struct inference *n, const struct change *c, uint64_t hash)
{
    struct candidate *l = c->key.len > 0 ? hmap_remove(&n->attached, hash) : NULL;

    if (l != NULL && --l->key_count == 0)
        l->end = c->revision - 1;
    return l;
}

/* A txn may replace the last key. */
static bool continues_span(const struct candidate *l, const struct change *c)
{
    return l->key_count > 0 || l->end == c->revision - 1;
}

static void attach(struct inference *n, struct candidate *l, uint64_t hash)
{
    hmap_put(&n->attached, hash, l);
    l->key_count++;
    l->end = 0;
}

static void find_starts(struct inference *n)
{
    CLEANUP(hmap_fini) struct hmap joined = HMAP_INIT;
    struct records r;

    for (records_init(&r, &n->history); records_next(&r);) {
        const struct change *c = &r.change;
        uint64_t hash = newest_hash(&n->leased, c->key);
        struct candidate *old = detach(n, c, hash), *l = find(n, c->lease);
        bool is_unknown = c->revision > n->known->revision;

        if (old != NULL && old != l && hmap_remove(&joined, hash) != NULL)
            old->joined_count--;
        if (old != NULL && old->key_count == 0)
            old->may_have_ended |= c->is_delete && is_unknown;
        if (l == NULL)
            continue;
        if (!continues_span(l, c))
            l->start = c->revision;
        attach(n, l, hash);
        /* An orphan stays one. */
        if (old != l && is_unknown) {
            hmap_put(&joined, hash, l);
            l->joined_count++;
            l->has_orphans |= l->ttl == 0 && l->key_count > l->joined_count;
        }
    }
}

static void find_ends(struct inference *n, struct bytes later)
{
    struct bytes event;
    struct change c;

    for (struct pb_reader r = pb_reader(later); segment_next_event(&r, &event, &c);) {
        uint64_t hash = newest_hash(&n->leased, c.key);
        struct candidate *l = find(n, c.lease);

        detach(n, &c, hash);
        if (l != NULL && continues_span(l, &c))
            attach(n, l, hash);
    }
}

/* An unknown lease exists if a key could be attached to it. */
static int64_t ttl_of(const struct candidate *l, int64_t known_revision, struct replay *replay,
                      struct lease_guesses *guesses)
{
    int64_t end = l->end != 0 ? l->end : replay->later_revision, ttl;

    if (l->start == 0 || end < replay->revision)
        return l->may_have_ended ? 0 : l->ttl;
    if (l->ttl == 0 && l->joined_count == 0)
        return 0;
    ttls_add(&replay->ttls,
             &(struct lease_ttl){l->id, l->ttl, known_revision, known_revision, false});
    if (ttls_find(&replay->ttls, l->id, l->start, end, &ttl) && !l->has_orphans)
        return ttl;
    guesses->count++;
    guesses->example_id = l->id;
    return ttl != 0 ? ttl : LEASE_INFER_UNKNOWN_TTL_S;
}

int lease_infer(const struct base *base, struct replay *replay, struct lease_replay *leases,
                struct lease_guesses *ret, struct io_error *e)
{
    struct inference n = {.history.base = base, .known = leases};
    struct bytes later;

    *ret = (struct lease_guesses){0};
    if (scratch_view(&replay->events, &n.history.events, e) != 0 ||
        scratch_view(&replay->later_events, &later, e) != 0)
        return -1;
    n.leased = newest_find(&n.history, replay->revision, true);
    list_candidates(&n);
    hmap_fini(&n.leased.map);
    if (n.count > 0) {
        find_starts(&n);
        find_ends(&n, later);
    }
    for (size_t i = 0; i < n.count; i++)
        lease_set_put(&leases->set, n.list[i].id,
                      ttl_of(&n.list[i], leases->revision, replay, ret));
    hmap_fini(&n.attached);
    free(n.list);
    return 0;
}
