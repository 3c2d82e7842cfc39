/*
 * Three of the backup's buckets change besides the keys:
 *
 * - Leases get their whole TTL. Where the archive lacks them, they are inferred from the last known
 *   ones and the keys: a lease exists while a key has it, unless that is an orphan
 *   (stored/kv/kv_orphans.h). One whose last key was deleted may have been revoked, and is left out, so
 *   that its client does not believe that it still holds a lock.
 * - Alarms are dropped if later writes show that they were disarmed. One that applies comes back.
 * - The cluster's compactions are applied, or the result could be far above the quota.
 *
 * Records stay in their mapped files. Memory holds a hash and a pointer for each key that has a
 * lease, and if there is a compaction to apply, for each key.
 */
#include "archive/rebuild.h"

#include <assert.h>
#include <stdlib.h>
#include <xxhash.h>
#include "archive/segment.h"
#include "lib/bbolt/bbolt_writer.h"
#include "lib/etcd/fields.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/etcd_buckets.h"

/* From the hash of a key to the key's bytes in its newest put. */
struct newest {
    struct hmap map;
    uint64_t seed;
};

/* A lease of the result. Its ID has had keys in every revision since `start`, so it has meant this
 * lease since then: the end of a lease leaves a revision without any. */
struct kept_lease {
    int64_t id, ttl;
    int64_t start, emptied_at;
    size_t key_count;
    size_t joined_count; /* of those, attached since the leases were last known */
    bool may_have_ended; /* since then */
};

struct rebuild {
    const struct base *base;
    const struct lease_replay *known;
    struct bytes events;
    int64_t compact_revision; /* 0: as in the backup */
    struct newest kept;       /* as of that */
    struct kept_lease *leases;
    size_t lease_count;
    struct bbolt_writer *writer;
    struct buf value;
    struct scratch *out;
};

/* ---- all records, in order ---- */

struct records {
    struct bbolt_cursor base;
    struct pb_reader events;
    struct change change;
    uint64_t sub;
};

static void records_init(struct records *r, const struct rebuild *b)
{
    *r = (struct records){.events = pb_reader(b->events)};
    bbolt_cursor_init(&r->base, &b->base->keys);
}

static bool records_next(struct records *r)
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

static uint64_t hash_of(const struct newest *n, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.len, n->seed);
}

