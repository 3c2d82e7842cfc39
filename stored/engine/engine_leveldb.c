/*
 * LevelDB behind a wall: only this file and engine_merge.c see leveldb_*.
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
#include "stored/engine/engine_leveldb.h"

#include <assert.h>
#include <errno.h>
#include <leveldb/c.h>
#include <limits.h>
#include <pthread.h>
#include <snappy-c.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/page_cache.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_jobs.h"
#include "stored/engine/engine_merge.h"
#include "stored/engine/engine_sync.h"
#include "stored/engine/engine_verify.h"
#include "stored/engine/kv_engine.h"

enum {
    SYNC_FIRST_NS = 1000000, /* etcd's buckets: 0.001 s, 14 of them */
    SYNC_BUCKETS = 14,
    LEVEL0_POLL_BYTES = 1 << 20, /* written between two looks at the number of level-0 files */
    GATHER_ENOUGH_BYTES = 256 << 10,
    TABLE_BYTES = 1 << 20, /* LevelDB's minimum; a merge may rewrite ten beyond its range */
    BLOCK_BYTES = 4 << 10,
    LARGE_TABLE_BYTES = 8 << 20,
    LARGE_BLOCK_BYTES = 8 << 10,
    LARGE_QUEUED_BYTES_MAX = 32 << 20,
    HURRIED_BYTES = ENGINE_QUEUED_BYTES_MAX / 2,
    BUSY_BYTES_PER_S = 4 << 20,
    THROTTLED_BYTES_MAX = 4 << 20, /* of one write; a longer pause would look like a stall */
};

struct engine_batch {
    struct engine_batch *next;
    uint64_t sequence;
    struct buf ops; /* kv_engine.h "The bytes of a batch" */
    bool is_fenced, is_apart;
};

struct engine_sync {
    struct engine_leveldb *e;
    uint64_t sequence, written_bytes; /* when it began */
    bool is_urgent; /* So much is written that small pieces would cost throughput. */
    uint64_t took_ns;
    struct engine_dir_sizes sizes;
    uint64_t used_bytes, memory_bytes;
    int result;
};

struct engine_merge {
    struct engine_leveldb *e; /* NULL: closed meanwhile */
    struct buf ranges;
    struct engine_dir_sizes sizes;
    uint64_t written_bytes; /* when the files were measured */
    int result;
    void (*done)(void *user);
    void *user;
};

struct engine_leveldb {
    struct kv_engine kv; /* first: kv_engine.h */
    struct engine_leveldb_args args;
    char *path;
    /* Replaced by the loop thread, under db_lock and while no worker or iterator uses it. */
    leveldb_t *db;
    uint64_t manifest_number;
    pthread_mutex_t db_lock; /* the writer holds it while it writes */
    leveldb_cache_t *cache;
    leveldb_options_t *options;
    leveldb_readoptions_t *read_options;
    leveldb_writeoptions_t *write_options;

    /* loop thread */
    struct loop_wake *written_wake;
    struct loop_timer *sync_timer;
    uint64_t handed_sequence, reported_sequence, durable_sequence;
    uint64_t synced_bytes;   /* written_bytes when the last sync began */
    uint64_t log_bytes;      /* of the entries since then */
    uint64_t measured_bytes; /* written_bytes when disk_bytes was looked at */
    bool sync_again, fences_next, sets_next_apart;
    atomic_size_t iter_count; /* also of jobs */
    uint64_t opened_manifest_bytes;
    bool is_reopen_due;
    uint64_t disk_bytes, used_bytes, memory_bytes;
    struct metrics_histogram syncs;
    struct engine_sync *sync; /* the one on a worker */
    struct engine_merge *merge;
    struct engine_jobs jobs;

    /* writer thread */
    pthread_t writer;
    bool writer_started;
    leveldb_writebatch_t *write_batch;
    uint64_t level0_polled_at;

