/* Parses LevelDB's logs, MANIFEST and tables from memory. */
#include "stored/engine/ldb_format.h"

#include <snappy-c.h>
#include <stdlib.h>

#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"

enum { LOG_HEADER_BYTES = 7, SECTOR_BYTES = 512 };
enum { FRAGMENT_FULL = 1, FRAGMENT_FIRST, FRAGMENT_MIDDLE, FRAGMENT_LAST };
enum {
    EDIT_COMPARATOR = 1,
    EDIT_LOG_NUMBER,
    EDIT_NEXT_FILE,
    EDIT_LAST_SEQUENCE,
    EDIT_COMPACT_POINTER,
    EDIT_DELETED_FILE,
    EDIT_NEW_FILE,
    EDIT_PREV_LOG_NUMBER = 9,
};
enum { FOOTER_BYTES = 48, TRAILER_BYTES = 5, BLOCK_PLAIN = 0, BLOCK_SNAPPY = 1 };
static const uint64_t TABLE_MAGIC = 0xdb4775248b80fb57;

static uint32_t load_u32(const uint8_t *p)
{
    uint32_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

static uint32_t masked_crc(const uint8_t *data, size_t len)
{
    uint32_t crc = crc32c(0, data, len);

    return (crc >> 15 | crc << 17) + 0xa282ead8;
}

static uint64_t get_varint(struct wire_reader *r)
{
    uint64_t v = 0;

    for (unsigned int shift = 0; shift < 64; shift += 7) {
        uint8_t c = wire_get_u8(r);

        v |= (uint64_t)(c & 0x7f) << shift;
        if (c < 0x80)
            return v;
    }
    r->bad = true;
    return 0;
}

static struct bytes get_run(struct wire_reader *r, uint64_t len)
{
    if (r->bad || len > (uint64_t)(r->end - r->pos)) {
        r->bad = true;
        return BYTES_EMPTY;
    }
    r->pos += len;
    return bytes_of(r->pos - len, (size_t)len);
}

/* ---- logs ---- */

/* Whether one of the sectors that [from, to) touches is zero from `from` on. */
static bool has_zero_sector(struct bytes file, size_t from, size_t to)
{
    static const uint8_t zeros[SECTOR_BYTES];

    while (from < MIN(to, file.len)) {
        size_t end = MIN(from - from % SECTOR_BYTES + SECTOR_BYTES, file.len);

        if (memcmp(file.data + from, zeros, end - from) == 0)
            return true;
        from = end;
    }
    return false;
}

static enum ldb_tail check_fragment(struct bytes file, size_t at, bool in_record, size_t *ret_len)
{
    const uint8_t *header = file.data + at;
    size_t len, end;
    bool continues;

    if (file.len - at < LOG_HEADER_BYTES)
        return LDB_TAIL_PARTIAL;
    len = header[4] | (size_t)header[5] << 8;
    end = at + LOG_HEADER_BYTES + len;
    continues = header[6] == FRAGMENT_MIDDLE || header[6] == FRAGMENT_LAST;
    if (header[6] >= FRAGMENT_FULL && header[6] <= FRAGMENT_LAST && continues == in_record &&
        at % LDB_LOG_BLOCK_BYTES + LOG_HEADER_BYTES + len <= LDB_LOG_BLOCK_BYTES) {
        if (end > file.len)
            return LDB_TAIL_PARTIAL;
        *ret_len = len;
        if (load_u32(header) == masked_crc(header + 6, len + 1))
            return LDB_TAIL_NONE;
    }
    return has_zero_sector(file, at, end) ? LDB_TAIL_ZEROS : LDB_TAIL_INVALID;
}

/* `take` gets each complete record; it may be NULL. */
static struct ldb_log_end walk_log(struct bytes file, void (*take)(void *user, struct bytes record),
                                   void *user)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    struct ldb_log_end end = {0};
    bool in_record = false;
    size_t at = 0, len = 0;

    while (at < file.len) {
        uint8_t type;

        if (LDB_LOG_BLOCK_BYTES - at % LDB_LOG_BLOCK_BYTES < LOG_HEADER_BYTES) {
            at += LDB_LOG_BLOCK_BYTES - at % LDB_LOG_BLOCK_BYTES;
            continue;
        }
        end.tail = check_fragment(file, at, in_record, &len);
        if (end.tail != LDB_TAIL_NONE)
            break;
        type = file.data[at + 6];
        in_record = type == FRAGMENT_FIRST || type == FRAGMENT_MIDDLE;
        if (take != NULL)
            buf_append(&record, file.data + at + LOG_HEADER_BYTES, len);
        at += LOG_HEADER_BYTES + len;
        if (in_record)
            continue;
        end.records_end = at;
        if (take != NULL)
            take(user, buf_bytes(&record));
        buf_clear(&record);
    }
    end.checked_end = MIN(at, file.len);
    if (end.tail == LDB_TAIL_NONE && in_record)
        end.tail = LDB_TAIL_PARTIAL;
    return end;
}

struct ldb_log_end ldb_log_check(struct bytes file)
{
    return walk_log(file, NULL, NULL);
}

/* ---- MANIFEST ---- */

struct manifest_reader {
    struct ldb_manifest *m;
    bool has_log_number, bad;
};

