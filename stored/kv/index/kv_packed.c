/* Writes, checks and unpacks the entries of a checkpoint. */
#include "stored/kv/index/kv_packed.h"

#include <errno.h>
#include <string.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/kv/index/kv_entry.h"
#include "stored/kv/index/kv_index.h"

/* One entry as it was read, without its key. */
struct fields {
    uint64_t create_revision, version, mod_revision, mod_sub, size, lease, cell_count;
    const uint8_t *cells;
};

void kv_packed_put(struct buf *out, struct buf *last_key, struct bytes key,
                   const struct kv_entry *e, uint32_t cells)
{
    enum { NUMBERS_BYTES_MAX = 9 * 10 };
    size_t shared = kv_common_prefix(key, buf_bytes(last_key)), rest = key.len - shared;
    uint8_t *p = buf_reserve(out, NUMBERS_BYTES_MAX + rest);

    p = pb_store_varint(p, shared);
    p = pb_store_varint(p, rest);
    p = mempcpy(p, key.data + shared, rest);
    p = pb_store_varint(p, (uint64_t)e->create_revision);
    p = pb_store_varint(p, (uint64_t)e->version);
    p = pb_store_varint(p, (uint64_t)e->mod_revision);
    p = pb_store_varint(p, e->mod_sub);
    p = pb_store_varint(p, e->size);
    p = pb_store_varint(p, (uint64_t)e->lease);
    p = pb_store_varint(p, cells);
    out->len = (size_t)(p - out->data);
    buf_clear(last_key);
    buf_append_bytes(last_key, key);
}

struct bytes kv_packed_cells(const struct kv_entry *e, uint32_t from, uint32_t count)
{
    return count > 0 ? bytes_of(e->history->cells + from, count * sizeof(struct kv_cell))
                     : BYTES_EMPTY;
}

__attribute__((always_inline)) static inline uint64_t get_varint(struct wire_reader *r)
{
    uint64_t v = 0;

    if (LIKELY(r->end - r->pos >= 4)) { /* Up to four bytes take no branch on their number. */
        uint32_t word, ends;

        if (r->pos[0] < 0x80)
            return *r->pos++;
        memcpy(&word, r->pos, sizeof(word));
        ends = ~word & 0x80808080;
        if (ends != 0) {
            word &= ends ^ (ends - 1);
            r->pos += __builtin_ctz(ends) / 8 + 1;
            return (word & 0x7f) | (word >> 1 & 0x3f80) | (word >> 2 & 0x1fc000) |
                   (word >> 3 & 0xfe00000);
        }
    }
    for (unsigned int shift = 0; shift < 64 && r->pos < r->end; shift += 7) {
        uint8_t c = *r->pos++;

        v |= (uint64_t)(c & 0x7f) << shift;
        if (c < 0x80)
            return v;
    }
    r->bad = true;
    return 0;
}

/* Turns `key` into the next key, which must be greater. */
static inline bool get_key(struct wire_reader *r, struct buf *key)
{
    uint64_t shared = get_varint(r);
    uint64_t len = get_varint(r);

    if (r->bad || shared > key->len || len == 0 || len > (uint64_t)(r->end - r->pos))
        return false;
    /* The first byte decides, except at the start of a block, where the whole key is given. */
    if (shared < key->len && r->pos[0] <= key->data[shared] &&
        bytes_cmp(bytes_of(r->pos, len), bytes_of(key->data + shared, key->len - shared)) <= 0)
        return false;
    key->len = shared;
    if (len == 1)
        buf_append_u8(key, r->pos[0]);
    else
        buf_append(key, r->pos, len);
    r->pos += len;
    return true;
}

/* Moves *in from `r` on past the entry. */
__attribute__((always_inline)) static inline bool get_fields(struct wire_reader r, struct bytes *in,
                                                             struct fields *ret)
{
    ret->create_revision = get_varint(&r);
    ret->version = get_varint(&r);
    ret->mod_revision = get_varint(&r);
    ret->mod_sub = get_varint(&r);
    ret->size = get_varint(&r);
    ret->lease = get_varint(&r);
    ret->cell_count = get_varint(&r);
    ret->cells = r.pos;
    if (r.bad || ret->cell_count > (size_t)(r.end - r.pos) / sizeof(struct kv_cell))
        return false;
    r.pos += ret->cell_count * sizeof(struct kv_cell);
    *in = bytes_of(r.pos, (size_t)(r.end - r.pos));
    return ret->size <= KV_RECORD_BYTES_MAX || ret->size == KV_CELL_DELETED;
}

