/*
 * LevelDB behind a wall: only engine_leveldb*.c and engine_merge.c see leveldb_*.
 *
 * Three threads meet here. The loop thread hands batches over and reads; the writer thread turns
 * what has gathered into one leveldb_write; a worker (loop_submit) syncs files and measures sizes.
 * They share struct engine_leveldb's `lock` part and nothing else; LevelDB itself may be used from
 * all of them.
 *
 * The writer waits ENGINE_GATHER_US for company once it has something, so a stream of small turns
 * costs a hundred wake-ups a second instead of one per turn. Nobody waits for it: answers left
 * before, the log of raftd holds the entries, and the caller keeps unwritten values in memory.
 *
 * Rejected: writing on the loop thread (a level-0 stall would stop every read) and LevelDB's own
 * sync (it syncs the log only, per write, and says nothing about the directory).
 */
#include "stored/engine/engine_leveldb_internal.h"

#include <errno.h>
#include <leveldb/c.h>
#include <pthread.h>
#include <snappy-c.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/page_cache.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_jobs.h"
#include "stored/engine/engine_sync.h"
#include "stored/engine/engine_verify.h"
#include "stored/engine/kv_engine.h"

enum {
    SYNC_FIRST_NS = 1000000, /* etcd's buckets: 0.001 s, 14 of them */
    SYNC_BUCKETS = 14,
    BLOCK_BYTES = 4 << 10,
    LARGE_BLOCK_BYTES = 8 << 10,
    LARGE_QUEUED_BYTES_MAX = 32 << 20,
    HURRIED_BYTES = ENGINE_QUEUED_BYTES_MAX / 2,
};

static atomic_int hurried_count; /* of engines; global, because the hooks have no context */
_Thread_local struct engine_attempt engine_attempt;

/* The linker calls this in place of leveldb::crc32c::Extend (configure.ac). Debian builds that one
 * without the CPU's instruction, and then it is the largest cost of a large value. */
uint32_t engine_leveldb_crc(uint32_t crc, const char *data,
                            size_t len) __asm__("__wrap__ZN7leveldb6crc32c6ExtendEjPKcm");

uint32_t engine_leveldb_crc(uint32_t crc, const char *data, size_t len)
{
    return crc32c(crc, data, len);
}

/* The same for snappy::RawCompress. LevelDB stores a block as it is unless it shrinks by an eighth.
 * After a run of such blocks, as with encrypted values, only samples are tried. */
void engine_leveldb_compress(const char *data, size_t len, char *to,
                             size_t *ret_len) __asm__("__wrap__ZN6snappy11RawCompressEPKcmPcPm");

void engine_leveldb_compress(const char *data, size_t len, char *to, size_t *ret_len)
{
    enum { RUN_BLOCKS = 32, SAMPLE_EVERY = 8 };
    static _Thread_local uint64_t run;

    *ret_len = snappy_max_compressed_length(len);
    if (run++ >= RUN_BLOCKS && run % SAMPLE_EVERY != 0)
        return;
    if (snappy_compress(data, len, to, ret_len) != SNAPPY_OK)
        PANIC("cannot compress %zu bytes", len);
    if (*ret_len < len - len / 8)
        run = 0;
}

void engine_leveldb_fail(struct engine_leveldb *e, bool is_corrupt, const char *text)
{
    bool first;

    pthread_mutex_lock(&e->lock);
    first = !e->failed;
    e->failed = true;
    pthread_mutex_unlock(&e->lock);
    if (first && e->args.corrupt != NULL && is_corrupt)
        e->args.corrupt(e->args.user, text);
    else if (first)
        e->args.fatal(e->args.user, text);
}

bool engine_leveldb_has_failed(struct engine_leveldb *e)
{
    bool failed;

    pthread_mutex_lock(&e->lock);
    failed = e->failed;
    pthread_mutex_unlock(&e->lock);
    return failed;
}