    /* shared, under lock */
    pthread_mutex_t lock;
    pthread_cond_t queue_grew; /* the writer waits here */
    pthread_cond_t sync_ended; /* close waits here */
    struct engine_batch *queue_head, **queue_tail;
    uint64_t queued_bytes;
    /* One large batch does not count as filling the queue, or it would stop all entries. */
    uint64_t large_sequence, large_bytes;
    bool writer_idle; /* it waits without a deadline: a signal is needed */
    bool stopping;
    uint64_t throttle_us_per_mib;
    bool failed; /* nothing is written any more */
    bool sync_in_worker, merge_in_worker;
    uint64_t written_sequence, written_bytes;
    struct metrics_histogram writes;
    unsigned int level0_files;
    bool is_busy; /* Clients write so much that merges need the disk's whole speed. */
    bool is_hurried;
};

static atomic_int hurried_count; /* of engines; global, because the hooks have no context */
_Thread_local struct engine_attempt engine_attempt;

/* leveldb::EnvPosixTestHelper::SetReadOnlyMMapLimit, which only the static library shows. */
extern void
limit_mapped_tables(int count) __asm__("_ZN7leveldb18EnvPosixTestHelper20SetReadOnlyMMapLimitEi")
    __attribute__((weak));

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

static size_t table_bytes(const struct engine_leveldb *e)
{
    return e->kv.is_large ? LARGE_TABLE_BYTES : TABLE_BYTES;
}

/* A store has to halve before it is small again, so that it is not reopened back and forth. */
static bool should_be_large(const struct engine_leveldb *e)
{
    return e->disk_bytes >= e->args.large_bytes / (e->kv.is_large ? 2 : 1);
}

/* Recognises LevelDB's errors that no restart fixes. "Invalid argument" means a truncated table. */
static bool is_corruption(const char *text)
{
    return strstr(text, "Corruption") != NULL || strstr(text, ".ldb: Invalid argument") != NULL ||
           strstr(text, ".ldb: No such file") != NULL;
}

static void fail(struct engine_leveldb *e, bool is_corrupt, const char *text)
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

static bool has_failed(struct engine_leveldb *e)
{
    bool failed;

    pthread_mutex_lock(&e->lock);
    failed = e->failed;
    pthread_mutex_unlock(&e->lock);
    return failed;
}

/* A LevelDB error text becomes the fatal callback's; frees it. */
static void fail_with(struct engine_leveldb *e, const char *doing, char *leveldb_text)
{
    CLEANUP(freep) char *text = xasprintf("%s in %s: %s", doing, e->path, leveldb_text);
    bool is_corrupt = is_corruption(leveldb_text);

    leveldb_free(leveldb_text);
    fail(e, is_corrupt, text);
}

/* Under the lock. */
static void update_hurried(struct engine_leveldb *e)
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

/* ---- the writer thread ---- */

static struct timespec after_us(uint64_t us)
{
    struct timespec until;
    uint64_t ns;

    clock_gettime(CLOCK_MONOTONIC, &until);
    ns = (uint64_t)until.tv_nsec + us * 1000;
    until.tv_sec += (time_t)(ns / 1000000000);
    until.tv_nsec = (long)(ns % 1000000000);
    return until;
}

/* Waits for work, then for company. Returns what is to be written now; NULL: stop. */
static struct engine_batch *take_batches(struct engine_leveldb *e)
{
    struct engine_batch *head, *last;
    uint64_t bytes;

    pthread_mutex_lock(&e->lock);
    while (e->queue_head == NULL && !e->stopping) {
        e->writer_idle = true;
        pthread_cond_wait(&e->queue_grew, &e->lock);
        e->writer_idle = false;
    }
    if (e->queue_head != NULL && !e->stopping && e->queued_bytes < GATHER_ENOUGH_BYTES &&
        e->args.gather_us != UINT64_MAX) {
        struct timespec until = after_us(e->args.gather_us);

        while (!e->stopping && e->queued_bytes < GATHER_ENOUGH_BYTES &&
               pthread_cond_timedwait(&e->queue_grew, &e->lock, &until) == 0) {
        }
    }
    head = e->queue_head;
    if (head != NULL) {
        bytes = head->ops.len;
        for (last = head; last->next != NULL; last = last->next) {
            if (bytes + last->next->ops.len > ENGINE_MERGE_BYTES_MAX || last->next->is_fenced ||
                last->is_apart || last->next->is_apart)
                break;
            bytes += last->next->ops.len;
        }
        e->queue_head = last->next;
        if (e->queue_head == NULL)
            e->queue_tail = &e->queue_head;
        last->next = NULL;
    }
    pthread_mutex_unlock(&e->lock);
    return head;
}

