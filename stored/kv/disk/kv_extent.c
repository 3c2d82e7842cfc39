/* Keeps the list of extents, and encodes it for the engine. */
#include "stored/kv/disk/kv_extent.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <xxhash.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/kv_xxh3.h"

#define EXTENT_PREFIX KV_META_KEY("extent")
#define GARBAGE_KEY KV_META_KEY("garbage")

static const struct kv_extent OPEN = {.end = {INT64_MAX, UINT64_MAX}};

void kv_extents_init(struct kv_extents *x, uint64_t bytes_max)
{
    *x = (struct kv_extents){.count = 1, .cap = 16, .bytes_max = bytes_max};
    x->list = xcalloc(x->cap, sizeof(x->list[0]));
    x->list[0] = OPEN;
}

void kv_extents_fini(struct kv_extents *x)
{
    free(TAKE(x->list));
}

struct kv_position kv_extents_start(const struct kv_extents *x, size_t i)
{
    return i > 0 ? x->list[i - 1].end : (struct kv_position){0};
}

size_t kv_extents_find(const struct kv_extents *x, struct kv_position at)
{
    size_t from = 0, to = x->count - 1;

    while (from < to) {
        size_t mid = from + (to - from) / 2;

        if (kv_position_cmp(x->list[mid].end, at) < 0)
            from = mid + 1;
        else
            to = mid;
    }
    return from;
}

uint64_t kv_version_hash(int64_t main, uint32_t sub, struct bytes record)
{
    const uint64_t parts[] = {(uint64_t)main, sub, kv_xxh3(record, 0)};

    return XXH3_64bits(parts, sizeof(parts));
}

void kv_extent_count_version(struct kv_extent *e, uint64_t hash, size_t record_bytes)
{
    e->digest += hash;
    e->version_count++;
    e->version_bytes += record_bytes + KV_RECORD_OVERHEAD_BYTES;
}

bool kv_extent_is_full(const struct kv_extents *x, const struct kv_extent *e)
{
    return e->version_bytes + e->batch_bytes >= x->bytes_max ||
           e->version_count >= KV_EXTENT_RECORDS;
}

void kv_extent_join(struct kv_extent *e, const struct kv_extent *next)
{
    if (e->dead_put_bytes == 0 ||
        (next->dead_put_bytes > 0 && next->erased_revision < e->erased_revision))
        e->erased_revision = next->erased_revision;
    e->end = next->end;
    e->digest += next->digest;
    e->version_count += next->version_count;
    e->version_bytes += next->version_bytes;
    e->batch_bytes += next->batch_bytes;
    e->dead_put_bytes += next->dead_put_bytes;
    e->dead_deletion_bytes += next->dead_deletion_bytes;
}

void kv_extents_add_version(struct kv_extents *x, int64_t main, uint32_t sub, struct bytes record)
{
    uint64_t hash = kv_version_hash(main, sub, record);

    kv_extent_count_version(kv_extents_open(x), hash, record.len);
    x->added += hash;
}

void kv_extents_add_batch(struct kv_extents *x, size_t record_bytes)
{
    kv_extents_open(x)->batch_bytes += record_bytes + KV_RECORD_OVERHEAD_BYTES;
}

static void open_next(struct kv_extents *x)
{
    if (x->count == x->cap) {
        x->cap *= 2;
        x->list = xreallocarray(x->list, x->cap, sizeof(x->list[0]));
    }
    x->list[x->count++] = OPEN;
}

void kv_extents_seal(struct kv_extents *x, struct kv_position at)
{
    int order = kv_position_cmp(at, kv_extents_start(x, x->count - 1));

    assert(order >= 0);
    if (order == 0)
        return;
    kv_extents_open(x)->end = at;
    open_next(x);
}

void kv_extents_seal_if_full(struct kv_extents *x, struct kv_position at)
{
    if (kv_extent_is_full(x, kv_extents_open(x)))
        kv_extents_seal(x, at);
}

void kv_extents_append(struct kv_extents *x, const struct kv_extent *e)
{
    assert(kv_extents_open(x)->version_count == 0);
    *kv_extents_open(x) = *e;
    x->added += e->digest;
    open_next(x);
}

void kv_extents_replace(struct kv_extents *x, size_t first, size_t count,
                        const struct kv_extent *with, size_t with_count)
{
    assert(with_count <= count);
    assert(first + count < x->count);
    memcpy(&x->list[first], with, with_count * sizeof(*with));
    memmove(&x->list[first + with_count], &x->list[first + count],
            (x->count - first - count) * sizeof(*with));
    x->count -= count - with_count;
}

void kv_extents_note_dead(struct kv_extents *x, int64_t main, size_t record_bytes, bool is_delete,
                          int64_t compacted)
{
    struct kv_extent *e = &x->list[kv_extents_find(x, (struct kv_position){main, 0})];

    if (is_delete) {
        e->dead_deletion_bytes += record_bytes + KV_RECORD_OVERHEAD_BYTES;
        return;
    }
    if (e->dead_put_bytes == 0)
        e->erased_revision = compacted;
    e->dead_put_bytes += record_bytes + KV_RECORD_OVERHEAD_BYTES;
}

