/*
 * LevelDB's logs, MANIFEST and tables, as stored verifies them. The input is a file as it is, or the
 * pieces between FUZZ_NEXT get their lengths and checksums here.
 */
#include <assert.h>

#include "lib/util/hash/crc32c.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/ldb_format.h"
#include "tests/fuzz/fuzz_input.h"

enum part { WHOLE, LOG, TABLE };
enum { HANDLES_BYTES = 40 };

static void put_crc(struct buf *out, struct bytes data)
{
    uint32_t crc = crc32c(0, data.data, data.len);

    wire_put_u32(out, (crc >> 15 | crc << 17) + 0xa282ead8);
}

/* Each piece is the type of a fragment, and then its data. */
static void make_log(struct bytes input, struct buf *out)
{
    while (input.len > 0) {
        struct bytes piece = fuzz_take_until(&input, FUZZ_NEXT);

        put_crc(out, piece);
        wire_put_u16(out, (uint16_t)(piece.len - 1));
        buf_append_bytes(out, piece);
    }
}

/* The pieces are a block of data and the index, each followed by its type of compression. */
static void make_table(struct bytes input, struct buf *out)
{
    CLEANUP(buf_fini) struct buf footer = BUF_INIT;

    for (int i = 0; i < 2; i++) {
        struct bytes piece = fuzz_take_until(&input, FUZZ_NEXT);

        pb_put_varint(&footer, out->len);
        pb_put_varint(&footer, piece.len - 1);
        buf_append_bytes(out, piece);
        put_crc(out, piece);
    }
    while (footer.len < HANDLES_BYTES)
        buf_append_u8(&footer, 0);
    buf_append_bytes(out, buf_bytes(&footer));
    wire_put_u64(out, 0xdb4775248b80fb57);
}

/* A log that is cut after its last complete record must be intact. */
static void read_whole(struct bytes file)
{
    struct ldb_log_end end = ldb_log_check(file);
    struct ldb_manifest manifest;
    size_t offset;

    assert(end.records_end <= end.checked_end && end.checked_end <= file.len);
    assert(ldb_log_check(bytes_of(file.data, end.records_end)).tail == LDB_TAIL_NONE);
    ldb_manifest_parse(file, &manifest);
    assert(manifest.end.records_end == end.records_end);
    ldb_manifest_fini(&manifest);
    if (!ldb_table_check(file, &offset))
        assert(offset <= file.len);
}

static void read_log(struct bytes input)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    make_log(input, &file);
    read_whole(fuzz_fit(&file));
}

static void read_table(struct bytes input)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    make_table(input, &file);
    read_whole(fuzz_fit(&file));
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [WHOLE] = read_whole, [LOG] = read_log, [TABLE] = read_table};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void add(struct fuzz_corpus *c, enum part part, struct bytes pieces)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    fuzz_add_kind(c, part, pieces);
    (part == LOG ? make_log : make_table)(pieces, &file);
    fuzz_add_kind(c, WHOLE, buf_bytes(&file));
}

#define INDEX "\0\1\2k\0\4\0\0\0\0\1\0\0\0" /* one block of four bytes, and one restart point */

static void seed(struct fuzz_corpus *c)
{
    /* Edits of every kind; the second record has two fragments. */
    add(c, LOG,
        BYTES_LIT("\1\1\1c\2\3\3\4\4\5\x09\0\5\0\1k" FUZZ_NEXT "\2\7\0\5\x40\1a" FUZZ_NEXT
                  "\4\1z\6\0\5"));
    add(c, TABLE, BYTES_LIT("data\0" FUZZ_NEXT INDEX "\0"));
    add(c, TABLE, BYTES_LIT("data\0" FUZZ_NEXT "\x0e\x34" INDEX "\1")); /* as a literal of Snappy */
}

const struct fuzz_target fuzz_leveldb = {
    .name = "leveldb", .runs = 10000, .long_runs = 100000, .seed = seed, .run = run};