static void add_ops(leveldb_writebatch_t *to, struct bytes ops)
{
    struct wire_reader r = wire_reader(ops);

    while (r.pos < r.end) {
        bool is_delete = wire_get_u8(&r) != 0;
        struct bytes key = wire_get_bytes(&r);
        struct bytes value = is_delete ? BYTES_EMPTY : wire_get_bytes(&r);

        assert(!r.bad);
        if (is_delete)
            leveldb_writebatch_delete(to, (const char *)key.data, key.len);
        else
            leveldb_writebatch_put(to, (const char *)key.data, key.len, (const char *)value.data,
                                   value.len);
    }
}

static unsigned int level0_files(leveldb_t *db)
{
    char *text = leveldb_property_value(db, "leveldb.num-files-at-level0");
    unsigned int n = text != NULL ? (unsigned int)strtoul(text, NULL, 10) : 0;

    leveldb_free(text);
    return n;
}

/* SYNCED is left to the workers' syncs, one of which may be running. */
static bool pass_fence(struct engine_leveldb *e)
{
    struct engine_sync_args args = {
        .dir = e->path, .mode = ENGINE_SYNC_GENTLY, .manifest_number = e->manifest_number};
    CLEANUP(freep) char *error = NULL;
    struct engine_dir_sizes sizes;

    if (e->args.no_fsync || engine_sync_dir(&args, &sizes, &error) == 0)
        return true;
    fail(e, false, error);
    return false;
}

/* A table with old and new keys would overlap all others, and LevelDB would rewrite the new records
 * in level after level. Without a batch, a write begins a new table (DBImpl::MakeRoomForWrite).
 * The C API passes NULL on only because the batch is the first member of its struct; a test checks that. */
static void write_to_db(struct engine_leveldb *e, bool is_apart, char **ret_error)
{
    if (is_apart)
        leveldb_write(e->db, e->write_options, NULL, ret_error);
    if (*ret_error == NULL)
        leveldb_write(e->db, e->write_options, e->write_batch, ret_error);
    if (*ret_error == NULL && is_apart)
        leveldb_write(e->db, e->write_options, NULL, ret_error);
}

static void write_batches(struct engine_leveldb *e, struct engine_batch *head)
{
    uint64_t bytes = 0, sequence = 0, started = loop_clock_ns(), took;
    /* Without a database, reopening has failed. */
    bool may_write = e->db != NULL && (!head->is_fenced || pass_fence(e));
    unsigned int level0 = UINT_MAX;
    char *error = NULL;

    leveldb_writebatch_clear(e->write_batch);
    for (struct engine_batch *b = head; b != NULL; b = b->next) {
        add_ops(e->write_batch, buf_bytes(&b->ops));
        bytes += b->ops.len;
        assert(b->sequence > sequence);
        sequence = b->sequence;
    }
    if (may_write)
        write_to_db(e, head->is_apart, &error);
    took = loop_clock_ns() - started;
    while (head != NULL) {
        struct engine_batch *next = head->next;

        buf_fini(&head->ops);
        free(head);
        head = next;
    }
    if (error != NULL)
        fail_with(e, "write", error);
    if (error != NULL || !may_write)
        return;
    if (e->written_bytes + bytes - e->level0_polled_at >= LEVEL0_POLL_BYTES ||
        e->level0_files > 0) {
        e->level0_polled_at = e->written_bytes + bytes;
        level0 = level0_files(e->db);
    }
    pthread_mutex_lock(&e->lock);
    e->written_sequence = sequence;
    e->written_bytes += bytes;
    e->queued_bytes -= bytes;
    update_hurried(e);
    if (sequence >= e->large_sequence)
        e->large_bytes = 0;
    metrics_histogram_add(&e->writes, took);
    if (level0 != UINT_MAX)
        e->level0_files = level0;
    pthread_mutex_unlock(&e->lock);
    loop_wake_send(e->written_wake);
}

