/* An array of batches in the order of their keys. An iterator unpacks one at a time. */
#include "stored/engine/engine_packed.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <zstd.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"

enum { LEVEL = 1 };

struct run {
    size_t first_len, last_len, packed_len, plain_len;
    uint8_t data[]; /* the first key, the last key, and the compressed batch */
};

struct engine_packed {
    struct kv_engine kv;
    struct run **runs;
    size_t count, capacity;
    ZSTD_CCtx *packer;
    struct buf packed;
    uint64_t written;
};

struct kv_engine_iter {
    const struct engine_packed *engine;
    ZSTD_DCtx *unpacker;
    size_t next_run;
    struct buf plain;
    struct wire_reader rest; /* of `plain` */
    struct bytes key, value; /* an empty key: at the end */
};

static struct engine_packed *engine_of(const struct kv_engine *kv)
{
    return CONTAINER_OF(kv, struct engine_packed, kv);
}

static void read_put(struct wire_reader *r, struct bytes *ret_key, struct bytes *ret_value)
{
    bool is_delete = wire_get_u8(r) != 0;

    *ret_key = wire_get_bytes(r);
    *ret_value = wire_get_bytes(r);
    assert(!is_delete);
    assert(!r->bad);
}

/* The first run that does not end before the key. */
static size_t find_run(const struct engine_packed *e, struct bytes key)
{
    size_t from = 0, to = e->count;

    while (from < to) {
        size_t mid = from + (to - from) / 2;
        const struct run *run = e->runs[mid];

        if (bytes_cmp(bytes_of(run->data + run->first_len, run->last_len), key) < 0)
            from = mid + 1;
        else
            to = mid;
    }
    return from;
}

/* ---- writing ---- */

static struct run *pack(struct engine_packed *e, struct bytes first, struct bytes last,
                        struct bytes batch)
{
    size_t room = ZSTD_compressBound(batch.len);
    uint8_t *packed = buf_reserve(&e->packed, room);
    size_t len = ZSTD_compressCCtx(e->packer, packed, room, batch.data, batch.len, LEVEL);
    struct run *run;

    if (ZSTD_isError(len))
        PANIC("cannot compress a batch");
    run = xmalloc(sizeof(*run) + first.len + last.len + len);
    *run = (struct run){first.len, last.len, len, batch.len};
    memcpy(run->data, first.data, first.len);
    memcpy(run->data + first.len, last.data, last.len);
    memcpy(run->data + first.len + last.len, packed, len);
    return run;
}

static void packed_write(struct kv_engine *kv, uint64_t sequence, struct buf *batch)
{
    struct engine_packed *e = engine_of(kv);
    struct wire_reader r = wire_reader(buf_bytes(batch));
    struct bytes first, last, key, value;
    size_t i;

    read_put(&r, &first, &value);
    for (last = first; r.pos < r.end; last = key) {
        read_put(&r, &key, &value);
        assert(bytes_cmp(last, key) < 0);
    }
    i = find_run(e, first);
    assert(i == e->count || bytes_cmp(last, bytes_of(e->runs[i]->data, e->runs[i]->first_len)) < 0);
    if (e->count == e->capacity) {
        e->capacity = 2 * e->capacity + 16;
        e->runs = xreallocarray(e->runs, e->capacity, sizeof(e->runs[0]));
    }
    memmove(&e->runs[i + 1], &e->runs[i], (e->count++ - i) * sizeof(e->runs[0]));
    e->runs[i] = pack(e, first, last, buf_bytes(batch));
    e->written = sequence;
    buf_fini(batch);
}

static uint64_t packed_written(const struct kv_engine *kv)
{
    return engine_of(kv)->written;
}

/* ---- reading ---- */

static struct kv_engine_iter *packed_iter_new(struct kv_engine *kv, bool fill_cache)
{
    struct kv_engine_iter *it = xcalloc(1, sizeof(*it));

    it->engine = engine_of(kv);
    it->unpacker = ZSTD_createDCtx();
    if (it->unpacker == NULL)
        PANIC("out of memory");
    return it;
}

static void packed_iter_free(struct kv_engine_iter *it)
{
    if (it == NULL)
        return;
    ZSTD_freeDCtx(it->unpacker);
    buf_fini(&it->plain);
    free(it);
}

static void unpack(struct kv_engine_iter *it, const struct run *run)
{
    uint8_t *plain = buf_reserve(&it->plain, run->plain_len);

    if (ZSTD_decompressDCtx(it->unpacker, plain, run->plain_len,
                            run->data + run->first_len + run->last_len,
                            run->packed_len) != run->plain_len)
        PANIC("cannot decompress a batch");
    it->rest = wire_reader(bytes_of(plain, run->plain_len));
}

static void packed_iter_next(struct kv_engine_iter *it)
{
    if (it->rest.pos == it->rest.end && it->next_run < it->engine->count)
        unpack(it, it->engine->runs[it->next_run++]);
    it->key = BYTES_EMPTY;
    if (it->rest.pos != it->rest.end)
        read_put(&it->rest, &it->key, &it->value);
}

static bool packed_iter_valid(const struct kv_engine_iter *it)
{
    return it->key.len > 0;
}

static void packed_iter_seek(struct kv_engine_iter *it, struct bytes key)
{
    it->next_run = find_run(it->engine, key);
    it->rest = (struct wire_reader){0};
    do
        packed_iter_next(it);
    while (packed_iter_valid(it) && bytes_cmp(it->key, key) < 0);
}

static struct bytes packed_iter_key(const struct kv_engine_iter *it)
{
    return it->key;
}

static struct bytes packed_iter_value(const struct kv_engine_iter *it)
{
    return it->value;
}

static int packed_iter_result(const struct kv_engine_iter *it)
{
    return 0;
}

static int packed_get(struct kv_engine *kv, struct bytes key, struct buf *ret)
{
    struct kv_engine_iter *it = packed_iter_new(kv, false);
    bool is_found;

    packed_iter_seek(it, key);
    is_found = bytes_eq(it->key, key);
    if (is_found)
        buf_append_bytes(ret, it->value);
    packed_iter_free(it);
    return is_found ? 0 : -ENOENT;
}

/* The read that has found it fails too. */
static void packed_corrupt(struct kv_engine *kv, const char *text)
{
}

static const struct kv_engine_ops packed_ops = {
    .write = packed_write,
    .written = packed_written,
    .get = packed_get,
    .iter_new = packed_iter_new,
    .iter_free = packed_iter_free,
    .iter_seek = packed_iter_seek,
    .iter_valid = packed_iter_valid,
    .iter_next = packed_iter_next,
    .iter_key = packed_iter_key,
    .iter_value = packed_iter_value,
    .iter_result = packed_iter_result,
    .corrupt = packed_corrupt,
};

struct kv_engine *engine_packed_new(void)
{
    struct engine_packed *e = xcalloc(1, sizeof(*e));

    e->kv.ops = &packed_ops;
    e->packer = ZSTD_createCCtx();
    if (e->packer == NULL)
        PANIC("out of memory");
    return &e->kv;
}

void engine_packed_reopen(struct kv_engine *engine)
{
    engine_of(engine)->written = 0;
}

void engine_packed_free(struct kv_engine *engine)
{
    struct engine_packed *e = engine_of(engine);

    for (size_t i = 0; i < e->count; i++)
        free(e->runs[i]);
    free(e->runs);
    ZSTD_freeCCtx(e->packer);
    buf_fini(&e->packed);
    free(e);
}
