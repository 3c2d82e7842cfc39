/*
 * The state that the engine_leveldb*.c files share. The fields of struct engine_leveldb are grouped
 * by the thread that may use them; engine_leveldb.c describes the threads.
 */
#ifndef CONCLAVE_STORED_ENGINE_ENGINE_LEVELDB_INTERNAL_H
#define CONCLAVE_STORED_ENGINE_ENGINE_LEVELDB_INTERNAL_H

#include "stored/engine/engine_leveldb.h"

#include <leveldb/c.h>
#include <pthread.h>
#include <stdatomic.h>

#include "lib/util/buf.h"
#include "stored/engine/engine_jobs.h"
#include "stored/engine/engine_sync.h"
#include "stored/engine/kv_engine.h"

enum {
    GATHER_ENOUGH_BYTES = 256 << 10,
    TABLE_BYTES = 1 << 20, /* LevelDB's minimum; a merge may rewrite ten beyond its range */
    LARGE_TABLE_BYTES = 8 << 20,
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

/* leveldb::EnvPosixTestHelper::SetReadOnlyMMapLimit, which only the static library shows. */
extern void
limit_mapped_tables(int count) __asm__("_ZN7leveldb18EnvPosixTestHelper20SetReadOnlyMMapLimitEi")
    __attribute__((weak));

static inline size_t table_bytes(const struct engine_leveldb *e)
{
    return e->kv.is_large ? LARGE_TABLE_BYTES : TABLE_BYTES;
}

/* A store has to halve before it is small again, so that it is not reopened back and forth. */
static inline bool should_be_large(const struct engine_leveldb *e)
{
    return e->disk_bytes >= e->args.large_bytes / (e->kv.is_large ? 2 : 1);
}

/* Recognises LevelDB's errors that no restart fixes. "Invalid argument" means a truncated table. */
static inline bool is_corruption(const char *text)
{
    return strstr(text, "Corruption") != NULL || strstr(text, ".ldb: Invalid argument") != NULL ||
           strstr(text, ".ldb: No such file") != NULL;
}

/* engine_leveldb.c */
void engine_leveldb_fail(struct engine_leveldb *e, bool is_corrupt, const char *text);
bool engine_leveldb_has_failed(struct engine_leveldb *e);
void engine_leveldb_fail_with(struct engine_leveldb *e, const char *doing, char *leveldb_text);
void engine_leveldb_update_hurried(struct engine_leveldb *e);

/* engine_leveldb_writer.c */
unsigned int engine_leveldb_level0_files(leveldb_t *db);
void *engine_leveldb_writer_main(void *arg);

/* engine_leveldb_sync.c */
int engine_leveldb_sync_dir(struct engine_leveldb *e, enum engine_sync_mode mode, uint64_t sequence,
                            struct engine_dir_sizes *ret_sizes, char **ret_error);
uint64_t engine_leveldb_used_bytes(leveldb_t *db);
void engine_leveldb_on_sync_timer(void *user);
void engine_leveldb_on_written(void *user);

/* engine_leveldb_ops.c */
extern const struct kv_engine_ops engine_leveldb_ops;

#endif