static void pause_if_throttled(struct engine_leveldb *e, uint64_t bytes)
{
    pthread_mutex_lock(&e->lock);
    if (e->throttle_us_per_mib > 0) {
        struct timespec until =
            after_us(MIN(bytes, (uint64_t)THROTTLED_BYTES_MAX) * e->throttle_us_per_mib >> 20);

        while (!e->stopping && pthread_cond_timedwait(&e->queue_grew, &e->lock, &until) == 0) {
        }
    }
    pthread_mutex_unlock(&e->lock);
}

void engine_leveldb_throttle(struct engine_leveldb *e, uint64_t us_per_mib)
{
    pthread_mutex_lock(&e->lock);
    e->throttle_us_per_mib = us_per_mib;
    update_hurried(e);
    pthread_mutex_unlock(&e->lock);
}

static void *writer_main(void *arg)
{
    struct engine_leveldb *e = arg;
    struct engine_batch *head;

    while ((head = take_batches(e)) != NULL) {
        uint64_t before = e->written_bytes;

        pthread_mutex_lock(&e->db_lock);
        write_batches(e, head);
        pthread_mutex_unlock(&e->db_lock);
        if (has_failed(e))
            break; /* what is queued stays unwritten; close frees it */
        pause_if_throttled(e, e->written_bytes - before);
    }
    return NULL;
}

/* ---- syncing ---- */

/* `sequence` has been written. Any thread. */
static int sync_dir(struct engine_leveldb *e, enum engine_sync_mode mode, uint64_t sequence,
                    struct engine_dir_sizes *ret_sizes, char **ret_error)
{
    return engine_sync_dir(
        &(struct engine_sync_args){.dir = e->path,
                                   .mode = e->args.no_fsync ? ENGINE_SYNC_NOTHING : mode,
                                   .manifest_number = e->manifest_number,
                                   .writes_synced = !e->kv.is_foreign || sequence > 0},
        ret_sizes, ret_error);
}

static uint64_t used_bytes(leveldb_t *db)
{
    return engine_range_bytes(db, BYTES_LIT(""), BYTES_LIT("\xff\xff\xff\xff\xff\xff\xff\xff\xff"));
}

static uint64_t memory_bytes(leveldb_t *db)
{
    char *text = leveldb_property_value(db, "leveldb.approximate-memory-usage");
    uint64_t n = text != NULL ? strtoull(text, NULL, 10) : 0;

    leveldb_free(text);
    return n;
}

static void sync_run(void *arg)
{
    struct engine_sync *s = arg;
    struct engine_leveldb *e = s->e;
    uint64_t started = loop_clock_ns();
    CLEANUP(freep) char *error = NULL;

    s->result = sync_dir(e, s->is_urgent ? ENGINE_SYNC_AT_ONCE : ENGINE_SYNC_GENTLY, s->sequence,
                         &s->sizes, &error);
    s->used_bytes = used_bytes(e->db);
    s->memory_bytes = memory_bytes(e->db);
    s->took_ns = loop_clock_ns() - started;
    if (s->result != 0)
        fail(e, false, error);
    pthread_mutex_lock(&e->lock);
    e->sync_in_worker = false;
    pthread_cond_broadcast(&e->sync_ended);
    pthread_mutex_unlock(&e->lock);
}

/* `written` comes before the `durable` of the same sequence, whichever thread woke the loop first. */
static void report_written(struct engine_leveldb *e, uint64_t sequence)
{
    if (sequence <= e->reported_sequence)
        return;
    e->reported_sequence = sequence;
    e->args.written(e->args.user, sequence);
}

