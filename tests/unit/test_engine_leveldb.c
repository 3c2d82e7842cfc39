/* The LevelDB wall: order, what `written` and `durable` mean, snapshots, reopening after a kill and
 * after damage to the log, and that an error is final. */
#include <criterion/criterion.h>

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_jobs.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/engine/engine_merge.h"
#include "stored/engine/engine_verify.h"
#include "stored/engine/kv_engine.h"

static char dir[64];
static struct loop *loop;
static struct engine_leveldb *engine;
static uint64_t written, durable;
static int fatal_count;

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    return remove(path);
}

static void on_written(void *user, uint64_t sequence)
{
    cr_assert_gt(sequence, written);
    written = sequence;
}

static void on_durable(void *user, uint64_t sequence)
{
    cr_assert_gt(sequence, durable);
    cr_assert_leq(sequence, written);
    durable = sequence;
}

static void on_fatal(void *user, const char *text)
{
    fatal_count++;
}

static struct engine_leveldb_args args_for(const char *path)
{
    return (struct engine_leveldb_args){
        .loop = loop,
        .path = path,
        .sync_interval_ms = 3600000,
        .written = on_written,
        .durable = on_durable,
        .fatal = on_fatal,
    };
}

static void open_engine(void)
{
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;

    written = 0;
    durable = 0;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
}

static struct kv_engine *kve(void)
{
    return engine_leveldb_kv(engine);
}

static void setup(void)
{
    snprintf(dir, sizeof(dir), "/tmp/test_engine.XXXXXX");
    cr_assert_not_null(mkdtemp(dir));
    loop = loop_new();
    fatal_count = 0;
    open_engine();
}

static void teardown(void)
{
    engine_leveldb_close(engine);
    loop_free(loop);
    nftw(dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}

TestSuite(engine, .init = setup, .fini = teardown);

static struct bytes key_of(uint8_t out[8], uint64_t n)
{
    wire_store_be64(out, n);
    return bytes_of(out, 8);
}

/* One batch `sequence` with keys sequence*10 .. sequence*10+count-1. */
static void write_one(uint64_t sequence, unsigned int count, size_t value_len)
{
    struct buf batch = BUF_INIT;
    CLEANUP(freep) uint8_t *value = xmalloc(value_len + 1);
    uint8_t key[8];

    memset(value, (int)sequence, value_len);
    for (unsigned int i = 0; i < count; i++)
        kv_batch_put(&batch, key_of(key, sequence * 10 + i), bytes_of(value, value_len));
    kve()->ops->write(kve(), sequence, &batch);
    cr_assert_eq(batch.len, 0);
}

static void wait_written(uint64_t sequence)
{
    while (written < sequence && fatal_count == 0)
        loop_run_once(loop, 1000);
}

static int get_len(uint64_t n, size_t *ret_len)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint8_t key[8];
    int r = kve()->ops->get(kve(), key_of(key, n), &b);

    *ret_len = b.len;
    return r;
}

static uint64_t count_keys(struct kv_engine_iter *it)
{
    uint64_t n = 0, before = 0;

    for (kve()->ops->iter_seek(it, BYTES_EMPTY); kve()->ops->iter_valid(it);
         kve()->ops->iter_next(it)) {
        uint64_t key = wire_load_be64(kve()->ops->iter_key(it).data);

        cr_assert_gt(key, before);
        before = key;
        n++;
    }
    cr_assert_eq(kve()->ops->iter_result(it), 0);
    return n;
}

static uint64_t count_all(void)
{
    struct kv_engine_iter *it = kve()->ops->iter_new(kve(), true);
    uint64_t n = count_keys(it);

    kve()->ops->iter_free(it);
    return n;
}

Test(engine, written_is_reported_in_order_and_readable)
{
    size_t len;

    for (uint64_t s = 1; s <= 200; s++)
        write_one(s, 3, (size_t)s);
    wait_written(200);
    cr_assert_eq(written, 200);
    for (uint64_t s = 1; s <= 200; s++) {
        cr_assert_eq(get_len(s * 10 + 2, &len), 0);
        cr_assert_eq(len, s);
        cr_assert_eq(get_len(s * 10 + 3, &len), -ENOENT);
    }
    cr_assert_eq(count_all(), 600);
}

Test(engine, later_batches_win_also_when_merged)
{
    CLEANUP(buf_fini) struct buf got = BUF_INIT;
    uint8_t key[8];

    for (uint64_t s = 1; s <= 50; s++) {
        struct buf batch = BUF_INIT;

        kv_batch_put(&batch, key_of(key, 1), bytes_of(&s, sizeof(s)));
        kv_batch_put(&batch, key_of(key, 2), BYTES_EMPTY);
        if (s % 2 == 0)
            kv_batch_delete(&batch, key_of(key, 2));
        kve()->ops->write(kve(), s, &batch);
    }
    wait_written(50);
    cr_assert_eq(kve()->ops->get(kve(), key_of(key, 1), &got), 0);
    cr_assert_eq(got.data[0], 50);
    cr_assert_eq(kve()->ops->get(kve(), key_of(key, 2), &got), -ENOENT);
}

