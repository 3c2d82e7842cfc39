/*
 * A database file as an operator brings it to `snapshot status` and `snapshot restore`. The input is the
 * pages from page 2 on, of 1024 bytes so that they are small, behind two bytes: root page and freelist.
 * The two meta pages with their checksums and the number of each page are made here. When the first byte
 * is WHOLE_FILE, the rest is a file as it is.
 *
 * What the check of its structure lets through is read; what the import takes opens and goes on.
 */
#include <assert.h>
#include <stdlib.h>

#include "archive/format/base.h"
#include "lib/bbolt/bbolt_format.h"
#include "lib/bbolt/etcd_release.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "restore/etcd_live_db.h"
#include "stored/engine/engine_mem.h"
#include "tests/fuzz/fuzz_input.h"
#include "tests/fuzz/fuzz_stores.h"
#include "tests/unit/kv_backup.h"

enum { PAGE = 1024, WHOLE_FILE = 0xff };

static void pad(struct buf *b)
{
    while (b->len % PAGE != 0)
        buf_append_u8(b, 0);
}

static void put_meta(struct buf *b, uint64_t id, uint64_t root, uint64_t freelist, uint64_t pages)
{
    size_t at;

    wire_put_u64(b, id);
    wire_put_u16(b, BBOLT_PAGE_META);
    wire_put_u16(b, 0);
    wire_put_u32(b, 0);
    at = b->len;
    wire_put_u32(b, BBOLT_MAGIC);
    wire_put_u32(b, BBOLT_VERSION);
    wire_put_u32(b, PAGE);
    wire_put_u32(b, 0);
    wire_put_u64(b, root);
    wire_put_u64(b, 0);
    wire_put_u64(b, freelist);
    wire_put_u64(b, pages);
    wire_put_u64(b, id + 1);
    wire_put_u64(b, bbolt_fnv64a(b->data + at, BBOLT_META_CHECKED_BYTES));
    pad(b);
}

static void make_file(struct bytes input, struct buf *ret)
{
    uint64_t freelist, pages;

    if (input.data[0] == WHOLE_FILE) {
        buf_append(ret, input.data + 1, input.len - 1);
        return;
    }
    freelist = input.data[1] < 2 ? BBOLT_NO_FREELIST : input.data[1];
    pages = 2 + (input.len - 2 + PAGE - 1) / PAGE;
    put_meta(ret, 0, input.data[0], freelist, pages);
    put_meta(ret, 1, input.data[0], freelist, pages);
    buf_append(ret, input.data + 2, input.len - 2);
    pad(ret);
    for (uint64_t id = 2; id < pages; id++)
        memcpy(ret->data + id * PAGE, &id, sizeof(id));
}

/* A migration reads the file of a running etcd, whose structure nothing has checked. */
static void read_live(struct bytes file)
{
    CLEANUP(etcd_view_fini) struct etcd_view view = {0};

    if (etcd_view_take(&view, fuzz_file("db", file)) != 0)
        return;
    etcd_view_lacks_deletion(&view, view.revision, 0);
    etcd_view_lacks_deletion(&view, view.revision / 2, 0);
    etcd_db_is_3_5_or_later(&view.db);
    etcd_db_is_3_6_or_later(&view.db);
}

/* The archive first verifies the hash at the end. */
static void read_as_backup(struct bytes file)
{
    CLEANUP(buf_fini) struct buf backup = BUF_INIT;
    uint8_t hash[SHA256_BYTES];
    struct io_error e;
    struct base base;

    sha256_of(file, hash);
    buf_append_bytes(&backup, file);
    buf_append(&backup, hash, sizeof(hash));
    if (base_open(fuzz_fit(&backup), &base, &e) == 0)
        base_unversioned_digest(&base, false);
}

static void run(struct bytes input)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *status_error = NULL;
    struct snapshot_file f;
    struct snapshot_status status;
    struct kv_import_result result;
    struct engine_mem *engine;
    int r;

    if (input.len < 2)
        return;
    make_file(input, &file);
    read_live(buf_bytes(&file));
    read_as_backup(buf_bytes(&file));
    r = snapshot_file_of(buf_bytes(&file), &f, &error);
    if (r == 0)
        r = bbolt_check(&f.db, &error);
    assert((r != 0) == (error != NULL));
    if (r != 0)
        return;
    r = snapshot_file_status(&f, &status, &status_error);
    assert((r != 0) == (status_error != NULL));
    engine = engine_mem_new(false);
    r = backup_read(&f, 0, engine, &result, &error);
    assert((r != 0) == (error != NULL));
    if (r == 0)
        fuzz_store_must_go_on(engine);
    engine_mem_free(engine);
}

/* ---- seeds ---- */

/* Our pages have 4096 bytes, of which these stores fill less than the first 1024. */
static void seed(struct fuzz_corpus *c)
{
    for (unsigned int which = 0; which < FUZZ_STORES; which++) {
        CLEANUP(buf_fini) struct buf file = BUF_INIT;
        CLEANUP(buf_fini) struct buf input = BUF_INIT;
        CLEANUP(freep) char *error = NULL;
        struct snapshot_file f;
        struct harness h;
        int r;

        fuzz_store_init(&h, which);
        file = backup_export(&h);
        harness_fini(&h);
        r = snapshot_file_of(buf_bytes(&file), &f, &error);
        assert(r == 0);
        buf_append_u8(&input, (uint8_t)f.db.root_page);
        buf_append_u8(&input, (uint8_t)f.db.freelist_page);
        for (uint64_t page = 2; page < f.db.page_count; page++)
            buf_append(&input, f.image.data + page * BBOLT_PAGE_BYTES, PAGE);
        fuzz_add(c, buf_bytes(&input));
    }
}

const struct fuzz_target fuzz_database = {
    .name = "database", .runs = 600, .long_runs = 20000, .seed = seed, .run = run};