static void sync_start(struct engine_leveldb *e);

static void sync_done(void *arg)
{
    struct engine_sync *s = arg;
    struct engine_leveldb *e = s->e;

    if (e != NULL)
        e->sync = NULL;
    if (e == NULL || s->result != 0) { /* closed meanwhile, or failed for good */
        free(s);
        return;
    }
    e->disk_bytes = s->sizes.disk_bytes;
    e->is_reopen_due =
        s->sizes.manifest_bytes > 2 * e->opened_manifest_bytes + e->args.manifest_bytes;
    e->measured_bytes = s->written_bytes;
    e->used_bytes = s->used_bytes;
    e->memory_bytes = s->memory_bytes;
    metrics_histogram_add(&e->syncs, s->took_ns);
    if (s->sequence > e->durable_sequence) {
        report_written(e, s->sequence);
        e->durable_sequence = s->sequence;
        e->args.durable(e->args.user, s->sequence);
    }
    free(s);
    if (e->sync_again) {
        e->sync_again = false;
        sync_start(e);
    } else if (e->reported_sequence > e->durable_sequence) {
        loop_timer_start(e->sync_timer, e->args.sync_interval_ms, 0);
    }
}

static void sync_start(struct engine_leveldb *e)
{
    struct engine_sync *s;

    assert(e->sync == NULL);
    loop_timer_stop(e->sync_timer);
    s = xcalloc(1, sizeof(*s));
    s->e = e;
    pthread_mutex_lock(&e->lock);
    s->sequence = e->written_sequence;
    s->is_urgent = MAX(e->written_bytes - e->synced_bytes, e->log_bytes) >= e->args.sync_bytes;
    e->log_bytes = 0;
    s->written_bytes = e->synced_bytes = e->written_bytes;
    e->sync_in_worker = true;
    pthread_mutex_unlock(&e->lock);
    e->sync = s;
    loop_submit(e->args.loop, &(struct loop_job){.run = sync_run, .done = sync_done, .arg = s});
}

void engine_leveldb_sync(struct engine_leveldb *e)
{
    if (e->sync != NULL)
        e->sync_again = true;
    else if (!has_failed(e))
        sync_start(e);
}

void engine_leveldb_sync_written(struct engine_leveldb *e)
{
    if (e->reported_sequence > (e->sync != NULL ? e->sync->sequence : e->durable_sequence))
        engine_leveldb_sync(e);
}

void engine_leveldb_count_log(struct engine_leveldb *e, uint64_t bytes)
{
    engine_load_note(&e->jobs.load, loop_now_ns(e->args.loop), bytes);
    e->log_bytes += bytes;
    if (e->log_bytes >= e->args.sync_bytes)
        engine_leveldb_sync_written(e);
}

void engine_leveldb_count_read(struct engine_leveldb *e)
{
    engine_load_note(&e->jobs.load, loop_now_ns(e->args.loop), 0);
}

/* ---- merging ---- */

static bool is_stopping(void *user)
{
    struct engine_leveldb *e = user;
    bool stopping;

    pthread_mutex_lock(&e->lock);
    stopping = e->stopping || e->failed;
    pthread_mutex_unlock(&e->lock);
    return stopping;
}

/* A merge returns no result, but LevelDB fails every write after an error in the background. */
static void check_merge(struct engine_leveldb *e)
{
    leveldb_writebatch_t *nothing = leveldb_writebatch_create();
    char *error = NULL;

    leveldb_write(e->db, e->write_options, nothing, &error);
    leveldb_writebatch_destroy(nothing);
    if (error != NULL)
        fail_with(e, "merge", error);
}