Test(engine, an_iterator_does_not_see_later_writes)
{
    struct kv_engine_iter *it;

    write_one(1, 5, 8);
    wait_written(1);
    it = kve()->ops->iter_new(kve(), false);
    write_one(2, 5, 8);
    wait_written(2);
    cr_assert_eq(count_keys(it), 5);
    cr_assert_eq(count_all(), 10);
    kve()->ops->iter_seek_last(it);
    cr_assert_eq(wire_load_be64(kve()->ops->iter_key(it).data), 14);
    kve()->ops->iter_prev(it);
    cr_assert_eq(wire_load_be64(kve()->ops->iter_key(it).data), 13);
    cr_assert_eq(kve()->ops->iter_value(it).len, 8);
    kve()->ops->iter_free(it);
}

Test(engine, durable_follows_a_sync_and_never_passes_written)
{
    write_one(1, 1, 8);
    wait_written(1);
    cr_assert_eq(durable, 0);
    engine_leveldb_sync(engine);
    write_one(2, 1, 8); /* not covered by the sync that already runs, but by the next one */
    engine_leveldb_sync(engine);
    wait_written(2);
    while (durable < 2) {
        loop_run_once(loop, 1000);
        if (durable == 1)
            engine_leveldb_sync(engine);
    }
    cr_assert_eq(durable, 2);
}

/* ---- a worker that is held, or known to be through ---- */

static atomic_bool held, released;

static void hold_worker(void *arg)
{
    atomic_store(&held, true);
    while (!atomic_load(&released))
        sched_yield();
}

static void ignore_done(void *arg)
{
}

/* Jobs come one after the other, so everything submitted before is through when this one runs. */
static void submit_hold(void)
{
    atomic_store(&held, false);
    loop_submit(loop, &(struct loop_job){.run = hold_worker, .done = ignore_done});
}

static void wait_held(void)
{
    while (!atomic_load(&held))
        sched_yield();
}

static void one_worker(void)
{
    cr_assert_eq(setenv("UV_THREADPOOL_SIZE", "1", 1), 0);
    setup();
}

/* The loop hears of the sync and of the write it covers at the same time. */
Test(engine, durable_waits_for_its_written, .init = one_worker)
{
    struct engine_leveldb_stats stats;

    write_one(1, 1, 8);
    do {
        sched_yield();
        engine_leveldb_get_stats(engine, &stats);
    } while (stats.written_sequence < 1);
    engine_leveldb_sync(engine);
    submit_hold();
    wait_held();
    atomic_store(&released, true);
    while (durable < 1) /* on_durable checks the order */
        loop_run_once(loop, 1000);
}

Test(engine, what_is_written_during_a_sync_is_synced_by_the_next, .init = one_worker)
{
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;

    engine_leveldb_close(engine);
    args.sync_interval_ms = 1;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    submit_hold();
    wait_held();
    engine_leveldb_sync(engine); /* of nothing */
    write_one(1, 1, 8);
    wait_written(1);
    atomic_store(&released, true);
    while (durable < 1)
        loop_run_once(loop, 1000);
}

static void on_measured(void *user)
{
    atomic_store(&held, false);
}

/* The loop hears of the measuring after another write. */
Test(engine, disk_bytes_count_what_came_while_a_merge_ended, .init = one_worker)
{
    struct engine_leveldb_stats stats;

    engine_leveldb_merge(engine, &BUF_INIT, on_measured, NULL);
    submit_hold();
    wait_held();
    write_one(1, 1, 1 << 20);
    do {
        sched_yield();
        engine_leveldb_get_stats(engine, &stats);
    } while (stats.written_sequence < 1);
    atomic_store(&released, true);
    while (atomic_load(&held))
        loop_run_once(loop, 1000);
    engine_leveldb_get_stats(engine, &stats);
    cr_assert_geq(stats.disk_bytes, 1 << 20);
}

Test(engine, close_writes_what_is_queued)
{
    for (uint64_t s = 1; s <= 20; s++)
        write_one(s, 10, 100);
    engine_leveldb_close(engine);
    open_engine();
    cr_assert_eq(count_all(), 200);
}

Test(engine, closing_during_a_sync_is_safe)
{
    write_one(1, 1, 8);
    wait_written(1);
    engine_leveldb_sync(engine);
    engine_leveldb_close(engine);
    loop_run_once(loop, 0);
    open_engine();
    cr_assert_eq(count_all(), 1);
}