static bool is_newest(const struct newest *n, const struct change *c)
{
    return !c->is_delete && c->key.len > 0 && hmap_get(&n->map, hash_of(n, c->key)) == c->key.data;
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
static bool try_newest(struct newest *n, const struct rebuild *b, int64_t revision, bool is_leased)
{
    struct records r;

    for (records_init(&r, b); records_next(&r) && r.change.revision <= revision;) {
        const struct change *c = &r.change;
        bool counts = !c->is_delete && (!is_leased || c->lease != 0);
        const uint8_t *known;

        if (c->key.len == 0 || (!counts && n->map.count == 0))
            continue;
        known = counts ? hmap_put(&n->map, hash_of(n, c->key), (void *)(uintptr_t)c->key.data)
                       : hmap_remove(&n->map, hash_of(n, c->key));
        if (known != NULL && !is_same_key(known, c->key))
            return false;
    }
    return true;
}

static struct newest find_newest(const struct rebuild *b, int64_t revision, bool is_leased)
{
    struct newest n = {0};

    while (!try_newest(&n, b, revision, is_leased)) {
        hmap_fini(&n.map);
        n = (struct newest){.seed = n.seed + 1};
    }
    return n;
}

/* ---- leases ---- */

static int compare_ids(const void *x, const void *y)
{
    uint64_t a = (uint64_t)((const struct kept_lease *)x)->id;
    uint64_t b = (uint64_t)((const struct kept_lease *)y)->id;

    return a < b ? -1 : a > b;
}

/* Lists the known leases, and those that have a key in the end, by ID. */
static void list_leases(struct rebuild *b, const struct newest *leased)
{
    CLEANUP(hmap_fini) struct hmap seen = HMAP_INIT;
    struct kept_lease l = {0};
    struct records r;

    for (struct omap_iter it = lease_set_iter(&b->known->set); lease_set_next(&it, &l.id, &l.ttl);)
        APPEND(b->leases, b->lease_count) = l;
    for (records_init(&r, b); leased->map.count > 0 && records_next(&r);)
        if (is_newest(leased, &r.change) && lease_set_get(&b->known->set, r.change.lease) == 0 &&
            hmap_put(&seen, (uint64_t)r.change.lease, b) == NULL)
            APPEND(b->leases, b->lease_count) = (struct kept_lease){.id = r.change.lease};
    if (seen.count > 0)
        qsort(b->leases, b->lease_count, sizeof(*b->leases), compare_ids);
}

/* With the seed of `leased`, no key has the hash of another one that has a lease. */
static void find_starts(struct rebuild *b, const struct newest *leased)
{
    CLEANUP(hmap_fini) struct hmap attached = HMAP_INIT;
    CLEANUP(hmap_fini) struct hmap joined = HMAP_INIT;
    struct records r;

    for (records_init(&r, b); b->lease_count > 0 && records_next(&r);) {
        const struct change *c = &r.change;
        uint64_t hash = hash_of(leased, c->key);
        struct kept_lease *l = c->key.len > 0 ? hmap_remove(&attached, hash) : NULL;
        bool keeps_lease = l != NULL && l->id == c->lease; /* An orphan stays one. */

        if (l != NULL && !keeps_lease && hmap_remove(&joined, hash) != NULL)
            l->joined_count--;
        if (l != NULL && --l->key_count == 0) {
            l->emptied_at = c->revision;
            l->may_have_ended |= c->is_delete && c->revision > b->known->revision;
        }
        l = c->lease == 0 ? NULL
                          : bsearch(&(struct kept_lease){.id = c->lease}, b->leases, b->lease_count,
                                    sizeof(*l), compare_ids);
        if (l == NULL)
            continue;
        if (l->key_count++ == 0 && l->emptied_at != c->revision)
            l->start = c->revision;
        hmap_put(&attached, hash, l);
        if (!keeps_lease && c->revision > b->known->revision) {
            hmap_put(&joined, hash, l);
            l->joined_count++;
        }
    }
}

/* Only a known lease has a TTL yet. Another one exists if a key could be attached to it later. */
static void drop_missing_leases(struct rebuild *b)
{
    size_t count = 0;

    for (size_t i = 0; i < b->lease_count; i++) {
        const struct kept_lease *l = &b->leases[i];

        if (l->joined_count > 0 || (l->ttl != 0 && (l->key_count > 0 || !l->may_have_ended)))
            b->leases[count++] = *l;
    }
    b->lease_count = count;
}

/* A TTL that is too long only delays an expiry. */
static void infer_leases(struct rebuild *b, struct replay *replay, struct rebuild_guesses *ret)
{
    struct newest leased = find_newest(b, replay->revision, true);
    int64_t known = b->known->revision;

    list_leases(b, &leased);
    hmap_fini(&leased.map);
    find_starts(b, &leased);
    drop_missing_leases(b);
    for (size_t i = 0; i < b->lease_count; i++) {
        struct kept_lease *l = &b->leases[i];

        if (l->key_count == 0)
            continue;
        ttls_add(&replay->ttls, &(struct lease_ttl){l->id, l->ttl, known, known, false});
        if (ttls_find(&replay->ttls, l->id, l->start, replay->revision, &l->ttl))
            continue;
        ret->count++;
        ret->unfounded_count += l->ttl == 0;
        l->ttl = MAX(l->ttl, (int64_t)REBUILD_TTL_UNKNOWN_S);
    }
}

/* ---- the file ---- */

static int add(struct rebuild *b, struct bytes key, struct bytes value, struct io_error *e)
{
    bbolt_writer_add(b->writer, key, value);
    return scratch_spill(b->out, e);
}

static int add_records(struct rebuild *b, struct io_error *e)
{
    uint8_t key[ETCD_TOMBSTONE_BYTES];
    struct records r;

    for (records_init(&r, b); records_next(&r);) {
        const struct change *c = &r.change;
        struct bytes value = c->record;

        /* As in the cluster, a compaction keeps all events of its own revision. */
        if (c->revision < b->compact_revision && !is_newest(&b->kept, c))
            continue;
        if (c->is_delete) {
            buf_clear(&b->value);
            pb_put_bytes(&b->value, PB_KEY_VALUE__KEY, c->key);
            value = buf_bytes(&b->value);
        }
        etcd_revision_key(key, c->revision, r.sub);
        if (add(b, bytes_of(key, c->is_delete ? ETCD_TOMBSTONE_BYTES : ETCD_REVISION_BYTES), value,
                e) != 0)
            return -1;
    }
    return 0;
}

static int add_leases(struct rebuild *b, struct io_error *e)
{
    uint8_t key[8];

    for (const struct kept_lease *l = b->leases; l < b->leases + b->lease_count; l++) {
        wire_store_be64(key, (uint64_t)l->id);
        buf_clear(&b->value);
        pb_put_i64(&b->value, PB_LEASE__ID, l->id);
        pb_put_i64(&b->value, PB_LEASE__TTL, l->ttl);
        if (add(b, bytes_of(key, sizeof(key)), buf_bytes(&b->value), e) != 0)
            return -1;
    }
    return 0;
}

/* With `is_compacted`, this is the bucket "meta", which gets the new compact revision. */
static int copy_bucket(struct rebuild *b, struct bytes stored, bool is_compacted,
                       struct io_error *e)
{
    const struct bytes marks[] = {BYTES_LIT("finishedCompactRev"),
                                  BYTES_LIT("scheduledCompactRev")};
    size_t next = is_compacted ? 0 : ARRAY_LEN(marks);
    uint8_t revision[ETCD_TOMBSTONE_BYTES];
    struct bbolt_bucket bucket;
    struct bbolt_cursor c;
    struct bbolt_item item;

    if (bbolt_bucket_decode(&b->base->file.db, stored, &bucket) != 0)
        return io_fail(e, IO_CORRUPT, "the backup has a malformed bucket");
    etcd_revision_key(revision, b->compact_revision, 0);
    bbolt_cursor_init(&c, &bucket);
    for (bool more = true; more;) {
        bool is_replaced = false;

        more = bbolt_cursor_next(&c, &item) == 1;
        for (; next < ARRAY_LEN(marks) && (!more || bytes_cmp(marks[next], item.key) <= 0);
             next++) {
            bbolt_writer_add(b->writer, marks[next], bytes_of(revision, ETCD_REVISION_BYTES));
            is_replaced = more && bytes_eq(marks[next], item.key);
        }
        if (more && !is_replaced && add(b, item.key, item.value, e) != 0)
            return -1;
    }
    return 0;
}

static bool is_bucket(const struct bbolt_item *item, enum etcd_bucket which)
{
    return bytes_eq(item->key, bytes_str(etcd_bucket_names[which]));
}

/* Measures without a layout, and writes with one. */
static int walk(struct rebuild *b, const struct bbolt_layout *layout, struct bbolt_layout *ret,
                struct io_error *e)
{
    struct bbolt_bucket root = bbolt_root(&b->base->file.db);
    struct bbolt_cursor c;
    struct bbolt_item item;
    int r = 0;

    b->writer = bbolt_writer_new(layout, &b->out->pending);
    for (bbolt_cursor_init(&c, &root); r == 0 && bbolt_cursor_next(&c, &item) == 1;) {
        bbolt_writer_begin(b->writer, item.key);
        if (is_bucket(&item, ETCD_KEY))
            r = add_records(b, e);
        else if (is_bucket(&item, ETCD_LEASE))
            r = add_leases(b, e);
        else if (!is_bucket(&item, ETCD_ALARM) || b->events.len == 0)
            r = copy_bucket(b, item.value, is_bucket(&item, ETCD_META) && b->compact_revision != 0,
                            e);
        bbolt_writer_end(b->writer);
    }
    if (r == 0)
        bbolt_writer_finish(b->writer, ret);
    bbolt_writer_free(b->writer);
    return r;
}

int rebuild_write(const struct base *base, struct replay *replay, const struct lease_replay *leases,
                  struct scratch *out, struct rebuild_guesses *ret, struct io_error *e)
{
    struct rebuild b = {.base = base, .known = leases, .out = out};
    struct bbolt_layout layout, same;
    uint8_t digest[SHA256_BYTES];
    struct bytes image;
    int r;

    assert(replay->revision >= base->revision);
    assert(replay->compact_revision <= replay->revision);
    if (scratch_view(&replay->events, &b.events, e) != 0)
        return -1;
    if (leases->record == LEASES_EXACT)
        list_leases(&b, &(struct newest){0});
    else
        infer_leases(&b, replay, ret);
    if (replay->compact_revision > base->compact_revision) {
        b.compact_revision = replay->compact_revision;
        b.kept = find_newest(&b, b.compact_revision, false);
    }
    r = walk(&b, NULL, &layout, e) == 0 && walk(&b, &layout, &same, e) == 0
            ? scratch_view(out, &image, e)
            : -1;
    if (r == 0) {
        sha256_of(image, digest);
        buf_append(&out->pending, digest, sizeof(digest));
    }
    hmap_fini(&b.kept.map);
    buf_fini(&b.value);
    free(b.leases);
    return r;
}