static void merge_run(void *arg)
{
    struct engine_merge *m = arg;
    struct engine_leveldb *e = m->e;
    CLEANUP(freep) char *error = NULL;

    engine_merge_ranges(&(struct engine_merge_args){.db = e->db,
                                                    .table_bytes = table_bytes(e),
                                                    .is_large = e->kv.is_large,
                                                    .is_stopping = is_stopping,
                                                    .user = e},
                        buf_bytes(&m->ranges));
    if (!has_failed(e))
        check_merge(e);
    pthread_mutex_lock(&e->lock);
    m->written_bytes = e->written_bytes;
    pthread_mutex_unlock(&e->lock);
    m->result = engine_sync_dir(&(struct engine_sync_args){.dir = e->path}, &m->sizes, &error);
    pthread_mutex_lock(&e->lock);
    e->merge_in_worker = false;
    pthread_cond_broadcast(&e->sync_ended);
    pthread_mutex_unlock(&e->lock);
}

static void merge_done(void *arg)
{
    struct engine_merge *m = arg;
    struct engine_leveldb *e = m->e;

    buf_fini(&m->ranges);
    if (e != NULL) {
        e->merge = NULL;
        if (m->result == 0) {
            e->disk_bytes = m->sizes.disk_bytes;
            e->measured_bytes = m->written_bytes;
        }
        if (!has_failed(e))
            m->done(m->user);
    }
    free(m);
}

void engine_leveldb_merge(struct engine_leveldb *e, struct buf *ranges, void (*done)(void *user),
                          void *user)
{
    assert(e->merge == NULL);
    e->merge = xcalloc(1, sizeof(*e->merge));
    *e->merge = (struct engine_merge){.e = e, .ranges = *ranges, .done = done, .user = user};
    *ranges = BUF_INIT;
    pthread_mutex_lock(&e->lock);
    e->merge_in_worker = true;
    pthread_mutex_unlock(&e->lock);
    loop_submit(e->args.loop,
                &(struct loop_job){.run = merge_run, .done = merge_done, .arg = e->merge});
}

static void on_sync_timer(void *user)
{
    engine_leveldb_sync(user);
}

/* The writer wrote: report it, and see whether a sync is due. */
static void on_written(void *user)
{
    struct engine_leveldb *e = user;
    uint64_t sequence, bytes;

    engine_leveldb_reopen_if_due(e);
    if (e->db == NULL)
        return;
    pthread_mutex_lock(&e->lock);
    sequence = e->written_sequence;
    bytes = e->written_bytes;
    pthread_mutex_unlock(&e->lock);
    if (sequence == e->reported_sequence)
        return;
    if (e->sync == NULL) {
        if (bytes - e->synced_bytes >= e->args.sync_bytes)
            sync_start(e);
        else if (!loop_timer_active(e->sync_timer))
            loop_timer_start(e->sync_timer, e->args.sync_interval_ms, 0);
    } else {
        /* what this sync does not cover is due later: sync_done sees to it */
        e->sync_again = e->sync_again || bytes - e->synced_bytes >= e->args.sync_bytes;
    }
    report_written(e, sequence);
}

/* ---- the kv_engine table ---- */

static struct engine_leveldb *engine_of(const struct kv_engine *kv)
{
    return (struct engine_leveldb *)CONTAINER_OF(kv, struct engine_leveldb, kv);
}

static void ops_write(struct kv_engine *kv, uint64_t sequence, struct buf *batch)
{
    struct engine_leveldb *e = engine_of(kv);
    struct engine_batch *b = xmalloc(sizeof(*b));
    bool wake;

    assert(sequence > e->handed_sequence);
    assert(batch->len > 0);
    e->handed_sequence = sequence;
    *b = (struct engine_batch){.sequence = sequence,
                               .ops = *batch,
                               .is_fenced = e->fences_next,
                               .is_apart = e->sets_next_apart};
    e->fences_next = e->sets_next_apart = false;
    *batch = BUF_INIT;
    pthread_mutex_lock(&e->lock);
    *e->queue_tail = b;
    e->queue_tail = &b->next;
    wake = e->writer_idle || (e->queued_bytes < GATHER_ENOUGH_BYTES &&
                              e->queued_bytes + b->ops.len >= GATHER_ENOUGH_BYTES);
    e->writer_idle = false;
    e->queued_bytes += b->ops.len;
    e->is_busy = e->jobs.load.write_bytes_before >= BUSY_BYTES_PER_S;
    update_hurried(e);
    if (e->large_bytes == 0 && b->ops.len > ENGINE_QUEUED_BYTES_MAX / 2) {
        e->large_sequence = sequence;
        e->large_bytes = b->ops.len;
    }
    pthread_mutex_unlock(&e->lock);
    if (wake)
        pthread_cond_signal(&e->queue_grew);
}