Test(engine, many_tables_and_bounded_queue)
{
    struct engine_leveldb_stats stats;

    for (uint64_t s = 1; s <= 4000; s++) {
        write_one(s, 10, 512);
        while (engine_leveldb_is_full(engine))
            loop_run_once(loop, 1000);
    }
    wait_written(4000);
    cr_assert_eq(count_all(), 40000);
    engine_leveldb_get_stats(engine, &stats);
    cr_assert_eq(stats.queued_bytes, 0);
    cr_assert_lt(stats.writes.count, 4000);
    engine_leveldb_close(engine);
    open_engine();
    cr_assert_eq(count_all(), 40000);
    engine_leveldb_get_stats(engine, &stats);
    cr_assert_gt(stats.disk_bytes, 0);
    cr_assert_gt(stats.used_bytes, 0);
}

static size_t count_tables(void)
{
    DIR *d = opendir(dir);
    const struct dirent *entry;
    size_t n = 0;

    while ((entry = readdir(d)) != NULL)
        n += strstr(entry->d_name, ".ldb") != NULL;
    closedir(d);
    return n;
}

static size_t count_mapped_tables(void)
{
    FILE *f = fopen("/proc/self/maps", "re");
    char line[PATH_MAX + 200];
    size_t n = 0;

    while (fgets(line, sizeof(line), f) != NULL)
        n += strstr(line, ".ldb") != NULL;
    fclose(f);
    return n;
}

static size_t count_open_tables(void)
{
    char target[PATH_MAX];
    size_t n = 0;
    glob_t fds;

    cr_assert_eq(glob("/proc/self/fd/*", 0, NULL, &fds), 0);
    for (size_t i = 0; i < fds.gl_pathc; i++) {
        ssize_t len = readlink(fds.gl_pathv[i], target, sizeof(target));

        n += len > 4 && memcmp(target + len - 4, ".ldb", 4) == 0;
    }
    globfree(&fds);
    return n;
}

/* A table that is closed again and again makes random reads of a large store thirty times slower. */
Test(engine, every_table_stays_open)
{
    enum { TABLES = 150, BUFFER_BYTES = 64 << 10 };
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;
    size_t len;

    engine_leveldb_close(engine);
    args.write_buffer_bytes = BUFFER_BYTES;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    for (uint64_t s = 1; s <= TABLES; s++) {
        write_one(s, 1, BUFFER_BYTES + 1); /* the next write makes a table of it */
        wait_written(s);
    }
    engine_leveldb_close(engine);
    open_engine();
    for (uint64_t s = 1; s <= TABLES; s++)
        cr_assert_eq(get_len(s * 10, &len), 0);
    cr_assert_geq(count_tables(), TABLES - 1);
    cr_assert_eq(count_open_tables(), count_tables());
    cr_assert_eq(count_mapped_tables(), 0, "a page fault would stop the loop");
}

Test(engine, a_batch_that_is_set_apart_gets_a_table_of_its_own)
{
    kve()->is_large = true;
    write_one(1, 1, 10);
    kve()->ops->set_apart(kve());
    write_one(2, 1, 10);
    write_one(3, 1, 10);
    while (count_tables() < 2)
        sched_yield();
    wait_written(3);
}

/* The name of the one *.log file in the directory. */
static void log_path(char *out, size_t size)
{
    DIR *d = opendir(dir);
    const struct dirent *entry;

    out[0] = '\0';
    while ((entry = readdir(d)) != NULL) {
        size_t n = strlen(entry->d_name);

        if (n > 4 && strcmp(entry->d_name + n - 4, ".log") == 0)
            snprintf(out, size, "%s/%s", dir, entry->d_name);
    }
    closedir(d);
    cr_assert_neq(out[0], '\0');
}

/* Writes batches 1..count of one 1000-byte value in a child that is then killed. */
static void write_and_die(uint64_t count)
{
    pid_t pid;
    int status;

    engine_leveldb_close(engine);
    engine = NULL;
    pid = fork();
    if (pid == 0) {
        loop = loop_new();
        open_engine();
        for (uint64_t s = 1; s <= count; s++) {
            write_one(s, 1, 1000);
            wait_written(s);
        }
        kill(getpid(), SIGKILL);
    }
    cr_assert_eq(waitpid(pid, &status, 0), pid);
    cr_assert(WIFSIGNALED(status));
}

Test(engine, a_kill_loses_nothing_written)
{
    write_and_die(100);
    open_engine();
    cr_assert_eq(count_all(), 100);
}

Test(engine, a_torn_log_end_opens)
{
    char path[400];
    struct stat st;

    write_and_die(100);
    log_path(path, sizeof(path));
    cr_assert_eq(stat(path, &st), 0);
    cr_assert_eq(truncate(path, st.st_size - 500), 0);
    open_engine();
    cr_assert_eq(count_all(), 99);
}

