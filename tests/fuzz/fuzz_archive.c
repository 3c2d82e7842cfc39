/*
 * The content of the archive's objects: segments and lease logs, whose CRC is appended here, and the
 * compression around them and around backups.
 */
#include <assert.h>

#include "archive/format/lease_log.h"
#include "archive/format/segment.h"
#include "archive/reader/ttls.h"
#include "lib/etcd/fields.h"
#include "lib/stream/compression.h"
#include "lib/util/hash/crc32c.h"
#include "lib/wire/wire.h"
#include "tests/fuzz/fuzz_input.h"

enum part { SEGMENT, LEASE_LOG, COMPRESSED };
enum { CRC_BYTES = 4, WAL = 7, LEASE = 9, PLAIN_BYTES_MAX = 1 << 18 };

static struct segment_object segment_name = {.first = 2, .last = 3, .until_ms = 5000};
static const struct lease_object log_name = {.after = 1, .last = 20, .revision = 1, .wal = WAL};

static struct timeline make_timeline(void)
{
    static uint64_t wal = WAL;

    return (struct timeline){.id = timeline_id_make(1, 2, 3),
                             .wals = &wal,
                             .wal_count = 1,
                             .segments = &segment_name,
                             .segment_count = 1};
}

static struct bytes seal(struct bytes input, struct buf *room)
{
    uint8_t crc[CRC_BYTES];

    wire_store_be32(crc, crc32c(0, input.data, input.len));
    buf_append_bytes(room, input);
    buf_append(room, crc, sizeof(crc));
    return fuzz_fit(room);
}

/* An accepted segment has exactly the revisions that its name promises. */
static void read_segment(struct bytes input)
{
    CLEANUP(segment_fini) struct segment s = {0};
    CLEANUP(ttls_fini) struct ttls ttls = {0};
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct timeline t = make_timeline();
    int64_t revision = segment_name.first - 1, ttl;
    struct io_error e;
    struct bytes event;
    struct change c;

    if (segment_parse(seal(input, &room), &t, &segment_name, &s, &e) != 0) {
        assert(e.code == IO_CORRUPT);
        return;
    }
    for (struct pb_reader r = pb_reader(s.events); segment_next_event(&r, &event, &c);) {
        assert(c.revision == revision || c.revision == revision + 1);
        fingerprint_add(0, &c);
        revision = c.revision;
    }
    assert(revision == segment_name.last && s.marks[s.mark_count - 1].revision == revision);
    ttls_add_segment(&ttls, &t, &segment_name, &s);
    ttls_find(&ttls, LEASE, segment_name.first, revision, &ttl);
}

static void read_lease_log(struct bytes input)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT, copy = BUF_INIT;
    struct timeline t = make_timeline();
    struct lease_log logs[2] = {0};
    struct lease_change c;
    struct io_error e;

    if (lease_log_parse(seal(input, &room), &t, &log_name, &logs[0], &e) != 0) {
        assert(e.code == IO_CORRUPT);
        return;
    }
    for (struct pb_reader r = pb_reader(logs[0].changes); lease_log_next(&r, &c);) {
        assert(lease_change_revision_after(&c) >= c.revision);
        lease_log_put(&copy, &c);
    }
    logs[1].changes = buf_bytes(&copy);
    assert(lease_logs_agree(logs, log_name.after, log_name.last));
    assert(lease_log_find_flaw(logs[0].changes) == lease_log_find_flaw(logs[1].changes));
}

/* ---- compression ---- */

struct trickle {
    struct source source;
    struct bytes rest;
    size_t step;
};

static ssize_t trickle_read(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct trickle *t = (struct trickle *)s;

    len = MIN(len, t->step);
    len = MIN(len, t->rest.len);
    if (len > 0)
        memcpy(to, t->rest.data, len);
    t->rest = bytes_after(t->rest, len);
    return (ssize_t)len;
}

static void trickle_free(struct source *s)
{
}

static bool decompress(struct bytes input, size_t step, struct buf *out)
{
    struct trickle t = {{.read = trickle_read, .free = trickle_free}, input, step};
    struct io_error e;
    CLEANUP(source_freep) struct source *s = source_decompress(&t.source, &e);

    return s != NULL && source_read_all(s, PLAIN_BYTES_MAX, out, &e) == 0;
}

