/*
 * See replay.h. What the entries say about a key holds only until the next gap in the revisions,
 * because the missing write may have changed it. A conclusion across a gap is reported as uncertain.
 */
#include "ctl/audit/replay.h"

#include <stdlib.h>
#include "lib/util/containers/omap.h"
#include "lib/util/xmalloc.h"

/* A wanted key that some entry puts. */
struct key {
    struct bytes name;
    int64_t put_revision; /* 0: absent */
    uint64_t lease;
    int64_t lease_revision; /* of the put that decided the lease */
    uint64_t last_lease;    /* also if a put without a lease has followed */
};

struct holder {
    struct key *key;
    struct holder *next;
};

struct replay {
    const struct entries *all;
    replay_visitor visit;
    void *user;
    struct key *keys; /* sorted */
    size_t key_count;
    struct omap present; /* by place in `keys`, so that a deletion skips the absent ones */
    struct hmap holders; /* by lease: the keys that were put with it */
    struct arena arena;
    int64_t gap;   /* the latest revision so far whose write is unknown */
    int64_t known; /* the latest revision at which all wanted keys and their leases were known */
    uint64_t unlisted_count;
};

static int by_name(const void *a, const void *b)
{
    return bytes_cmp(((const struct key *)a)->name, ((const struct key *)b)->name);
}

static bool is_cut(struct logged_key key)
{
    return key.len != key.start.len;
}

static void collect_keys(struct replay *r, const struct entry *list, size_t count)
{
    struct buf found = BUF_INIT;

    for (size_t i = 0; i < count; i++)
        for (const struct change *c = list[i].changes; c < list[i].changes + list[i].change_count;
             c++)
            if (c->op == CHANGE_PUT && !is_cut(c->key))
                buf_append(&found, &(struct key){.name = c->key.start}, sizeof(struct key));
    r->keys = (struct key *)(void *)found.data;
    if (found.len != 0)
        qsort(r->keys, found.len / sizeof(*r->keys), sizeof(*r->keys), by_name);
    for (size_t i = 0; i < found.len / sizeof(*r->keys); i++)
        if (i == 0 || by_name(&r->keys[i], &r->keys[r->key_count - 1]) != 0)
            r->keys[r->key_count++] = r->keys[i];
}

