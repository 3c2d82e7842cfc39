/* See records.h. */
#include "archive/rebuild/records.h"

#include <xxhash.h>
#include "lib/wire/wire.h"
#include "stored/kv/snapshot/etcd_buckets.h"

void records_init(struct records *r, const struct history *h)
{
    *r = (struct records){.events = pb_reader(h->events)};
    bbolt_cursor_init(&r->base, &h->base->keys);
}

bool records_next(struct records *r)
{
    int64_t previous = r->change.revision;
    struct bbolt_item item;
    struct bytes event;

    if (bbolt_cursor_next(&r->base, &item) == 1) {
        change_of_record(item.value, &r->change);
        r->change.revision = (int64_t)wire_load_be64(item.key.data);
        r->change.is_delete = item.key.len == ETCD_TOMBSTONE_BYTES;
        r->sub = wire_load_be64(item.key.data + 9);
        return true;
    }
    if (!segment_next_event(&r->events, &event, &r->change))
        return false;
    r->sub = r->change.revision == previous ? r->sub + 1 : 0;
    return true;
}

/* ---- the newest record of each key ---- */

uint64_t newest_hash(const struct newest *n, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.len, n->seed);
}

bool newest_has(const struct newest *n, const struct change *c)
{
    return !c->is_delete && c->key.len > 0 &&
           hmap_get(&n->map, newest_hash(n, c->key)) == c->key.data;
}

/* A key in a record follows its length, a varint, which follows the tag. */
static bool is_same_key(const uint8_t *known, struct bytes key)
{
    size_t prefix = 1 + pb_varint_size(key.len);

    for (size_t i = 1; i <= prefix; i++)
        if (*(known - i) != *(key.data - i))
            return false;
    return memcmp(known, key.data, key.len) == 0;
}

/* Returns false if two keys have one hash. */
static bool try_newest(struct newest *n, const struct history *h, int64_t revision, bool is_leased)
{
    struct records r;

    for (records_init(&r, h); records_next(&r) && r.change.revision <= revision;) {
        const struct change *c = &r.change;
        bool counts = !c->is_delete && (!is_leased || c->lease != 0);
        const uint8_t *known;

        if (c->key.len == 0 || (!counts && n->map.count == 0))
            continue;
        known = counts ? hmap_put(&n->map, newest_hash(n, c->key), (void *)(uintptr_t)c->key.data)
                       : hmap_remove(&n->map, newest_hash(n, c->key));
        if (known != NULL && !is_same_key(known, c->key))
            return false;
    }
    return true;
}

struct newest newest_find(const struct history *h, int64_t revision, bool is_leased)
{
    struct newest n = {0};

    while (!try_newest(&n, h, revision, is_leased)) {
        hmap_fini(&n.map);
        n = (struct newest){.seed = n.seed + 1};
    }
    return n;
}
