/*
 * The ordered store under the keyspace: LevelDB, behind a wall (leveldb_* appears in
 * engine_leveldb*.c only). It executes the engine's side of three promises:
 *
 * - Writes never wait. A batch is handed over and taken up by the writer thread, which writes what
 *   has gathered in order as one LevelDB batch (a batch is never split, so it is never half
 *   there). `written` tells on the loop thread up to which sequence reads see everything; what is
 *   above it the caller keeps in memory.
 * - Nothing is synced by LevelDB's own log. engine_leveldb_sync notes the written sequence, syncs
 *   every *.log and then the directory on a worker, and reports `durable`. A log that LevelDB
 *   removed meanwhile had its content synced in a table before (stored/README.md). It
 *   runs by itself every sync_bytes or sync_interval_ms of writes.
 * - A failed write, sync or read check is final: `fatal` is called and no further write happens.
 *
 * Threads: every function is for the loop thread; `fatal` may come from any thread, the other
 * callbacks come on the loop thread, never from inside a call.
 */
#ifndef CONCLAVE_STORED_ENGINE_LEVELDB_H
#define CONCLAVE_STORED_ENGINE_LEVELDB_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/metrics/metrics.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct engine_leveldb;
struct kv_engine;
struct loop;

enum {
    ENGINE_WRITE_BUFFER_BYTES = 2 << 20, /* LevelDB keeps two of them; 4 MiB is not faster here */
    ENGINE_BLOCK_CACHE_BYTES = 1 << 20,  /* values are cached above */
    /* Every table stays open (LevelDB's own maximum). One that is not costs a read thirty times as
     * much, because its index is read again. An open one takes some ten kilobytes. */
    ENGINE_OPEN_FILES_MAX = 50000,
    ENGINE_MERGE_BYTES_MAX = 512 << 10, /* of queued batches into one LevelDB write */
    ENGINE_GATHER_US = 10000,           /* how long a small batch may wait for company */
    ENGINE_SYNC_BYTES = 64 << 20,
    ENGINE_SYNC_INTERVAL_MS = 10000,
    ENGINE_MANIFEST_BYTES = 4 << 20,   /* grows by so much with about 20 GB of writes */
    ENGINE_QUEUED_BYTES_MAX = 4 << 20, /* above it the caller should stop applying */
    /* From this size of the files on, the buffers, the queue and the tables are larger (README.md). */
    ENGINE_LARGE_BYTES = 1 << 30,
    ENGINE_SMALL_FILE_BYTES_MAX = 4 << 20, /* more than the tables and logs of a small store have */
};

struct engine_leveldb_args {
    struct loop *loop;
    const char *path;          /* directory; created when absent; copied */
    bool no_fsync;             /* `durable` follows `written` without any sync */
    bool defers_reads;         /* kv_engine.h */
    uint64_t sync_bytes;       /* 0: ENGINE_SYNC_BYTES */
    uint64_t sync_interval_ms; /* 0: ENGINE_SYNC_INTERVAL_MS */
    uint64_t gather_us;        /* UINT64_MAX: do not wait; 0: ENGINE_GATHER_US */
    size_t write_buffer_bytes; /* makes a table when it is full; 0: ENGINE_WRITE_BUFFER_BYTES */
    uint64_t manifest_bytes;   /* growth at which it is rewritten; 0: ENGINE_MANIFEST_BYTES */
    uint64_t large_bytes;      /* 0: ENGINE_LARGE_BYTES */
    /* Both with growing sequences; `durable` never tells of one that `written` has not told of. */
    void (*written)(void *user, uint64_t sequence);
    void (*durable)(void *user, uint64_t sequence);
    void (*job_ended)(void *user); /* after the `done` of a kv_engine_job; may be NULL */
    void (*fatal)(void *user, const char *text);
    /* Called instead of `fatal` when the files are corrupt. NULL: `fatal` is called then too. */
    void (*corrupt)(void *user, const char *text);
    void *user;
};

/* 0, -EBADMSG for corruption (engine_verify.h; nothing was changed then), or another negative errno; *ret_error is then a text to log
 * (free()). */
int engine_leveldb_open(const struct engine_leveldb_args *args, struct engine_leveldb **ret_engine,
                        char **ret_error);
/* Writes what is queued, syncs it, closes. NULL is fine. No callback but `fatal` comes from it;
 * after it returns everything handed over before is durable (unless no_fsync). */
void engine_leveldb_close(struct engine_leveldb *e);
/* Waits for every kv_engine_job and calls its `done`. Closing does that too. */
void engine_leveldb_finish_jobs(struct engine_leveldb *e);
bool engine_leveldb_jobs_are_ending(const struct engine_leveldb *e); /* See engine_jobs.h. */
/* Reopens LevelDB if that is due and nothing reads it (README.md). The engine tries that after each
 * write. A job that opens one iterator after another calls this between them. */
void engine_leveldb_reopen_if_due(struct engine_leveldb *e);
/* Starts a sync now (one at a time; asked for during one, another follows). */
void engine_leveldb_sync(struct engine_leveldb *e);

/* The same, unless a sync that is running or done covers all that is written. */
void engine_leveldb_sync_written(struct engine_leveldb *e);

/* Counts applied entries toward the next sync. raftd keeps its log back to the durable index, and
 * an entry such as a failed transaction can be large and write almost nothing. */
void engine_leveldb_count_log(struct engine_leveldb *e, uint64_t bytes);
/* Long jobs give way to those entries, and to the clients' reads (engine_pace.h). */
void engine_leveldb_count_read(struct engine_leveldb *e);

/* LevelDB merges the tables of these ranges (engine_merge.h) on a worker, so that what was deleted
 * there takes no room any more; writes and reads continue. Takes the list, which may be empty. One merge
 * runs at a time. `done` comes on the loop thread, unless the engine is closed or has failed. */
void engine_leveldb_merge(struct engine_leveldb *e, struct buf *ranges, void (*done)(void *user),
                          void *user);

/* Has the writer pause for so long per MiB, which leaves LevelDB time to merge. 0: no pauses. */
void engine_leveldb_throttle(struct engine_leveldb *e, uint64_t us_per_mib);

struct engine_leveldb_stats {
    uint64_t queued_bytes; /* handed over, not yet written */
    unsigned int level0_files;
    uint64_t disk_bytes; /* of all files: measured with each sync, plus what was written since */
    uint64_t used_bytes; /* LevelDB's estimate of live data */
    uint64_t memory_bytes;
    uint64_t written_sequence, durable_sequence;
    uint64_t job_wait_ns;                   /* of the pieces of long jobs */
    struct metrics_histogram writes, syncs; /* LevelDB's writes, and what made them durable */
};
void engine_leveldb_get_stats(const struct engine_leveldb *e, struct engine_leveldb_stats *ret);
/* The caller should hand over no more for now; `written` comes when it is better. */
bool engine_leveldb_is_full(const struct engine_leveldb *e);
/* The same for writes that can wait, at an eighth of the limit. */
bool engine_leveldb_is_behind(const struct engine_leveldb *e);
/* Whether writes wait for LevelDB's background work, in any engine of the process. Any thread. */
bool engine_leveldb_is_hurried(void);

/* While this thread is within try_get, a read of a file must fail unless the page cache has its
 * bytes. hook_read.c does that, and sets `has_missed` then. */
struct engine_attempt {
    bool is_running, has_missed;
};
extern _Thread_local struct engine_attempt engine_attempt;

/* The engine as the keyspace sees it (kv_engine.h); lives as long as the engine. */
struct kv_engine *engine_leveldb_kv(struct engine_leveldb *e);

#endif