/* A LevelDB error text becomes the fatal callback's; frees it. */
void engine_leveldb_fail_with(struct engine_leveldb *e, const char *doing, char *leveldb_text)
{
    CLEANUP(freep) char *text = xasprintf("%s in %s: %s", doing, e->path, leveldb_text);
    bool is_corrupt = is_corruption(leveldb_text);

    leveldb_free(leveldb_text);
    engine_leveldb_fail(e, is_corrupt, text);
}

/* Under the lock. */
void engine_leveldb_update_hurried(struct engine_leveldb *e)
{
    bool is_hurried =
        e->queued_bytes > HURRIED_BYTES || e->is_busy || e->throttle_us_per_mib > 0 || e->stopping;

    if (is_hurried != e->is_hurried)
        hurried_count += is_hurried ? 1 : -1;
    e->is_hurried = is_hurried;
}

bool engine_leveldb_is_hurried(void)
{
    return hurried_count > 0;
}

struct kv_engine *engine_leveldb_kv(struct engine_leveldb *e)
{
    return &e->kv;
}

/* ---- life ---- */

/* Its tables and checkpoints are named only once they are synced; these are read as they are. */
static bool is_recovered_from(const char *name)
{
    return engine_file_number(name, "", ".log") != 0 ||
           engine_file_number(name, "MANIFEST-", "") != 0 || strcmp(name, "CURRENT") == 0;
}

/* A missing page of a mapped table would stop the loop, and the kernel would read hundreds of
 * kilobytes around it. LevelDB takes the limit only before its first use in the process. */
static void forbid_mapping(void)
{
    static atomic_flag is_forbidden = ATOMIC_FLAG_INIT;

    if (!atomic_flag_test_and_set(&is_forbidden) && limit_mapped_tables != NULL)
        limit_mapped_tables(0);
}

static void choose_size(struct engine_leveldb *e)
{
    CLEANUP(freep) char *error = NULL;
    struct engine_dir_sizes sizes;

    if (engine_sync_dir(&(struct engine_sync_args){.dir = e->path}, &sizes, &error) == 0)
        e->disk_bytes = sizes.disk_bytes; /* Otherwise the directory is new. */
    e->kv.is_large = should_be_large(e);
}

static void set_sizes(struct engine_leveldb *e)
{
    leveldb_options_set_max_file_size(e->options, table_bytes(e));
    leveldb_options_set_block_size(e->options, e->kv.is_large ? LARGE_BLOCK_BYTES : BLOCK_BYTES);
    leveldb_options_set_write_buffer_size(
        e->options, MAX(e->args.write_buffer_bytes, e->kv.is_large ? table_bytes(e) : 0));
}

/* `sequence`: what was written before, by this process. */
static int open_db(struct engine_leveldb *e, uint64_t sequence, char **ret_error)
{
    struct engine_dir_sizes sizes;
    enum engine_origin origin;
    char *error = NULL;
    int r;

    if (!e->args.no_fsync)
        page_cache_drop_files(e->path, is_recovered_from);
    r = engine_verify_closed(e->path, &origin, ret_error);
    if (r < 0)
        return r;
    if (sequence == 0)
        e->kv.is_foreign = origin == ENGINE_ORIGIN_FOREIGN;
    set_sizes(e);
    leveldb_options_set_create_if_missing(e->options, origin == ENGINE_ORIGIN_NEW);
    e->db = leveldb_open(e->options, e->path, &error);
    if (error != NULL) {
        r = is_corruption(error) ? -EBADMSG : -EIO;
        *ret_error = xasprintf("cannot open %s: %s", e->path, error);
        leveldb_free(error);
        return r;
    }
    r = engine_read_current(e->path, &e->manifest_number, ret_error);
    /* CURRENT and the first log are names in a directory: make them last before anything relies
     * on them */
    if (r == 0)
        r = engine_leveldb_sync_dir(e, ENGINE_SYNC_AT_ONCE, sequence, &sizes, ret_error);
    if (r < 0)
        return r;
    e->disk_bytes = sizes.disk_bytes;
    e->opened_manifest_bytes = sizes.manifest_bytes;
    return 0;
}