/* What a host crash leaves when an early page of the log never reached the disk. LevelDB alone would
 * silently continue after the hole. */
Test(engine, a_zeroed_hole_ends_a_log_that_was_not_synced)
{
    char path[400], zero[32768] = {0};
    uint64_t n;
    int fd;

    write_and_die(100);
    log_path(path, sizeof(path));
    fd = open(path, O_WRONLY);
    cr_assert_eq(pwrite(fd, zero, sizeof(zero), 32768), (ssize_t)sizeof(zero));
    close(fd);
    open_engine();
    n = count_all();
    cr_assert_eq(n, 31);
    snprintf(path, sizeof(path), "%s/TORN", dir);
    cr_assert_eq(access(path, F_OK), 0);
    cr_assert_eq(fatal_count, 0);
}

Test(engine, garbage_in_the_log_opens_with_a_gap)
{
    char path[400], garbage[100];
    int fd;

    memset(garbage, 0xa5, sizeof(garbage));
    write_and_die(100);
    log_path(path, sizeof(path));
    fd = open(path, O_WRONLY);
    cr_assert_eq(pwrite(fd, garbage, sizeof(garbage), 70000), (ssize_t)sizeof(garbage));
    close(fd);
    open_engine();
    cr_assert_lt(count_all(), 100);
    /* and it goes on from there */
    write_one(1000, 1, 8);
    wait_written(1000);
    cr_assert_eq(fatal_count, 0);
}

/* ---- space ---- */

static void write_random(uint64_t sequence, size_t value_len)
{
    static struct prng prng;
    struct buf batch = BUF_INIT;
    CLEANUP(freep) uint64_t *value = xmalloc(value_len + 8);
    uint8_t key[8];

    prng_init(&prng, sequence);
    for (size_t i = 0; i <= value_len / 8; i++)
        value[i] = prng_next(&prng);
    kv_batch_put(&batch, key_of(key, sequence), bytes_of(value, value_len));
    kve()->ops->write(kve(), sequence, &batch);
    wait_written(sequence);
}

static void on_merged(void *is_done)
{
    *(bool *)is_done = true;
}

static uint64_t merge(uint64_t from, uint64_t to, uint64_t min_bytes)
{
    struct engine_leveldb_stats stats;
    struct buf ranges = BUF_INIT;
    uint8_t first[8], last[8];
    bool is_done = false;

    engine_merge_add_range(&ranges, key_of(first, from), key_of(last, to), min_bytes);
    engine_leveldb_merge(engine, &ranges, on_merged, &is_done);
    while (!is_done)
        loop_run_once(loop, 1000);
    engine_leveldb_get_stats(engine, &stats);
    return stats.disk_bytes;
}

Test(engine, a_merge_of_several_steps_frees_its_range)
{
    enum { VALUES = 200, KEPT = 10 };
    struct buf batch = BUF_INIT;
    uint8_t key[8];

    for (uint64_t s = 1; s <= VALUES; s++)
        write_random(s, 1 << 20);
    for (uint64_t s = 1; s <= VALUES - KEPT; s++)
        kv_batch_delete(&batch, key_of(key, s));
    kve()->ops->write(kve(), VALUES + 1, &batch);
    wait_written(VALUES + 1);
    cr_assert_gt(merge(0, VALUES, UINT64_MAX), (uint64_t)VALUES << 20, "the range is skipped");
    /* LevelDB may move a few tables below the deepest level that a step has chosen to merge. Their
     * deletes then wait above them for the next merge, which reclaim.c makes if it is worth it. */
    cr_assert_lt(merge(0, VALUES, 1), (KEPT + 32) << 20);
    cr_assert_lt(merge(0, VALUES, 1), (KEPT + 2) << 20);
    cr_assert_eq(count_all(), KEPT);
}

Test(engine, tables_that_an_iterator_kept_go_with_the_next_merge_of_nothing)
{
    enum { VALUES = 20 };
    struct buf batch = BUF_INIT;
    struct kv_engine_iter *it;
    uint8_t key[8];

    for (uint64_t s = 1; s <= VALUES; s++) {
        write_random(s, 1 << 20);
        kv_batch_delete(&batch, key_of(key, s));
    }
    merge(0, 0, UINT64_MAX);
    it = kve()->ops->iter_new(kve(), false);
    kve()->ops->write(kve(), VALUES + 1, &batch);
    wait_written(VALUES + 1);
    cr_assert_gt(merge(0, VALUES, 0), VALUES << 20);
    kve()->ops->iter_free(it);
    cr_assert_lt(merge(0, VALUES, UINT64_MAX), 1 << 20);
}

static uint64_t manifest_number(void)
{
    char *error = NULL;
    uint64_t number;

    cr_assert_eq(engine_read_current(dir, &number, &error), 0, "%s", error);
    return number;
}

