/*
 * Three of the backup's buckets change besides the keys:
 *
 * - Leases are those of the moment, with their whole TTL.
 * - Alarms are dropped if later writes show that they were disarmed. One that applies comes back.
 * - The cluster's compactions are applied, or the result could be far above the quota.
 *
 * If there is a compaction to apply, memory holds a hash and a pointer for each key.
 */
#include "archive/rebuild/rebuild.h"

#include <assert.h>
#include "archive/rebuild/records.h"
#include "lib/bbolt/bbolt_writer.h"
#include "lib/etcd/fields.h"
#include "lib/wire/wire.h"
#include "stored/kv/snapshot/etcd_buckets.h"

struct rebuild {
    struct history history;
    const struct lease_set *leases;
    int64_t compact_revision; /* 0: as in the backup */
    struct newest kept;       /* as of that */
    struct bbolt_writer *writer;
    struct buf value;
    struct scratch *out;
};

static int add(struct rebuild *b, struct bytes key, struct bytes value, struct io_error *e)
{
    bbolt_writer_add(b->writer, key, value);
    return scratch_spill(b->out, e);
}

static int add_records(struct rebuild *b, struct io_error *e)
{
    uint8_t key[ETCD_TOMBSTONE_BYTES];
    struct records r;

    for (records_init(&r, &b->history); records_next(&r);) {
        const struct change *c = &r.change;
        struct bytes value = c->record;

        /* As in the cluster, a compaction keeps all events of its own revision. */
        if (c->revision < b->compact_revision && !newest_has(&b->kept, c))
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
    int64_t id, ttl;

    for (struct omap_iter it = lease_set_iter(b->leases); lease_set_next(&it, &id, &ttl);) {
        wire_store_be64(key, (uint64_t)id);
        buf_clear(&b->value);
        pb_put_i64(&b->value, PB_LEASE__ID, id);
        pb_put_i64(&b->value, PB_LEASE__TTL, ttl);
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

    if (bbolt_bucket_decode(&b->history.base->file.db, stored, &bucket) != 0)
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
    struct bbolt_bucket root = bbolt_root(&b->history.base->file.db);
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
        else if (!is_bucket(&item, ETCD_ALARM) || b->history.events.len == 0)
            r = copy_bucket(b, item.value, is_bucket(&item, ETCD_META) && b->compact_revision != 0,
                            e);
        bbolt_writer_end(b->writer);
    }
    if (r == 0)
        bbolt_writer_finish(b->writer, ret);
    bbolt_writer_free(b->writer);
    return r;
}

int rebuild_write(const struct base *base, struct replay *replay, const struct lease_set *leases,
                  struct scratch *out, struct io_error *e)
{
    struct rebuild b = {.history.base = base, .leases = leases, .out = out};
    struct bbolt_layout layout, same;
    uint8_t digest[SHA256_BYTES];
    struct bytes image;
    int r;

    assert(replay->revision >= base->revision);
    assert(replay->compact_revision <= replay->revision);
    if (scratch_view(&replay->events, &b.history.events, e) != 0)
        return -1;
    if (replay->compact_revision > base->compact_revision) {
        b.compact_revision = replay->compact_revision;
        b.kept = newest_find(&b.history, b.compact_revision, false);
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
    return r;
}
