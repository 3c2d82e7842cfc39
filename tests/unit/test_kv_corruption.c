/* Every version in turn is removed from the engine or changed there, as a disk that lies would do
 * it, and every reader of the whole must notice. */
#include <criterion/criterion.h>

#include <errno.h>
#include <stdio.h>
#include <xxhash.h>

#include "lib/util/prng.h"
#include "lib/util/hash/sha256.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/snapshot/kv_export.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_view.h"
#include "stored/kv/kv_xxh3.h"
#include "tests/unit/kv_harness.h"

enum { PUTS = 40, COMPACTED = 20 };

static struct harness h;

static void setup(void)
{
    char key[16];

    harness_init(&h, false);
    h.cache_bytes = 1;
    for (int i = 0; i < PUTS; i++) {
        snprintf(key, sizeof(key), "k%d", i % 3 == 0 ? 0 : i);
        cr_assert_eq(harness_put(&h, key, "value"), OUT_OK);
    }
    cr_assert_eq(harness_compact(&h, COMPACTED), OUT_OK);
    harness_finish_compaction(&h);
    harness_place_checkpoint(&h);
}

static void teardown(void)
{
    harness_fini(&h);
}

TestSuite(kv_corruption, .init = setup, .fini = teardown);

static void store(int64_t main, const struct buf *record)
{
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;
    uint8_t key[KV_RECORD_KEY_BYTES];

    kv_record_key(key, main, 0);
    if (record != NULL)
        kv_batch_put(&batch, bytes_of(key, sizeof(key)), buf_bytes(record));
    else
        kv_batch_delete(&batch, bytes_of(key, sizeof(key)));
    engine_mem_tamper(h.engine, buf_bytes(&batch));
}

static void fetch(int64_t main, struct buf *record)
{
    uint8_t key[KV_RECORD_KEY_BYTES];

    kv_record_key(key, main, 0);
    cr_assert_eq(h.kv->engine->ops->get(h.kv->engine, bytes_of(key, sizeof(key)), record), 0);
}

/* `reader` returns 0 or a negative errno. */
static void try_each(int64_t from, bool also_changed, int (*reader)(void))
{
    cr_assert_eq(reader(), 0);
    for (int64_t main = from; main <= PUTS + 1; main++) {
        CLEANUP(buf_fini) struct buf record = BUF_INIT;

        fetch(main, &record);
        store(main, NULL);
        cr_assert_lt(reader(), 0, "revision %ld is missing", (long)main);
        record.data[record.len - 1] ^= 1;
        store(main, &record);
        cr_assert(!also_changed || reader() < 0, "revision %ld is changed", (long)main);
        record.data[record.len - 1] ^= 1;
        store(main, &record);
    }
    cr_assert_eq(reader(), 0);
}

static void try_each_reported(int64_t from, bool also_changed, int (*reader)(void))
{
    try_each(from, also_changed, reader);
    cr_expect_eq(engine_mem_corruption_count(h.engine),
                 (size_t)(PUTS + 2 - from) * (1 + also_changed));
}

static int hash(void)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    struct kv_hash *job;
    int r;

    cr_assert_eq(kv_hash_new(h.kv, COMPACTED + 5, &harness_header, &job), OUT_OK);
    while ((r = kv_hash_step(job, 7, &message)) == 1) {
    }
    kv_hash_free(job);
    cr_assert_eq(message.len > 0, r == 0);
    return r;
}

Test(kv_corruption, hash)
{
    try_each_reported(2, true, hash);
}

static int make_export(void)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct kv_export *e = kv_export_new(h.kv);
    int r;

    cr_assert(kv_export_take_leases(e, 1) && kv_export_ready(e));
    while ((r = kv_export_measure(e, 7)) == 1) {
    }
    cr_assert_eq(r, 0);
    while ((r = kv_export_step(e, 100, &file)) == 1) {
    }
    cr_assert_eq(file.len == kv_export_total(e), r == 0, "only a verified file gets its hash");
    kv_export_free(e);
    return r;
}

Test(kv_corruption, export)
{
    try_each_reported(2, true, make_export);
}

static int make_stream(struct buf *stream)
{
    struct kv_snapshot_meta meta;
    struct kv_snapshot *s = kv_snapshot_new(h.kv, &meta);
    int r;

    while (!kv_view_prepare(kv_snapshot_view(s), 3)) {
    }
    cr_assert(kv_snapshot_ready(s));
    while ((r = kv_snapshot_step(s, 100, stream)) == 1) {
    }
    kv_snapshot_free(s);
    return r;
}

static int send_state(void)
{
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;

    return make_stream(&stream);
}

Test(kv_corruption, sender)
{
    try_each_reported(2, true, send_state);
}