Test(engine, a_long_manifest_is_replaced_once_no_iterator_is_open)
{
    struct engine_leveldb_args args = args_for(dir);
    struct kv_engine_iter *it;
    char *error = NULL;
    uint64_t first, s = 0;

    engine_leveldb_close(engine);
    args.write_buffer_bytes = 64 << 10;
    args.manifest_bytes = 500;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    first = manifest_number();
    it = kve()->ops->iter_new(kve(), false);
    while (manifest_number() == first) {
        write_random(++s, 70 << 10);
        engine_leveldb_sync(engine);
        while (durable < s)
            loop_run_once(loop, 1000);
        if (s == 40)
            kve()->ops->iter_free(it);
        cr_assert_lt(s, 50);
    }
    cr_assert_gt(s, 40);
    write_random(++s, 10);
    cr_assert_eq(count_all(), s);
    cr_assert_eq(fatal_count, 0);
}

static size_t table_count(void)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/*.ldb", dir);
    glob_t found = {0};
    size_t count = glob(pattern, 0, NULL, &found) == 0 ? found.gl_pathc : 0;

    globfree(&found);
    return count;
}

Test(engine, a_store_that_becomes_large_gets_large_tables)
{
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;
    uint64_t s = 0;
    size_t before;

    engine_leveldb_close(engine);
    args.large_bytes = 4 << 20;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    while (!kve()->is_large) {
        write_random(++s, 1 << 20);
        engine_leveldb_sync(engine);
        while (durable < s)
            loop_run_once(loop, 1000);
        cr_assert_lt(s, 20);
    }
    cr_assert_geq(s, 4);
    before = table_count();
    for (int i = 0; i < 20; i++)
        write_random(++s, 1 << 20);
    cr_assert_leq(table_count(), before + 3);
    cr_assert_eq(count_all(), s);
    engine_leveldb_close(engine);
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    cr_assert(kve()->is_large);
}

/* Otherwise a store would be reopened at each peak of its files. */
Test(engine, reopening_for_a_peak_of_the_files_is_not_in_vain)
{
    CLEANUP(freep) char *ballast = xasprintf("%s/ballast", dir);
    CLEANUP(closep) int fd = open(ballast, O_WRONLY | O_CREAT, 0600);
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;

    engine_leveldb_close(engine);
    args.large_bytes = 1500 << 10;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    write_random(1, 1 << 20);
    cr_assert_eq(posix_fallocate(fd, 0, 1 << 20), 0);
    engine_leveldb_sync(engine);
    while (durable < 1)
        loop_run_once(loop, 1000);
    cr_assert_eq(unlink(ballast), 0);
    write_random(2, 100);
    cr_assert(kve()->is_large);
}

__typeof__(sync_file_range) __real_sync_file_range, __wrap_sync_file_range;

static atomic_size_t table_pieces;
static atomic_int table_errno;

int __wrap_sync_file_range(int fd, off64_t offset, off64_t len, unsigned int flags)
{
    char link[32], path[PATH_MAX] = "";

    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof(path) - 1) > 0 && strstr(path, ".ldb") != NULL) {
        table_pieces++;
        errno = table_errno;
        if (errno != 0)
            return -1;
    }
    return __real_sync_file_range(fd, offset, len, flags);
}

/* The kernel reports a failed writeback only once, so the fdatasync after it would succeed. */
Test(engine, a_large_table_is_written_back_in_pieces_whose_failure_is_fatal)
{
    write_random(1, 1 << 20);
    merge(0, 0, UINT64_MAX);
    cr_assert_eq(table_pieces, 0);
    write_random(2, 5 << 20);
    merge(0, 0, UINT64_MAX);
    cr_assert_geq(table_pieces, 5);
    table_errno = EIO;
    write_random(3, 5 << 20);
    engine_leveldb_merge(engine, &BUF_INIT, on_merged, &(bool){false});
    while (fatal_count == 0)
        loop_run_once(loop, 10);
}

/* As LevelDB's MANIFEST, which is synced after each append. */
Test(engine, the_sync_of_a_large_file_does_not_pause_for_its_clean_pieces)
{
    enum { PIECES = 1024 };
    CLEANUP(freep) char *path = xasprintf("%s/ballast", dir);
    CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT, 0600);
    struct rusage before, after;

    cr_assert_eq(ftruncate(fd, PIECES * (256 << 10)), 0);
    getrusage(RUSAGE_THREAD, &before);
    cr_assert_eq(fdatasync(fd), 0);
    getrusage(RUSAGE_THREAD, &after);
    cr_expect_lt(after.ru_nvcsw - before.ru_nvcsw, PIECES / 2);
}

