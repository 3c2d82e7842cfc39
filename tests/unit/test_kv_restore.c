/* A state stream from another member: refused when a store made of it would not open or not go on. */
#include <criterion/criterion.h>
#include <errno.h>

#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/kv_internal.h"
#include "tests/unit/kv_harness.h"

enum {
    /* u32 length of the frame, magic and version, u64 index, then the base record (kv_record.c) */
    REVISION_AT = 4 + 4 + 4 + 8 + 2 + 4 * 8,
    COMPACT_REVISION_AT = REVISION_AT + 8,
};

/* Of a store at revision 7 with a lease and a user. */
static struct buf make_stream(void)
{
    struct kv_snapshot_meta meta;
    struct kv_snapshot *snapshot;
    struct buf stream = BUF_INIT;
    struct lease *lease;
    struct harness h;

    harness_init(&h, false);
    for (int i = 0; i < 6; i++)
        harness_put(&h, i % 2 == 0 ? "a" : "b", "value");
    lease_table_grant(&h.kv->leases, 7, 60, 1, &lease);
    auth_store_user_add(&h.kv->auth,
                        &(struct auth_user_args){.name = KEY("u"), .password = KEY("hash")});
    snapshot = kv_snapshot_new(h.kv, &meta);
    cr_assert_eq(meta.revision, 7);
    cr_assert(kv_snapshot_ready(snapshot));
    while (kv_snapshot_step(snapshot, 100, &stream) == 1)
        ;
    kv_snapshot_free(snapshot);
    harness_fini(&h);
    return stream;
}

static void set_hash(struct buf *stream)
{
    sha256_of(bytes_of(stream->data, stream->len - SHA256_BYTES),
              stream->data + stream->len - SHA256_BYTES);
}

/* What it was refused with; NULL: it was taken, opens, and takes a write. */
static const char *restore(const struct buf *stream)
{
    struct harness to = {.term = 2, .engine = engine_mem_new(false)};
    struct kv_restore *r = kv_restore_new(engine_mem_kv(to.engine));
    struct kv_snapshot_meta meta;
    const char *problem = NULL;

    if (kv_restore_feed(r, buf_bytes(stream)) != 0 || kv_restore_finish(r, &meta) != 0)
        problem = kv_restore_problem(r);
    kv_restore_free(r);
    engine_mem_kill(to.engine);
    if (problem == NULL) {
        cr_assert_eq(harness_open(&to), 0);
        cr_assert_eq(harness_put(&to, "a", "new"), OUT_OK);
    }
    harness_fini(&to);
    return problem;
}

Test(kv_restore, revisions_in_the_head)
{
    static const struct {
        int64_t revision, compact_revision;
        const char *problem;
    } rows[] = {
        {7, -1, NULL},
        {7, 3, NULL},
        {7, 7, NULL},
        {-7, -1, "its head names an impossible revision"},
        {0, -1, "its head names an impossible revision"},
        {INT64_MAX, INT64_MAX, "its head names an impossible revision"},
        {INT64_MAX - 1, INT64_MAX - 1, "its head names an impossible revision"},
        {7, 8, "its head names an impossible revision"},
        {7, -2, "its head names an impossible revision"},
        {6, -1, "its revisions are out of order"},
        {8, -1, "its newest revision is missing"},
    };
    CLEANUP(buf_fini) struct buf stream = make_stream();

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const char *problem;

        memcpy(stream.data + REVISION_AT, &rows[i].revision, sizeof(int64_t));
        memcpy(stream.data + COMPACT_REVISION_AT, &rows[i].compact_revision, sizeof(int64_t));
        set_hash(&stream);
        problem = restore(&stream);
        if (rows[i].problem == NULL)
            cr_expect_null(problem, "row %zu: %s", i, problem);
        else
            cr_expect_str_eq(problem != NULL ? problem : "taken", rows[i].problem, "row %zu", i);
    }
}

/* Whatever one byte says, a stream that is taken gives a store that goes on. */
Test(kv_restore, every_byte_changed)
{
    CLEANUP(buf_fini) struct buf stream = make_stream();
    unsigned int refused = 0;

    for (size_t at = 0; at < stream.len - SHA256_BYTES; at++)
        for (int change = 0; change < 3; change++) {
            uint8_t was = stream.data[at];

            stream.data[at] = (uint8_t)(change == 0 ? was ^ 0x80 : change == 1 ? was + 1 : was - 1);
            set_hash(&stream);
            refused += restore(&stream) != NULL;
            stream.data[at] = was;
        }
    cr_expect_gt(refused, stream.len);
}