static void ops_fence(struct kv_engine *kv)
{
    engine_of(kv)->fences_next = true;
}

/* A small store with few writes has cheap merges, so the two flushes would cost more than they save. */
static void ops_set_apart(struct kv_engine *kv)
{
    struct engine_leveldb *e = engine_of(kv);

    e->sets_next_apart = kv->is_large || e->is_busy;
}

static uint64_t ops_written(const struct kv_engine *kv)
{
    struct engine_leveldb *e = engine_of(kv);
    uint64_t sequence;

    pthread_mutex_lock(&e->lock);
    sequence = e->written_sequence;
    pthread_mutex_unlock(&e->lock);
    return sequence;
}

static int ops_get(struct kv_engine *kv, struct bytes key, struct buf *ret)
{
    struct engine_leveldb *e = engine_of(kv);
    char *error = NULL, *value;
    size_t len = 0;

    value = leveldb_get(e->db, e->read_options, (const char *)key.data, key.len, &len, &error);
    if (error != NULL && engine_attempt.has_missed) {
        leveldb_free(error); /* LevelDB keeps no trace of a failed read. */
        return -EAGAIN;
    }
    if (error != NULL) {
        fail_with(e, "read", error);
        return -EIO;
    }
    if (value == NULL)
        return -ENOENT;
    buf_append(ret, value, len);
    leveldb_free(value);
    return 0;
}

static int ops_try_get(struct kv_engine *kv, struct bytes key, struct buf *ret)
{
    int r;

    if (limit_mapped_tables == NULL)
        return -EAGAIN; /* The shared library maps its tables. */
    engine_attempt.is_running = true;
    r = ops_get(kv, key, ret);
    engine_attempt = (struct engine_attempt){0};
    return r;
}

struct kv_engine_iter {
    struct engine_leveldb *e;
    leveldb_iterator_t *it;
    leveldb_readoptions_t *options;
};

static struct kv_engine_iter *ops_iter_new(struct kv_engine *kv, bool fill_cache)
{
    struct kv_engine_iter *it = xmalloc(sizeof(*it));

    it->e = engine_of(kv);
    it->e->iter_count++;
    it->options = leveldb_readoptions_create();
    leveldb_readoptions_set_verify_checksums(it->options, 1);
    leveldb_readoptions_set_fill_cache(it->options, fill_cache);
    /* an iterator is a snapshot by itself: it pins the state of its creation */
    it->it = leveldb_create_iterator(it->e->db, it->options);
    return it;
}

static void ops_iter_free(struct kv_engine_iter *it)
{
    if (it == NULL)
        return;
    leveldb_iter_destroy(it->it);
    leveldb_readoptions_destroy(it->options);
    it->e->iter_count--;
    free(it);
}

static void ops_iter_seek(struct kv_engine_iter *it, struct bytes key)
{
    leveldb_iter_seek(it->it, key.len != 0 ? (const char *)key.data : "", key.len);
}

/* Its creation may open tables, so that is part of the attempt. */
static struct kv_engine_iter *ops_iter_try_at(struct kv_engine *kv, struct bytes key)
{
    struct kv_engine_iter *it;

    if (limit_mapped_tables == NULL)
        return NULL;
    engine_attempt.is_running = true;
    it = ops_iter_new(kv, false);
    ops_iter_seek(it, key);
    if (engine_attempt.has_missed)
        ops_iter_free(TAKE(it));
    engine_attempt = (struct engine_attempt){0};
    return it;
}