/* ---- in the engine ---- */

static void put_position(struct buf *b, struct kv_position at)
{
    wire_put_i64(b, at.revision);
    wire_put_u64(b, at.index);
}

static struct kv_position get_position(struct wire_reader *r)
{
    int64_t revision = wire_get_i64(r);

    return (struct kv_position){revision, wire_get_u64(r)};
}

static void extent_key(struct buf *key, struct kv_position end)
{
    uint8_t numbers[16];

    wire_store_be64(numbers, (uint64_t)end.revision);
    wire_store_be64(numbers + 8, end.index);
    buf_append_bytes(key, EXTENT_PREFIX);
    buf_append(key, numbers, sizeof(numbers));
}

void kv_extents_put(struct kv_extents *x, size_t i, struct buf *batch)
{
    CLEANUP(buf_fini) struct buf key = BUF_INIT;
    CLEANUP(buf_fini) struct buf value = BUF_INIT;
    struct kv_extent *e = &x->list[i];

    extent_key(&key, e->end);
    put_position(&value, kv_extents_start(x, i));
    put_position(&value, e->end);
    wire_put_u64(&value, e->digest);
    wire_put_u64(&value, e->version_count);
    wire_put_u64(&value, e->version_bytes);
    wire_put_u64(&value, e->batch_bytes);
    kv_batch_put(batch, buf_bytes(&key), buf_bytes(&value));
    e->is_stored = true;
}

void kv_extents_delete(struct kv_position end, struct buf *batch)
{
    CLEANUP(buf_fini) struct buf key = BUF_INIT;

    extent_key(&key, end);
    kv_batch_delete(batch, buf_bytes(&key));
}

static bool load_one(struct kv_extents *x, struct bytes value, struct kv_position last)
{
    struct wire_reader r = wire_reader(value);
    struct kv_position start = get_position(&r);
    struct kv_extent e = {.end = get_position(&r), .is_stored = true};

    e.digest = wire_get_u64(&r);
    e.version_count = wire_get_u64(&r);
    e.version_bytes = wire_get_u64(&r);
    e.batch_bytes = wire_get_u64(&r);
    if (wire_reader_done(&r) != 0 ||
        kv_position_cmp(start, kv_extents_start(x, x->count - 1)) != 0 ||
        kv_position_cmp(start, e.end) >= 0 || kv_position_cmp(e.end, last) > 0)
        return false;
    kv_extents_append(x, &e);
    return true;
}

int kv_extents_load(struct kv_extents *x, struct kv_engine *engine, struct kv_position last,
                    struct buf *stale)
{
    const struct kv_engine_ops *ops = engine->ops;
    struct kv_engine_iter *it = ops->iter_new(engine, false);
    int r;

    for (ops->iter_seek(it, EXTENT_PREFIX); ops->iter_valid(it); ops->iter_next(it)) {
        struct bytes key = ops->iter_key(it);

        if (key.len < EXTENT_PREFIX.len ||
            memcmp(key.data, EXTENT_PREFIX.data, EXTENT_PREFIX.len) != 0)
            break;
        if (!load_one(x, ops->iter_value(it), last))
            kv_batch_delete(stale, key);
    }
    r = ops->iter_result(it);
    ops->iter_free(it);
    return r;
}

void kv_extents_put_garbage(const struct kv_extents *x, struct kv_garbage_head head,
                            struct buf *batch)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;

    wire_put_u64(&value, head.index);
    wire_put_i64(&value, head.compacted);
    for (size_t i = 0; i + 1 < x->count; i++) {
        const struct kv_extent *e = &x->list[i];

        if (e->dead_put_bytes == 0 && e->dead_deletion_bytes == 0)
            continue;
        put_position(&value, e->end);
        wire_put_u64(&value, e->dead_put_bytes);
        wire_put_u64(&value, e->dead_deletion_bytes);
    }
    kv_batch_put(batch, GARBAGE_KEY, buf_bytes(&value));
}

int kv_extents_load_garbage(struct kv_extents *x, struct kv_engine *engine,
                            struct kv_garbage_head *ret_head)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;
    int result = engine->ops->get(engine, GARBAGE_KEY, &value);
    struct wire_reader r = wire_reader(buf_bytes(&value));

    if (result < 0)
        return result;
    ret_head->index = wire_get_u64(&r);
    ret_head->compacted = wire_get_i64(&r);
    while (!r.bad && r.pos < r.end) {
        /* Extents may have been joined since. */
        struct kv_extent *e = &x->list[kv_extents_find(x, get_position(&r))];
        uint64_t put_bytes = wire_get_u64(&r), deletion_bytes = wire_get_u64(&r);

        if (e == kv_extents_open(x))
            continue;
        e->dead_put_bytes += put_bytes;
        e->dead_deletion_bytes += deletion_bytes;
        e->erased_revision = -1;
    }
    return wire_reader_done(&r);
}