static int open_large_table(void)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/*.ldb", dir);
    glob_t files;
    int fd;

    cr_assert_eq(glob(pattern, 0, NULL, &files), 0);
    cr_assert_eq(files.gl_pathc, 1);
    fd = open(files.gl_pathv[0], O_RDONLY);
    globfree(&files);
    return fd;
}

Test(engine, a_large_table_shrinks_after_it_is_deleted, .timeout = 30)
{
    CLEANUP(closep) int fd = -1;
    struct buf batch = BUF_INIT;
    struct stat st;

    write_random(1, 5 << 20);
    merge(0, 0, UINT64_MAX);
    fd = open_large_table();
    cr_assert(fstat(fd, &st) == 0 && st.st_size > 5 << 20);
    kv_batch_delete(&batch, key_of((uint8_t[8]){0}, 1));
    kve()->ops->write(kve(), 2, &batch);
    wait_written(2);
    merge(0, 2, 0);
    while (fstat(fd, &st) == 0 && st.st_size > 4 << 20)
        usleep(1000);
    cr_assert_eq(st.st_nlink, 0);
}

Test(engine, deleted_tables_do_not_use_up_the_descriptors)
{
    enum { FILES_MAX = 128 };
    CLEANUP(freep) char *path = xasprintf("%s/999999.ldb", dir);

    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &(struct rlimit){FILES_MAX, FILES_MAX}), 0);
    for (int i = 0; i < 2 * FILES_MAX; i++) {
        CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT, 0600);
        CLEANUP(closep) int another = -1;

        cr_assert(fd >= 0 && ftruncate(fd, 1 << 30) == 0 && unlink(path) == 0);
        another = dup(fd);
        cr_assert_geq(another, 0);
    }
}

/* ---- corruption of a closed directory ---- */

static struct buf read_whole(const char *path)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY);
    struct buf content = BUF_INIT;
    ssize_t n;

    while ((n = read(fd, buf_reserve(&content, 1 << 16), 1 << 16)) > 0)
        content.len += (size_t)n;
    return content;
}

static void write_whole(const char *path, struct bytes content)
{
    CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);

    cr_assert_eq(write(fd, content.data, content.len), (ssize_t)content.len);
}

static glob_t files_like(const char *pattern)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, pattern);
    glob_t files;

    cr_assert_eq(glob(path, 0, NULL, &files), 0, "%s", path);
    return files;
}

static uint32_t directory_crc(void)
{
    glob_t files = files_like("*");
    uint32_t crc = 0;

    for (size_t i = 0; i < files.gl_pathc; i++) {
        CLEANUP(buf_fini) struct buf content = read_whole(files.gl_pathv[i]);

        crc = crc32c(crc, files.gl_pathv[i], strlen(files.gl_pathv[i]));
        crc = crc32c(crc, content.data, content.len);
    }
    globfree(&files);
    return crc;
}

static void expect_refused(const char *path, const char *how, size_t at)
{
    struct engine_leveldb_args args = args_for(dir);
    CLEANUP(freep) char *error = NULL;
    uint32_t before = directory_crc();

    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), -EBADMSG, "%s %s at %zu", path, how,
                 at);
    cr_assert_eq(directory_crc(), before, "%s %s at %zu: %s", path, how, at, error);
}

enum { SMALL_STORE_RECORDS = 18 };

/* Tables, and a log of more than one block. */
static void make_small_store(void)
{
    struct engine_leveldb_args args = args_for(dir);
    char *error = NULL;

    engine_leveldb_close(engine);
    args.write_buffer_bytes = 64 << 10;
    cr_assert_eq(engine_leveldb_open(&args, &engine, &error), 0, "%s", error);
    for (uint64_t s = 1; s <= SMALL_STORE_RECORDS; s++) {
        write_random(s, 10000);
        if (s % 7 == 0)
            merge(UINT64_MAX, UINT64_MAX, 0); /* which waits for the table */
    }
    engine_leveldb_close(TAKE(engine));
}