static bool get_entry(struct bytes *in, struct buf *key, struct fields *ret)
{
    struct wire_reader r = wire_reader(*in);

    return get_key(&r, key) && get_fields(r, in, ret);
}

/* No key is rebuilt: only one that shares as much with its predecessor as that does with the wanted
 * key can come closer to it. */
bool kv_packed_find(const struct kv_packed_run *run, struct bytes key, struct kv_packed_place *ret)
{
    size_t matched = kv_common_prefix(kv_entry_key(run->first), key);
    struct bytes in = run->rest;
    struct fields f;

    for (unsigned int slot = 1; slot < run->count; slot++) {
        struct wire_reader r = wire_reader(in);
        uint64_t shared = get_varint(&r);
        uint64_t len = get_varint(&r);
        struct bytes rest = bytes_of(r.pos, len);

        r.pos += len;
        if (shared < matched || !get_fields(r, &in, &f))
            return false;
        if (shared > matched)
            continue;
        matched += kv_common_prefix(rest, bytes_of(key.data + shared, key.len - shared));
        if (matched == key.len && matched == shared + len) {
            *ret = (struct kv_packed_place){slot, (int64_t)f.create_revision, (int64_t)f.version,
                                            (uint32_t)f.size, (uint32_t)f.cell_count};
            return true;
        }
    }
    return false;
}

static struct kv_entry *make_entry(struct bytes key, const struct fields *f)
{
    struct kv_entry *e = kv_entry_new(key);

    e->create_revision = (int64_t)f->create_revision;
    e->version = (int64_t)f->version;
    e->mod_revision = (int64_t)f->mod_revision;
    e->mod_sub = (uint32_t)f->mod_sub;
    e->size = (uint32_t)f->size;
    e->lease = (int64_t)f->lease;
    if (f->cell_count > 0)
        kv_entry_set_history(e, f->cells, (uint32_t)f->cell_count);
    return e;
}

/* The cells have passed a checksum. The check of their order keeps a bug from being followed. */
static bool count_cells(struct kv_packed_run *run, const struct fields *f)
{
    int64_t last = 0;

    for (uint64_t i = 0; i < f->cell_count; i++) {
        struct kv_cell c;

        memcpy(&c, f->cells + i * sizeof(c), sizeof(c));
        if ((c.size & KV_CELL_GENERATION) == KV_CELL_GENERATION) {
            if (i + 1 == f->cell_count)
                return false;
            continue;
        }
        if (c.main < last || c.main > (int64_t)f->mod_revision)
            return false;
        last = c.main;
        if (c.size < KV_CELL_DELETED)
            run->record_bytes += c.size;
    }
    return true;
}

int kv_packed_scan(struct bytes *in, struct buf *last_key, int64_t revision,
                   struct kv_packed_run *ret)
{
    struct kv_packed_run run = {0};
    struct fields f;

    for (; run.count < KV_PACKED_RUN_MAX && in->len > 0; run.count++) {
        if (!get_entry(in, last_key, &f) || (int64_t)f.mod_revision > revision ||
            !count_cells(&run, &f)) {
            kv_entry_free(run.first);
            return -EBADMSG;
        }
        if (run.count == 0) {
            run.first = make_entry(buf_bytes(last_key), &f);
            run.rest = *in;
        }
        run.memory_bytes += kv_entry_bytes_for(last_key->len, f.cell_count);
        if (f.size == KV_CELL_DELETED)
            continue;
        run.live |= (uint64_t)1 << run.count;
        run.live_bytes += kv_framed_size((uint32_t)f.size);
        run.record_bytes += f.size;
        run.has_leases = run.has_leases || f.lease != 0;
    }
    run.rest.len -= in->len;
    run.crc = crc32c(0, run.rest.data, run.rest.len);
    *ret = run;
    return 0;
}

void kv_packed_unpack(const struct kv_packed_run *run, struct kv_entry **entries)
{
    CLEANUP(buf_fini) struct buf key = BUF_INIT;
    struct bytes rest = run->rest;
    bool is_whole = crc32c(0, rest.data, rest.len) == run->crc;
    struct fields f;

    entries[0] = run->first;
    buf_append_bytes(&key, kv_entry_key(run->first));
    for (unsigned int i = 1; i < run->count; i++) {
        /* The next start finds the damage too, and reads the engine instead. */
        if (!is_whole || !get_entry(&rest, &key, &f))
            PANIC("the checkpoint file has changed since it was loaded");
        entries[i] = make_entry(buf_bytes(&key), &f);
    }
}