/* The place of the first key that is not below `name`. */
static size_t seek(const struct replay *r, struct bytes name)
{
    size_t low = 0;

    for (size_t high = r->key_count; low < high;) {
        size_t middle = low + (high - low) / 2;

        if (bytes_cmp(r->keys[middle].name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void report(const struct replay *r, const struct entry *e, const struct change *c,
                   enum uncertainty uncertainty)
{
    if (entries_place(r->all, e) == 0)
        r->visit(r->user, e, c,
                 e->is_unknown                                            ? UNCERTAIN_RESULT
                 : c->is_hit == MAYBE && uncertainty != UNCERTAIN_OMITTED ? UNCERTAIN_CUT
                                                                          : uncertainty);
}

static void put(struct replay *r, const struct entry *e, const struct change *c)
{
    struct key *key = &r->keys[seek(r, c->key.start)];

    if (key->put_revision == 0)
        omap_add(&r->present, (uint64_t)(key - r->keys), key);
    key->put_revision = e->revision;
    if (c->keeps_lease)
        return;
    if (c->lease != 0 && c->lease != key->last_lease) {
        struct holder *h = arena_alloc(&r->arena, sizeof(*h));

        *h = (struct holder){key, hmap_put(&r->holders, c->lease, h)};
        key->last_lease = c->lease;
    }
    key->lease = c->lease;
    key->lease_revision = e->revision;
}

static void forget(struct replay *r, struct key *key)
{
    omap_remove(&r->present, (uint64_t)(key - r->keys));
    *key = (struct key){.name = key->name};
}

static struct key *first_present(const struct replay *r, uint64_t *place)
{
    struct omap_iter it = omap_seek(&r->present, *place);
    void *key;

    return omap_next(&it, place, &key) ? key : NULL;
}

/* Returns whether it removed a wanted key. */
static enum truth delete_range(struct replay *r, const struct entry *e, const struct change *c)
{
    enum truth found = c->is_inside ? YES : r->known > r->gap ? NO : MAYBE;
    bool has_end = !bytes_eq(c->end.start, BYTES_LIT("\0"));
    struct key *key;

    for (uint64_t i = seek(r, c->key.start); (key = first_present(r, &i)) != NULL; i++) {
        if (c->end.len == 0 ? !bytes_eq(key->name, c->key.start)
                            : has_end && bytes_cmp(key->name, c->end.start) >= 0)
            break;
        found = MAX(found, key->put_revision > r->gap ? YES : MAYBE);
        if (!e->is_unknown)
            forget(r, key);
    }
    return found;
}

/* The keys that the line lists have been deleted before. */
static void end_lease(struct replay *r, const struct entry *e, const struct change *omitted)
{
    bool is_settled = r->known > r->gap;
    struct holder *first = e->is_unknown ? hmap_get(&r->holders, e->ended_lease)
                                         : hmap_remove(&r->holders, e->ended_lease);

    for (struct holder *h = first; h != NULL; h = h->next) {
        struct key *key = h->key;
        struct change c = {.op = CHANGE_DELETE, .key = {key->name, key->name.len}, .is_hit = YES};
        bool has_left = key->lease != e->ended_lease;

        if (key->last_lease != e->ended_lease)
            continue;
        /* Old logs do not record that a put keeps the lease. */
        if (!has_left || !e->names_ended_keys) {
            report(r, e, &c,
                   has_left || key->lease_revision <= r->gap ? UNCERTAIN_LEASE : UNCERTAIN_NONE);
            is_settled = is_settled || r->all->range.end.len == 0;
        }
        if (e->is_unknown)
            continue;
        key->last_lease = 0;
        if (!has_left)
            forget(r, key);
    }
    /* With old logs, a row for each revocation would bury the answer. */
    if (!is_settled && e->names_ended_keys)
        report(r, e, omitted, UNCERTAIN_OMITTED);
    else if (!is_settled && entries_place(r->all, e) == 0)
        r->unlisted_count++;
}

static void take_change(struct replay *r, const struct entry *e, const struct change *c)
{
    enum truth found;

    if (c->op == CHANGE_OMITTED && e->ended_lease != 0) {
        end_lease(r, e, c);
        return;
    }
    if (c->op == CHANGE_OMITTED || is_cut(c->key) || is_cut(c->end)) {
        report(r, e, c,
               c->op == CHANGE_OMITTED ? UNCERTAIN_OMITTED
               : c->is_inside          ? UNCERTAIN_NONE
                                       : UNCERTAIN_CUT);
        r->gap = MAX(r->gap, e->revision);
    } else if (c->op == CHANGE_PUT) {
        report(r, e, c, UNCERTAIN_NONE);
        if (!e->is_unknown)
            put(r, e, c);
    } else if ((found = delete_range(r, e, c)) != NO || e->is_unknown) {
        report(r, e, c, found == YES ? UNCERTAIN_NONE : UNCERTAIN_EXISTENCE);
    }
    if (c->is_whole && !c->keeps_lease && c->op != CHANGE_OMITTED && !e->is_unknown)
        r->known = e->revision;
}

uint64_t replay(const struct entries *all, struct bytes gaps, replay_visitor visit, void *user)
{
    const struct entry *list = (const struct entry *)(const void *)all->list.data;
    const struct coverage_gap *gap = (const struct coverage_gap *)(const void *)gaps.data;
    size_t count = all->list.len / sizeof(*list), gap_count = gaps.len / sizeof(*gap);
    struct replay r = {.all = all, .visit = visit, .user = user, .known = 1};

    if (all->is_v2 || all->is_by_time || all->coverage.last == 0)
        r.gap = INT64_MAX;
    collect_keys(&r, list, count);
    for (size_t i = 0, g = 0; i < count; i++) {
        for (; g < gap_count && gap[g].first < list[i].revision; g++)
            r.gap = MAX(r.gap, MIN(gap[g].last, list[i].revision - 1));
        for (size_t j = 0; j < list[i].change_count; j++)
            take_change(&r, &list[i], &list[i].changes[j]);
    }
    free(r.keys);
    omap_fini(&r.present);
    hmap_fini(&r.holders);
    arena_fini(&r.arena);
    return r.unlisted_count;
}