Test(engine, corruption_of_any_file_is_refused_and_nothing_is_changed)
{
    static const char *const patterns[] = {"CURRENT", "MANIFEST-*", "*.log", "*.ldb"};
    enum { FOOTER_BYTES = 48, TRIES = 40 };
    struct prng prng;

    prng_init(&prng, 1);
    make_small_store();
    for (size_t i = 0; i < ARRAY_LEN(patterns); i++) {
        glob_t files = files_like(patterns[i]);
        const char *path = files.gl_pathv[0];
        CLEANUP(buf_fini) struct buf good = read_whole(path);
        /* A table's footer has padding that nobody reads. */
        size_t used = good.len - (strstr(path, ".ldb") != NULL ? FOOTER_BYTES : 0);

        cr_assert_eq(unlink(path), 0);
        expect_refused(path, "removed", 0);
        for (int n = 0; n < TRIES; n++) {
            CLEANUP(buf_fini) struct buf bad = BUF_INIT;
            size_t at = prng_below(&prng, used), sector = at - at % 512;

            write_whole(path, bytes_of(good.data, at));
            expect_refused(path, "truncated", at);
            buf_append_bytes(&bad, buf_bytes(&good));
            bad.data[at] ^= 1 << prng_below(&prng, 8);
            write_whole(path, buf_bytes(&bad));
            expect_refused(path, "flipped", at);
            memset(bad.data + sector, 0, MIN(bad.len - sector, (size_t)512));
            write_whole(path, buf_bytes(&bad));
            expect_refused(path, "zeroed", sector);
        }
        write_whole(path, buf_bytes(&good));
        globfree(&files);
    }
    open_engine();
    cr_assert_not(kve()->is_foreign);
    cr_assert_eq(count_all(), SMALL_STORE_RECORDS);
}

/* The sync took its size between two fragments of a record, and the rest never reached the disk. */
Test(engine, a_start_that_cut_a_torn_record_may_be_interrupted)
{
    CLEANUP(buf_fini) struct buf log = BUF_INIT;
    struct engine_dir_sizes sizes;
    enum engine_origin origin;
    char path[400], *error = NULL;

    write_random(1, 10);
    write_random(2, 100000);
    engine_leveldb_close(TAKE(engine));
    log_path(path, sizeof(path));
    log = read_whole(path);
    write_whole(path, bytes_of(log.data, 65536));
    cr_assert_eq(engine_sync_dir(&(struct engine_sync_args){.dir = dir,
                                                            .manifest_number = manifest_number(),
                                                            .writes_synced = true},
                                 &sizes, &error),
                 0);
    memset(log.data + 65536, 0, log.len - 65536);
    write_whole(path, buf_bytes(&log));
    cr_assert_eq(engine_verify_closed(dir, &origin, &error), 0, "%s", error);
    open_engine();
    cr_assert_eq(count_all(), 1);
}

Test(engine, a_short_manifest_of_an_earlier_release_is_refused)
{
    CLEANUP(freep) char *synced = xasprintf("%s/SYNCED", dir);
    CLEANUP(buf_fini) struct buf good = BUF_INIT;
    glob_t files;

    make_small_store();
    cr_assert_eq(unlink(synced), 0);
    files = files_like("MANIFEST-*");
    good = read_whole(files.gl_pathv[0]);
    for (size_t len = 0; len < good.len; len++) {
        write_whole(files.gl_pathv[0], bytes_of(good.data, len));
        expect_refused(files.gl_pathv[0], "truncated", len);
    }
    write_whole(files.gl_pathv[0], buf_bytes(&good));
    globfree(&files);
    for (int i = 0; i < 2; i++) {
        open_engine();
        cr_assert(kve()->is_foreign, "until a batch is durable");
        if (i == 1)
            write_one(100, 1, 8);
        engine_leveldb_close(engine);
    }
    open_engine();
    cr_assert_not(kve()->is_foreign);
    cr_assert_eq(count_all(), SMALL_STORE_RECORDS + 1);
}

Test(engine, a_directory_that_cannot_be_made_is_an_error)
{
    struct engine_leveldb_args args = args_for("/proc/nowhere/db");
    struct engine_leveldb *other = NULL;
    char *error = NULL;

    cr_assert_lt(engine_leveldb_open(&args, &other, &error), 0);
    cr_assert_not_null(error);
    cr_assert_not_null(strstr(error, "/proc/nowhere/db"));
    free(error);
}

Test(engine, the_directory_opens_once)
{
    struct engine_leveldb_args args = args_for(dir);
    struct engine_leveldb *other = NULL;
    char *error = NULL;

    cr_assert_lt(engine_leveldb_open(&args, &other, &error), 0);
    free(error);
}

/* A log that cannot be synced: the durable index must never pass it. Simulated with a *.log that
 * cannot be opened. */
Test(engine, a_failed_sync_is_final)
{
    char path[400];

    write_one(1, 1, 8);
    wait_written(1);
    snprintf(path, sizeof(path), "%s/999999.log", dir);
    cr_assert_eq(symlink("/dev/null", path), 0); /* O_NOFOLLOW refuses it: -ELOOP */
    engine_leveldb_sync(engine);
    while (fatal_count == 0)
        loop_run_once(loop, 1000);
    loop_run_once(loop, 100);
    cr_assert_eq(durable, 0);
    cr_assert_eq(fatal_count, 1);
    cr_assert_eq(unlink(path), 0);
}

struct seeking {
    struct kv_engine_iter *it;
    bool found, cancelled;
    int done_count;
};

static void seek_last(void *arg)
{
    struct seeking *s = arg;

    kve()->ops->iter_seek_last(s->it);
    s->found = kve()->ops->iter_valid(s->it);
}