/* zstd has a shortcut with other checks for a frame that arrives at once, so one way alone may fail. */
static void read_compressed(struct bytes input)
{
    CLEANUP(buf_fini) struct buf whole = BUF_INIT, split = BUF_INIT;
    bool takes_whole = decompress(input, SIZE_MAX, &whole),
         takes_split = decompress(input, 7, &split);

    assert(!takes_whole || !takes_split || bytes_eq(buf_bytes(&whole), buf_bytes(&split)));
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [SEGMENT] = read_segment, [LEASE_LOG] = read_lease_log, [COMPRESSED] = read_compressed};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void put_event(struct buf *out, int64_t revision, bool is_delete)
{
    CLEANUP(buf_fini) struct buf kv = BUF_INIT, event = BUF_INIT;

    pb_put_bytes(&kv, PB_KEY_VALUE__KEY, BYTES_LIT("k"));
    pb_put_i64(&kv, PB_KEY_VALUE__MOD_REVISION, revision);
    pb_put_bytes(&kv, PB_KEY_VALUE__VALUE, BYTES_LIT("v"));
    pb_put_i64(&kv, PB_KEY_VALUE__LEASE, LEASE);
    pb_put_bool(&event, PB_EVENT__TYPE, is_delete);
    pb_put_message(&event, PB_EVENT__KV, buf_bytes(&kv));
    segment_put_event(out, buf_bytes(&event));
}

/* `number` stands in the fields that the name does not fix, since a mutation rarely widens a varint. */
static void add_segment(struct fuzz_corpus *c, const struct timeline_id *id, int64_t number)
{
    CLEANUP(scratch_fini) struct scratch s = {.dir = fuzz_dir()};
    struct bytes content;
    struct io_error e;

    segment_begin(&s.pending);
    put_event(&s.pending, 2, false);
    put_event(&s.pending, 3, false);
    put_event(&s.pending, 3, true);
    segment_put_mark(&s.pending, &(struct time_mark){2, 1000, false});
    segment_put_mark(&s.pending, &(struct time_mark){3, number, true});
    segment_put_lease(&s.pending, &(struct lease_ttl){LEASE, number, 2, number, true});
    segment_put_lease(&s.pending, &(struct lease_ttl){.id = LEASE, .ttl = 5});
    segment_put_lease_index(&s.pending, 4);
    if (segment_end(&s, id, WAL, &segment_name, 1, &e) != 0 || scratch_view(&s, &content, &e) != 0)
        PANIC("%s", e.text);
    fuzz_add_kind(c, SEGMENT, bytes_of(content.data, content.len - CRC_BYTES));
}

static void add_lease_log(struct fuzz_corpus *c, const struct timeline_id *id, int64_t number,
                          int64_t earliest_ms)
{
    CLEANUP(buf_fini) struct buf changes = BUF_INIT, out = BUF_INIT;

    for (enum lease_change_kind kind = LEASE_GRANTED; kind <= LEASE_LISTED; kind++)
        lease_log_put(&changes, &(struct lease_change){kind, LEASE, number, kind + 1, number,
                                                       earliest_ms, number});
    lease_log_make(&(struct lease_log){buf_bytes(&changes), 1, true}, id, &log_name, &out);
    fuzz_add_kind(c, LEASE_LOG, bytes_of(out.data, out.len - CRC_BYTES));
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(source_freep) struct source *zstd =
        source_compress(source_of_bytes(BYTES_LIT("hello, hello, hello, hello, hello")), 1);
    CLEANUP(buf_fini) struct buf packed = BUF_INIT;
    struct timeline t = make_timeline();
    struct io_error e;

    add_segment(c, &t.id, 2000);
    add_segment(c, &t.id, INT64_MAX);
    add_lease_log(c, &t.id, 2000, 1000);
    add_lease_log(c, &t.id, INT64_C(1) << 59, -1);
    source_read_all(zstd, PLAIN_BYTES_MAX, &packed, &e);
    fuzz_add_kind(c, COMPRESSED, buf_bytes(&packed));
    fuzz_add_kind(
        c, COMPRESSED,
        BYTES_LIT(
            "\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\x48\xcd\xc9\xc9\x07\0\x86\xa6\x10\x36\5\0\0\0"));
}

const struct fuzz_target fuzz_archive = {
    .name = "archive", .runs = 4000, .long_runs = 40000, .seed = seed, .run = run};