static int receive_state(struct bytes stream)
{
    struct engine_mem *engine = engine_mem_new(false);
    struct kv_restore *restore = kv_restore_new(engine_mem_kv(engine));
    struct kv_snapshot_meta meta;
    int r = kv_restore_feed(restore, stream);

    if (r == 0)
        r = kv_restore_finish(restore, &meta);
    kv_restore_free(restore);
    engine_mem_free(engine);
    return r;
}

/* The stream lacks a version below the compact revision, and has the SHA-256 that fits. */
Test(kv_corruption, receiver)
{
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;
    CLEANUP(buf_fini) struct buf forged = BUF_INIT;
    uint8_t digest[SHA256_BYTES];
    struct wire_reader in;
    bool is_dropped = false;

    cr_assert_eq(make_stream(&stream), 0);
    cr_assert_eq(receive_state(buf_bytes(&stream)), 0);
    in = wire_reader(bytes_of(stream.data, stream.len - SHA256_BYTES));
    while (in.pos < in.end) {
        struct bytes frame = wire_get_bytes(&in);
        struct wire_reader records = wire_reader(frame);

        if (!is_dropped && wire_get_bytes(&records).len == KV_RECORD_KEY_BYTES) {
            (void)wire_get_bytes(&records);
            frame = wire_rest(&records);
            is_dropped = true;
        }
        wire_put_bytes(&forged, frame);
    }
    cr_assert(is_dropped);
    sha256_of(buf_bytes(&forged), digest);
    buf_append(&forged, digest, sizeof(digest));
    cr_expect_eq(receive_state(buf_bytes(&forged)), -EBADMSG);
}

static int scrub(void)
{
    return harness_scrub(&h);
}

Test(kv_corruption, scrub)
{
    try_each_reported(2, true, scrub);
}

static int read_history(void)
{
    struct kv_log_iter *it = kv_log_iter_new(h.kv, COMPACTED + 1, 0);
    struct kv_event event;
    int r;

    while (kv_log_iter_next(it, &event)) {
    }
    r = kv_log_iter_result(it);
    kv_log_iter_free(it);
    return r;
}

Test(kv_corruption, history_for_watches)
{
    try_each_reported(COMPACTED + 1, false, read_history);
}

static int start(void)
{
    uint64_t bytes = engine_mem_bytes(h.engine);
    char *error, *warning;
    struct kv *kv = NULL;
    int r =
        kv_open(&(struct kv_args){.engine = h.kv->engine, .checkpoint = buf_bytes(&h.checkpoint)},
                &kv, &error, &warning);

    cr_assert(r == 0 || r == -EBADMSG);
    cr_assert_eq(engine_mem_bytes(h.engine), bytes, "a start that fails writes nothing");
    kv_free(kv);
    free(error);
    free(warning);
    return r;
}

Test(kv_corruption, start)
{
    try_each(2, true, start);
}

Test(kv_corruption, start_without_a_checkpoint)
{
    buf_clear(&h.checkpoint);
    try_each(2, true, start);
}

/* An earlier release may have erased compacted versions, but not those that the index lists. */
Test(kv_corruption, start_after_an_earlier_release)
{
    CLEANUP(buf_fini) struct buf live = BUF_INIT;

    harness_close(&h);
    engine_mem_kill(h.engine);
    store(2, NULL);
    cr_assert_eq(harness_open(&h), -EBADMSG);
    engine_mem_kv(h.engine)->is_foreign = true;
    cr_assert_eq(harness_open(&h), 0);
    cr_assert_eq(harness_scrub(&h), 0);
    fetch(3, &live);
    store(3, NULL);
    cr_expect_eq(start(), -EBADMSG);
    store(3, &live);
    cr_expect_eq(start(), 0);
}

Test(kv_corruption, reclaiming_does_not_make_a_change_valid)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    int r = 0;

    fetch(3, &record);
    record.data[record.len - 1] ^= 1;
    store(3, &record);
    cr_assert(kv_reclaim_begin(h.kv, KV_RECLAIM_ALL));
    while (r == 0 && kv_reclaim_need(h.kv) == KV_RECLAIM_STEP)
        r = kv_reclaim_step(h.kv, 5);
    cr_expect_eq(r, -EIO);
    cr_expect_eq(engine_mem_corruption_count(h.engine), 1);
}

Test(kv_corruption, every_byte_of_a_checkpoint_is_checked)
{
    struct kv_checkpoint_check check = {0};

    for (size_t at = 0; at < h.checkpoint.len; at += 7) {
        cr_assert_not(check.is_complete);
        cr_assert(kv_checkpoint_check(
            &check, bytes_of(h.checkpoint.data + at, MIN(h.checkpoint.len - at, (size_t)7))));
    }
    cr_assert(check.is_complete);
    for (size_t at = 0; at < h.checkpoint.len; at++) {
        check = (struct kv_checkpoint_check){0};
        h.checkpoint.data[at] ^= 4;
        cr_assert_not(kv_checkpoint_check(&check, buf_bytes(&h.checkpoint)) && check.is_complete);
        h.checkpoint.data[at] ^= 4;
    }
}