static void seek_last_done(void *arg)
{
    struct seeking *s = arg;

    kve()->ops->iter_free(s->it);
    s->done_count++;
}

Test(engine, closing_brings_each_job_to_its_end_once)
{
    struct seeking jobs[2 * ENGINE_READS_MAX] = {0};

    write_one(1, 1, 10);
    wait_written(1);
    for (size_t i = 0; i < ARRAY_LEN(jobs); i++) {
        jobs[i].it = kve()->ops->iter_new(kve(), false);
        kv_engine_submit(kve(), (struct kv_engine_job){.run = seek_last,
                                                       .done = seek_last_done,
                                                       .arg = &jobs[i],
                                                       .cancelled = &jobs[i].cancelled});
        while (jobs[0].done_count == 0)
            loop_run_once(loop, 1000);
    }
    jobs[ENGINE_READS_MAX + 3].cancelled = true; /* It still waits for a worker. */
    engine_leveldb_close(engine);
    engine = NULL;
    cr_assert_eq(jobs[ARRAY_LEN(jobs) - 1].done_count, 1);
    loop_free(loop);
    loop = loop_new();
    for (size_t i = 0; i < ARRAY_LEN(jobs); i++)
        cr_assert(jobs[i].found != jobs[i].cancelled && jobs[i].done_count == 1);
}

/* ---- the checksum ---- */

uint32_t __real_crc32c(uint32_t crc, const void *data, size_t len);
uint32_t __wrap_crc32c(uint32_t crc, const void *data, size_t len);
__attribute__((weak)) uint32_t
own_crc_of_leveldb(uint32_t crc, const void *data,
                   size_t len) __asm__("__real__ZN7leveldb6crc32c6ExtendEjPKcm");

static atomic_bool compares_crcs;
static atomic_size_t equal_crc_bytes, unequal_crcs;

uint32_t __wrap_crc32c(uint32_t crc, const void *data, size_t len)
{
    uint32_t ours = __real_crc32c(crc, data, len);

    if (compares_crcs && own_crc_of_leveldb(crc, data, len) == ours)
        equal_crc_bytes += len;
    else if (compares_crcs)
        unequal_crcs++;
    return ours;
}

Test(engine, leveldb_uses_our_crc_which_equals_its_own)
{
    size_t bytes = 0;

    cr_assert(own_crc_of_leveldb != NULL, "configure has found no static LevelDB");
    compares_crcs = true;
    for (uint64_t sequence = 1; sequence <= 30; sequence++) {
        write_one(sequence, 2, sequence * sequence * 37);
        bytes += 2 * sequence * sequence * 37;
        wait_written(sequence);
    }
    cr_assert_geq(equal_crc_bytes, bytes);
    cr_assert_eq(unequal_crcs, 0);
}

Test(engine, compression_resumes_after_values_that_do_not_compress)
{
    enum { VALUES = 150, VALUE_BYTES = 6000 };
    struct buf batch = BUF_INIT;
    static uint64_t values[2 * VALUES][VALUE_BYTES / 8];
    uint64_t disk_bytes = 0;
    CLEANUP(freep) char *pattern = xasprintf("%s/*.ldb", dir);
    size_t wrong = 0;
    uint8_t key[8];
    struct prng p;
    glob_t tables;

    prng_init(&p, 1);
    for (size_t i = 0; i < 2 * VALUES; i++) {
        for (size_t at = 0; i < VALUES && at < ARRAY_LEN(values[i]); at++)
            values[i][at] = prng_next(&p);
        kv_batch_put(&batch, key_of(key, i), bytes_of(values[i], VALUE_BYTES));
    }
    kve()->ops->write(kve(), 1, &batch);
    wait_written(1);
    engine_leveldb_close(engine);
    open_engine(); /* which turns the log into a table */
    for (size_t i = 0; i < 2 * VALUES; i++) {
        CLEANUP(buf_fini) struct buf got = BUF_INIT;

        wrong += kve()->ops->get(kve(), key_of(key, i), &got) != 0 ||
                 !bytes_eq(buf_bytes(&got), bytes_of(values[i], VALUE_BYTES));
    }
    cr_assert_eq(wrong, 0);
    cr_assert_eq(glob(pattern, 0, NULL, &tables), 0);
    for (size_t i = 0; i < tables.gl_pathc; i++) {
        struct stat st;

        cr_assert_eq(stat(tables.gl_pathv[i], &st), 0);
        disk_bytes += (uint64_t)st.st_size;
    }
    globfree(&tables);
    cr_assert_gt(disk_bytes, VALUES * VALUE_BYTES);
    cr_assert_lt(disk_bytes, VALUES * VALUE_BYTES * 6 / 5);
}