/* LevelDB appends to its MANIFEST with every table, and starts a new one only when it opens. */
void engine_leveldb_reopen_if_due(struct engine_leveldb *e)
{
    CLEANUP(freep) char *error = NULL;
    int r;

    if ((!e->is_reopen_due && should_be_large(e) == e->kv.is_large) || e->iter_count > 0 ||
        e->sync != NULL || e->merge != NULL || !list_empty(&e->jobs.running) ||
        engine_leveldb_has_failed(e))
        return;
    e->is_reopen_due = false;
    pthread_mutex_lock(&e->db_lock);
    leveldb_close(TAKE(e->db));
    e->kv.is_large = should_be_large(e);
    r = open_db(e, e->written_sequence, &error);
    e->measured_bytes = e->written_bytes;
    pthread_mutex_unlock(&e->db_lock);
    if (r < 0)
        engine_leveldb_fail(e, r == -EBADMSG, error);
}

int engine_leveldb_open(const struct engine_leveldb_args *args, struct engine_leveldb **ret_engine,
                        char **ret_error)
{
    struct engine_leveldb *e = xcalloc(1, sizeof(*e));
    char *error = NULL;
    pthread_condattr_t attr;
    int r;

    e->kv.ops = &engine_leveldb_ops;
    e->kv.defers_reads = args->defers_reads;
    e->args = *args;
    engine_jobs_init(&e->jobs, args->loop, args->job_ended, args->user);
    e->syncs.first_ns = SYNC_FIRST_NS;
    e->syncs.buckets = SYNC_BUCKETS;
    e->writes = e->syncs;
    e->path = xstrdup(args->path);
    if (e->args.sync_bytes == 0)
        e->args.sync_bytes = ENGINE_SYNC_BYTES;
    if (e->args.sync_interval_ms == 0)
        e->args.sync_interval_ms = ENGINE_SYNC_INTERVAL_MS;
    if (e->args.gather_us == 0)
        e->args.gather_us = ENGINE_GATHER_US;
    if (e->args.write_buffer_bytes == 0)
        e->args.write_buffer_bytes = ENGINE_WRITE_BUFFER_BYTES;
    if (e->args.manifest_bytes == 0)
        e->args.manifest_bytes = ENGINE_MANIFEST_BYTES;
    if (e->args.large_bytes == 0)
        e->args.large_bytes = ENGINE_LARGE_BYTES;
    e->queue_tail = &e->queue_head;
    pthread_mutex_init(&e->db_lock, NULL);
    pthread_mutex_init(&e->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&e->queue_grew, &attr);
    pthread_cond_init(&e->sync_ended, &attr);
    pthread_condattr_destroy(&attr);

    choose_size(e);
    forbid_mapping();
    e->cache = leveldb_cache_create_lru(ENGINE_BLOCK_CACHE_BYTES);
    e->options = leveldb_options_create();
    leveldb_options_set_paranoid_checks(e->options, 1);
    leveldb_options_set_max_open_files(e->options, ENGINE_OPEN_FILES_MAX);
    leveldb_options_set_cache(e->options, e->cache);
    leveldb_options_set_compression(e->options, leveldb_snappy_compression);
    e->read_options = leveldb_readoptions_create();
    leveldb_readoptions_set_verify_checksums(e->read_options, 1);
    e->write_options = leveldb_writeoptions_create();
    e->write_batch = leveldb_writebatch_create();

    r = open_db(e, 0, &error);
    if (r == 0) {
        e->used_bytes = engine_leveldb_used_bytes(e->db);
        e->level0_files = engine_leveldb_level0_files(e->db);
        e->written_wake = loop_wake_new(args->loop, "engine written", engine_leveldb_on_written, e);
        e->sync_timer = loop_timer_new(args->loop, "engine sync", engine_leveldb_on_sync_timer, e);
        r = -pthread_create(&e->writer, NULL, engine_leveldb_writer_main, e);
        e->writer_started = r == 0;
        if (r < 0)
            error = xasprintf("cannot start the writer thread: %s", strerror(-r));
    }
    if (r < 0) {
        engine_leveldb_close(e);
        *ret_error = error;
        return r;
    }
    free(error);
    *ret_engine = e;
    return 0;
}