/* A deletion from a key on may overlap a put, so one revision can have two versions of a key. A
 * compaction at that revision keeps only the second. */
Test(kv_corruption, two_versions_of_a_key_in_the_compact_revision_are_no_corruption)
{
    const struct op_parts put = {.type = KV_OP_PUT, .put = {.key = KEY("k0"), .value = KEY("v")}};
    const struct op_parts delete = {
        .type = KV_OP_DELETE, .delete_range = {.key = KEY("k"), .range_end = BYTES_LIT("\0")}};
    const struct op_parts ops[] = {delete, put, delete};

    for (size_t first = 0; first < 2; first++) {
        CLEANUP(buf_fini) struct buf stream = BUF_INIT;

        cr_assert_eq(
            harness_txn(&h, &(struct txn_parts){.success = ops + first, .success_count = 2}),
            OUT_OK);
        cr_assert_eq(harness_compact(&h, h.kv->revision), OUT_OK);
        cr_assert_eq(send_state(), 0);
        harness_finish_compaction(&h);
        harness_reclaim(&h, KV_RECLAIM_ALL);
        cr_assert_eq(make_export(), 0);
        cr_assert_eq(make_stream(&stream), 0);
        cr_assert_eq(receive_state(buf_bytes(&stream)), 0);
        harness_close(&h);
        engine_mem_kill(h.engine);
        engine_mem_kv(h.engine)->is_foreign = true;
        cr_assert_eq(harness_open(&h), 0);
    }
    cr_expect_eq(engine_mem_corruption_count(h.engine), 0);
}

/* With steps of one byte, every record is lent. */
static int read_with_loans(void)
{
    CLEANUP(buf_fini) struct buf copied = BUF_INIT, lent = BUF_INIT;
    struct kv_range_request all = {.key = BYTES_LIT("k"), .range_end = BYTES_LIT("l")};
    struct kv_range *range;
    size_t loans = 0;
    int r = 1;

    cr_assert_eq(kv_range_new(h.kv, &all, &harness_header, &range), OUT_OK);
    while (r == 1) {
        struct kv_loan loan = {0};

        r = kv_range_step_lending(range, 1, &lent, &loan);
        loans += loan.record.len > 0;
        if (r >= 0 && loan.record.len > 0)
            memcpy(lent.data + loan.offset, loan.record.data, loan.record.len);
        kv_loan_end(h.kv, &loan);
    }
    kv_range_free(range);
    if (r < 0)
        return r;
    cr_assert_gt(loans, PUTS / 2);
    cr_assert_eq(kv_range_now(h.kv, &all, &harness_header, 1 << 20, &copied), OUT_OK);
    cr_assert(bytes_eq(buf_bytes(&lent), buf_bytes(&copied)));
    return 0;
}

Test(kv_corruption, lent_records)
{
    CLEANUP(buf_fini) struct buf other = BUF_INIT, record = BUF_INIT;

    harness_close(&h); /* empties the cache */
    cr_assert_eq(harness_open(&h), 0);
    fetch(COMPACTED + 1, &other);
    fetch(COMPACTED + 2, &record);
    store(COMPACTED + 2, NULL);
    cr_assert_lt(read_with_loans(), 0);
    store(COMPACTED + 2, &other);
    cr_assert_lt(read_with_loans(), 0);
    record.len--;
    store(COMPACTED + 2, &record);
    cr_assert_lt(read_with_loans(), 0);
    cr_assert_eq(engine_mem_corruption_count(h.engine), 3);
    record.len++;
    store(COMPACTED + 2, &record);
    cr_assert_eq(read_with_loans(), 0);
}

/* Digests on disk and chain hashes of other members were made with it. */
Test(kv_corruption, hash_of_records_equals_the_librarys)
{
    static uint8_t data[7000];
    size_t wrong = 0;
    struct prng p;

    prng_init(&p, 1);
    for (size_t i = 0; i < sizeof(data); i++)
        data[i] = (uint8_t)prng_next(&p);
    for (size_t len = 0; len < sizeof(data) - 64; len++) {
        struct bytes v = bytes_of(data + prng_below(&p, 64), len);
        uint64_t seed = prng_next(&p);

        wrong += kv_xxh3(v, 0) != XXH3_64bits(v.data, len) ||
                 kv_xxh3(v, seed) != XXH3_64bits_withSeed(v.data, len, seed);
    }
    cr_assert_eq(wrong, 0);
}