static void ops_iter_seek_last(struct kv_engine_iter *it)
{
    leveldb_iter_seek_to_last(it->it);
}

static bool ops_iter_valid(const struct kv_engine_iter *it)
{
    return leveldb_iter_valid(it->it);
}

static void ops_iter_next(struct kv_engine_iter *it)
{
    leveldb_iter_next(it->it);
}

static void ops_iter_prev(struct kv_engine_iter *it)
{
    leveldb_iter_prev(it->it);
}

static struct bytes ops_iter_key(const struct kv_engine_iter *it)
{
    size_t len;
    const char *p = leveldb_iter_key(it->it, &len);

    return bytes_of(p, len);
}

static struct bytes ops_iter_value(const struct kv_engine_iter *it)
{
    size_t len;
    const char *p = leveldb_iter_value(it->it, &len);

    return bytes_of(p, len);
}

static int ops_iter_result(const struct kv_engine_iter *it)
{
    char *error = NULL;

    leveldb_iter_get_error(it->it, &error);
    if (error == NULL)
        return 0;
    fail_with(it->e, "read", error);
    return -EIO;
}

static void ops_submit(struct kv_engine *kv, const struct kv_engine_job *job)
{
    engine_jobs_submit(&engine_of(kv)->jobs, job);
}

static void ops_corrupt(struct kv_engine *kv, const char *text)
{
    struct engine_leveldb *e = engine_of(kv);
    CLEANUP(freep) char *located = xasprintf("%s: %s", e->path, text);

    fail(e, true, located);
}

static const struct kv_engine_ops engine_ops = {
    .write = ops_write,
    .fence = ops_fence,
    .set_apart = ops_set_apart,
    .written = ops_written,
    .get = ops_get,
    .try_get = ops_try_get,
    .iter_new = ops_iter_new,
    .iter_try_at = ops_iter_try_at,
    .iter_free = ops_iter_free,
    .iter_seek = ops_iter_seek,
    .iter_seek_last = ops_iter_seek_last,
    .iter_valid = ops_iter_valid,
    .iter_next = ops_iter_next,
    .iter_prev = ops_iter_prev,
    .iter_key = ops_iter_key,
    .iter_value = ops_iter_value,
    .iter_result = ops_iter_result,
    .submit = ops_submit,
    .corrupt = ops_corrupt,
};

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
        r = sync_dir(e, ENGINE_SYNC_AT_ONCE, sequence, &sizes, ret_error);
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
        e->sync != NULL || e->merge != NULL || !list_empty(&e->jobs.running) || has_failed(e))
        return;
    e->is_reopen_due = false;
    pthread_mutex_lock(&e->db_lock);
    leveldb_close(TAKE(e->db));
    e->kv.is_large = should_be_large(e);
    r = open_db(e, e->written_sequence, &error);
    e->measured_bytes = e->written_bytes;
    pthread_mutex_unlock(&e->db_lock);
    if (r < 0)
        fail(e, r == -EBADMSG, error);
}

int engine_leveldb_open(const struct engine_leveldb_args *args, struct engine_leveldb **ret_engine,
                        char **ret_error)
{
    struct engine_leveldb *e = xcalloc(1, sizeof(*e));
    char *error = NULL;
    pthread_condattr_t attr;
    int r;

    e->kv.ops = &engine_ops;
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
        e->used_bytes = used_bytes(e->db);
        e->level0_files = level0_files(e->db);
        e->written_wake = loop_wake_new(args->loop, "engine written", on_written, e);
        e->sync_timer = loop_timer_new(args->loop, "engine sync", on_sync_timer, e);
        r = -pthread_create(&e->writer, NULL, writer_main, e);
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
    update_hurried(e);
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
    if (e->db != NULL && e->writer_started && !has_failed(e) &&
        sync_dir(e, ENGINE_SYNC_AT_ONCE, e->written_sequence, &sizes, &error) < 0)
        fail(e, false, error);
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
