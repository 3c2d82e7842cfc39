/* The verification of a backup in one pass: its verdicts, its hashes, and its progress lines. */
#include <criterion/criterion.h>
#include <criterion/redirect.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "ctl/backup/backup_file.h"
#include "ctl/backup/file_sweep.h"
#include "lib/bbolt/bbolt_format.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/kv_rehearsal.h"
#include "tests/unit/kv_backup.h"
#include "tests/unit/kv_harness.h"

static void write_history(struct harness *h, int changes, size_t value_bytes)
{
    CLEANUP(freep) char *value = xcalloc(1, value_bytes + 1);
    char key[16];

    harness_init(h, false);
    for (int i = 0; i < changes; i++) {
        snprintf(key, sizeof(key), "k%d", i * 7 % 50);
        memset(value, 'a' + i % 26, value_bytes);
        if (i % 11 == 10)
            harness_delete(h, key, i % 3 == 0 ? "k3" : "");
        else
            harness_put(h, key, value + (size_t)i % 3 * (value_bytes / 3));
    }
}

static int open_content(struct backup_file *f, struct bytes content, char **ret_why)
{
    CLEANUP(freep) char *path = NULL;
    FILE *file = tmpfile();
    int r;

    cr_assert_eq(fwrite(content.data, 1, content.len, file), content.len);
    cr_assert_eq(fflush(file), 0);
    path = xasprintf("/proc/self/fd/%d", fileno(file));
    *f = (struct backup_file){.wants_hash = true};
    r = backup_file_open(f, path, ret_why);
    fclose(file);
    return r;
}

static void expect_hashes(int changes, size_t value_bytes, int64_t step)
{
    CLEANUP(backup_file_close) struct backup_file f;
    char *why = NULL;
    struct harness h;

    write_history(&h, changes, value_bytes);
    CLEANUP(buf_fini) struct buf content = backup_export(&h);
    cr_assert_eq(open_content(&f, buf_bytes(&content), &why), 0, "%s", why);
    cr_assert_eq(file_hash_at(&f.hash, f.restored, -1), harness_hash(&h, 0));
    for (int64_t revision = 1 + (f.revision - 1) % step; revision <= f.revision; revision += step) {
        cr_assert_eq(harness_compact(&h, revision), 0);
        cr_assert_eq(file_hash_at(&f.hash, f.restored, revision), harness_hash(&h, 0));
    }
    harness_fini(&h);
}

Test(backup_file, has_the_hash_of_a_member_after_any_compaction)
{
    expect_hashes(150, 9000, 1);
}

Test(backup_file, may_be_larger_than_what_stays_in_memory)
{
    expect_hashes(600, 100000, 200);
}

/* Each check by itself, in the order of a restore. NULL if all pass. */
static char *check_in_turn(struct bytes content)
{
    struct snapshot_file file = {.image = bytes_of(content.data, content.len - SHA256_BYTES),
                                 .has_hash = true};
    struct snapshot_status status;
    struct kv_rehearsal *rehearsal;
    char *why = NULL;

    memcpy(file.hash, content.data + file.image.len, SHA256_BYTES);
    if (snapshot_file_verify_hash(&file, &why) != 0 || snapshot_file_find_db(&file, &why) != 0 ||
        snapshot_file_status(&file, &status, &why) != 0)
        return why;
    rehearsal = kv_rehearsal_new(&file);
    kv_rehearsal_finish(rehearsal, &why);
    kv_rehearsal_free(rehearsal);
    return why;
}

static void expect_same_verdict(struct bytes content)
{
    CLEANUP(backup_file_close) struct backup_file f;
    CLEANUP(freep) char *expected = check_in_turn(content);
    CLEANUP(freep) char *why = NULL;

    cr_assert_eq(open_content(&f, content, &why), expected != NULL ? -EBADMSG : 0);
    if (expected != NULL)
        cr_assert_str_eq(why, expected);
}

/* The import sees a corrupt file before the other checks have ended. */
Test(backup_file, reports_what_a_restore_would_find_first)
{
    struct harness h;

    write_history(&h, 60, 100);
    CLEANUP(buf_fini) struct buf content = backup_export(&h);
    struct bytes image = bytes_of(content.data, content.len - SHA256_BYTES);

    for (size_t at = 0; at < image.len; at += at % BBOLT_PAGE_BYTES < 32 ? 1 : 127) {
        content.data[at] ^= 0x11;
        expect_same_verdict(buf_bytes(&content));
        sha256_of(image, content.data + image.len);
        expect_same_verdict(buf_bytes(&content));
        content.data[at] ^= 0x11;
        sha256_of(image, content.data + image.len);
    }
    harness_fini(&h);
}

Test(file_sweep, hashes_each_byte_once_wherever_the_walk_goes)
{
    enum { IMAGE_BYTES = (5 << 20) + 512, PART_BYTES = 3000 };
    static const size_t strides[] = {0, PART_BYTES, 700000, IMAGE_BYTES - 2 * PART_BYTES};
    CLEANUP(freep) uint8_t *data = xmalloc(IMAGE_BYTES);
    uint8_t expected[SHA256_BYTES], digest[SHA256_BYTES];

    for (size_t i = 0; i < IMAGE_BYTES; i++)
        data[i] = (uint8_t)(i % 251);
    sha256_of(bytes_of(data, IMAGE_BYTES), expected);
    for (size_t i = 0; i < ARRAY_LEN(strides); i++) {
        struct file_sweep sweep;

        file_sweep_init(&sweep, bytes_of(data, IMAGE_BYTES), -1, "the file");
        for (size_t n = 0; n < 1000; n++)
            file_sweep_reach(
                &sweep, bytes_of(data + n * strides[i] % (IMAGE_BYTES - PART_BYTES), PART_BYTES));
        file_sweep_end(&sweep, digest);
        cr_assert_arr_eq(digest, expected, sizeof(digest));
    }
}

Test(ctl_progress, shows_the_remaining_time_of_a_slow_file, .init = cr_redirect_stderr)
{
    struct ctl_progress p = {.verb = "Fetching", .name = "the snapshot", .total = 22000000000};
    uint64_t now_ms = clock_monotonic_ms();

    ctl_progress_show_bytes(&p, 1);
    cr_assert_geq(p.due_ms, now_ms + 10000);
    /* So little is left that a stall of this test does not change the line. */
    p.began_ms -= 200000000;
    p.due_ms = now_ms;
    ctl_progress_show_bytes(&p, 21990000000);
    cr_assert_geq(p.due_ms, now_ms + 60000);
    ctl_progress_show_bytes(&p, 21995000000);
    fflush(stderr);
    cr_assert_stderr_eq_str("Fetching the snapshot: 22 GB of 22 GB, about 1m31s left\n");
}
