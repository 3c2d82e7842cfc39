/* The scrub's verifier on real files: a seeded search over corruptions, and trimming during a pass. */
#include <criterion/criterion.h>

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "raftd/wal/wal_internal.h"
#include "raftd/wal/wal_verify.h"

enum { SEGMENTS = 4, SEGMENT_BYTES = 16 << 10, STEP_BYTES = 3000, SEEDS = 200 };

static char dir[32];
static struct wal *wal;
static uint64_t ends[SEGMENTS]; /* of the records in each segment */

static void close_log(void)
{
    CLEANUP(freep) char *command = xasprintf("rm -rf %s", dir);

    wal_close(TAKE(wal));
    cr_assert_eq(system(command), 0);
}

TestSuite(wal_verify, .fini = close_log);

static void create_log(struct prng *prng)
{
    struct wal_options options = {
        .wal_dir = dir, .segment_bytes = SEGMENT_BYTES, .unsafe_no_fsync = true};
    uint8_t data[900];

    memset(data, 'x', sizeof(data));
    snprintf(dir, sizeof(dir), "test_wal_verify.XXXXXX");
    cr_assert_not_null(mkdtemp(dir));
    cr_assert_eq(wal_create(&options, &(struct wal_metadata){1, 2}, NULL, &wal, NULL), 0);
    while (wal->segment_count < SEGMENTS || wal->offset < SEGMENT_BYTES / 2) {
        struct wal_entry e = {wal_info(wal)->last_index + 1, 1, 0,
                              bytes_of(data, prng_below(prng, sizeof(data)))};

        cr_assert_eq(wal_append(wal, &(struct wal_batch){.entries = &e, .entry_count = 1}, true),
                     0);
        ends[wal->segment_count - 1] = wal->offset;
    }
}

static int finish(struct wal_verify *v)
{
    int r;

    do
        r = wal_verify_step(v, STEP_BYTES, NULL);
    while (r == 1);
    return r;
}

static int verify(void)
{
    struct wal_verify *v = wal_verify_new(wal, &wal_io_posix_uncached);
    int r = finish(v);

    if (r == 0)
        cr_assert_eq(wal_verify_bytes(v), ends[0] + ends[1] + ends[2] + ends[3]);
    else
        cr_assert_not(wal_verify_skip_trimmed(v, wal));
    wal_verify_free(v);
    return r;
}

enum fault { FLIP, ZERO_TAIL, TRUNCATE, REMOVE, FAULT_COUNT };

static void corrupt(struct prng *prng, enum fault fault)
{
    size_t segment = prng_below(prng, SEGMENTS);
    /* A record ends with up to 7 bytes of padding, whose loss is none. */
    off_t offset = (off_t)prng_below(prng, ends[segment] - WAL_HEADER_BYTES);
    char path[PATH_MAX], name[WAL_NAME_MAX];
    CLEANUP(closep) int fd = -1;
    uint8_t byte;

    wal_segment_name(name, wal->segments[segment].sequence, wal->segments[segment].first_index);
    cr_assert_eq(wal_path(path, dir, name), 0);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fault == FLIP) {
        cr_assert_eq(pread(fd, &byte, 1, offset), 1);
        byte ^= (uint8_t)(1 << prng_below(prng, 8));
        cr_assert_eq(pwrite(fd, &byte, 1, offset), 1);
    } else if (fault == REMOVE) {
        cr_assert_eq(unlink(path), 0);
    } else {
        /* At the boundary of a record, only the chain shows the loss. */
        if (prng_below(prng, 2) == 0)
            offset = (off_t)wal->index.points[segment].offset;
        cr_assert_eq(ftruncate(fd, offset), 0);
        if (fault == ZERO_TAIL)
            cr_assert_eq(ftruncate(fd, SEGMENT_BYTES), 0);
    }
}

Test(wal_verify, every_corruption_is_found)
{
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        struct prng prng;

        prng_init(&prng, seed);
        create_log(&prng);
        cr_assert_eq(verify(), 0, "seed %d", (int)seed);
        corrupt(&prng, (enum fault)(seed % FAULT_COUNT));
        cr_assert_eq(verify(), -EBADMSG, "seed %d", (int)seed);
        close_log();
    }
}

Test(wal_verify, a_trimmed_segment_is_not_missing)
{
    struct wal_snapshot marker = {.term = 1};
    struct wal_verify *v;
    struct prng prng;

    prng_init(&prng, 1);
    create_log(&prng);
    v = wal_verify_new(wal, &wal_io_posix_uncached);
    cr_assert_eq(wal_verify_step(v, STEP_BYTES, NULL), 1);
    marker.index = wal->segments[2].first_index;
    cr_assert_eq(wal_append(wal, &(struct wal_batch){.snapshot = &marker}, true), 0);
    cr_assert_eq(wal_trim(wal, marker.index), 0);
    cr_assert_eq(wal_verify_step(v, STEP_BYTES, NULL), -EBADMSG);
    cr_assert(wal_verify_skip_trimmed(v, wal));
    cr_assert_eq(finish(v), 0);
    wal_verify_free(v);
}