static void free_queue(struct engine_batch *b)
{
    while (b != NULL) {
        struct engine_batch *next = b->next;

        buf_fini(&b->ops);
        free(b);
        b = next;
    }
}

void engine_leveldb_finish_jobs(struct engine_leveldb *e)
{
    engine_jobs_finish(&e->jobs);
}

bool engine_leveldb_jobs_are_ending(const struct engine_leveldb *e)
{
    return engine_jobs_are_ending(&e->jobs);
}

void engine_leveldb_close(struct engine_leveldb *e)
{
    CLEANUP(freep) char *error = NULL;
    struct engine_dir_sizes sizes;

    if (e == NULL)
        return;
    engine_jobs_finish(&e->jobs);
    engine_jobs_fini(&e->jobs);
    pthread_mutex_lock(&e->lock);
    e->stopping = true;
    engine_leveldb_update_hurried(e);
    pthread_cond_signal(&e->queue_grew);
    while (e->sync_in_worker || e->merge_in_worker)
        pthread_cond_wait(&e->sync_ended, &e->lock);
    pthread_mutex_unlock(&e->lock);
    if (e->sync != NULL)
        e->sync->e = NULL;
    if (e->merge != NULL)
        e->merge->e = NULL;
    if (e->writer_started)
        pthread_join(e->writer, NULL);
    if (e->db != NULL && e->writer_started && !engine_leveldb_has_failed(e) &&
        engine_leveldb_sync_dir(e, ENGINE_SYNC_AT_ONCE, e->written_sequence, &sizes, &error) < 0)
        engine_leveldb_fail(e, false, error);
    free_queue(e->queue_head);
    if (e->db != NULL)
        leveldb_close(e->db);
    hurried_count--;
    loop_timer_free(e->sync_timer);
    loop_wake_free(e->written_wake);
    leveldb_writebatch_destroy(e->write_batch);
    leveldb_writeoptions_destroy(e->write_options);
    leveldb_readoptions_destroy(e->read_options);
    leveldb_options_destroy(e->options);
    leveldb_cache_destroy(e->cache);
    pthread_cond_destroy(&e->queue_grew);
    pthread_cond_destroy(&e->sync_ended);
    pthread_mutex_destroy(&e->lock);
    pthread_mutex_destroy(&e->db_lock);
    free(e->path);
    free(e);
}

void engine_leveldb_get_stats(const struct engine_leveldb *e, struct engine_leveldb_stats *ret)
{
    pthread_mutex_t *lock = (pthread_mutex_t *)&e->lock;

    pthread_mutex_lock(lock);
    *ret = (struct engine_leveldb_stats){
        .queued_bytes = e->queued_bytes,
        .level0_files = e->level0_files,
        .written_sequence = e->written_sequence,
        .writes = e->writes,
        .disk_bytes = e->disk_bytes + (e->written_bytes - e->measured_bytes),
    };
    pthread_mutex_unlock(lock);
    ret->used_bytes = e->used_bytes;
    ret->job_wait_ns = e->jobs.piece_wait_ns;
    ret->memory_bytes = e->memory_bytes;
    ret->durable_sequence = e->durable_sequence;
    ret->syncs = e->syncs;
}

bool engine_leveldb_is_full(const struct engine_leveldb *e)
{
    pthread_mutex_t *lock = (pthread_mutex_t *)&e->lock;
    bool full;

    pthread_mutex_lock(lock);
    full = e->queued_bytes - e->large_bytes >
           (e->kv.is_large ? LARGE_QUEUED_BYTES_MAX : ENGINE_QUEUED_BYTES_MAX);
    pthread_mutex_unlock(lock);
    return full;
}

bool engine_leveldb_is_behind(const struct engine_leveldb *e)
{
    struct engine_leveldb_stats stats;

    engine_leveldb_get_stats(e, &stats);
    return stats.queued_bytes > ENGINE_QUEUED_BYTES_MAX / 8;
}