static void take_new_file(struct ldb_manifest *m, struct wire_reader *r)
{
    uint64_t number, size;

    (void)get_varint(r); /* level */
    number = get_varint(r);
    size = get_varint(r);
    (void)get_run(r, get_varint(r)); /* smallest key */
    (void)get_run(r, get_varint(r)); /* largest key */
    r->bad = r->bad || size == 0 || size > UINTPTR_MAX || omap_get(&m->tables, number) != NULL;
    if (!r->bad)
        omap_add(&m->tables, number, (void *)(uintptr_t)size);
}

/* An edit lists its deleted files first, so a file that only changes its level stays. */
static void take_edit(void *user, struct bytes record)
{
    struct manifest_reader *reader = user;
    struct ldb_manifest *m = reader->m;
    struct wire_reader r = wire_reader(record);

    while (!r.bad && r.pos < r.end) {
        switch (get_varint(&r)) {
        case EDIT_COMPACT_POINTER:
            (void)get_varint(&r); /* level */
            (void)get_run(&r, get_varint(&r));
            break;
        case EDIT_COMPARATOR:
            (void)get_run(&r, get_varint(&r));
            break;
        case EDIT_LOG_NUMBER:
            m->log_number = get_varint(&r);
            reader->has_log_number = true;
            break;
        case EDIT_NEXT_FILE:
        case EDIT_LAST_SEQUENCE:
        case EDIT_PREV_LOG_NUMBER:
            (void)get_varint(&r);
            break;
        case EDIT_DELETED_FILE:
            (void)get_varint(&r); /* level */
            (void)omap_remove(&m->tables, get_varint(&r));
            break;
        case EDIT_NEW_FILE:
            take_new_file(m, &r);
            break;
        default:
            r.bad = true;
        }
    }
    reader->bad = reader->bad || r.bad;
}

void ldb_manifest_parse(struct bytes file, struct ldb_manifest *ret)
{
    struct manifest_reader reader = {.m = ret};

    *ret = (struct ldb_manifest){0};
    ret->end = walk_log(file, take_edit, &reader);
    ret->is_complete = reader.has_log_number && !reader.bad;
}

void ldb_manifest_fini(struct ldb_manifest *m)
{
    omap_fini(&m->tables);
}

/* ---- tables ---- */

/* Reads a block handle and verifies its block. The compression type is the byte after the block. */
static bool check_block(struct bytes file, struct wire_reader *handle, struct bytes *ret_block,
                        size_t *ret_offset)
{
    uint64_t offset = get_varint(handle), size = get_varint(handle);

    if (handle->bad || offset > file.len || size > file.len - offset ||
        file.len - offset - size < TRAILER_BYTES)
        return false;
    *ret_block = bytes_of(file.data + offset, (size_t)size);
    if (load_u32(ret_block->data + size + 1) == masked_crc(ret_block->data, ret_block->len + 1))
        return true;
    *ret_offset = (size_t)offset;
    return false;
}

static bool uncompress(struct bytes *block, struct buf *room)
{
    const char *data = (const char *)block->data;
    uint8_t type = block->data[block->len];
    size_t len;

    if (type == BLOCK_PLAIN)
        return true;
    if (type != BLOCK_SNAPPY || snappy_validate_compressed_buffer(data, block->len) != SNAPPY_OK ||
        snappy_uncompressed_length(data, block->len, &len) != SNAPPY_OK ||
        snappy_uncompress(data, block->len, (char *)buf_reserve(room, len + 1), &len) != SNAPPY_OK)
        return false;
    *block = bytes_of(room->data, len);
    return true;
}

/* The index block's values are the handles of the data blocks. Its restart points follow them. */
static bool check_data_blocks(struct bytes file, struct bytes index, size_t *ret_offset)
{
    struct wire_reader r;
    uint64_t restart_bytes;

    if (index.len < sizeof(uint32_t))
        return false;
    restart_bytes = (load_u32(index.data + index.len - sizeof(uint32_t)) + 1ULL) * sizeof(uint32_t);
    if (restart_bytes > index.len)
        return false;
    r = wire_reader(bytes_of(index.data, index.len - (size_t)restart_bytes));
    while (r.pos < r.end) {
        struct wire_reader handle;
        uint64_t key_len, value_len;
        struct bytes block;

        (void)get_varint(&r); /* bytes shared with the previous key */
        key_len = get_varint(&r);
        value_len = get_varint(&r);
        (void)get_run(&r, key_len);
        handle = wire_reader(get_run(&r, value_len));
        if (!check_block(file, &handle, &block, ret_offset))
            return false;
    }
    return true;
}

bool ldb_table_check(struct bytes file, size_t *ret_offset)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct wire_reader footer;
    struct bytes metaindex, index;

    *ret_offset = file.len - MIN(file.len, (size_t)FOOTER_BYTES);
    if (file.len < FOOTER_BYTES ||
        memcmp(file.data + file.len - sizeof(TABLE_MAGIC), &TABLE_MAGIC, sizeof(TABLE_MAGIC)) != 0)
        return false;
    footer = wire_reader(bytes_of(file.data + *ret_offset, FOOTER_BYTES));
    return check_block(file, &footer, &metaindex, ret_offset) &&
           check_block(file, &footer, &index, ret_offset) && uncompress(&index, &room) &&
           check_data_blocks(file, index, ret_offset);
}
