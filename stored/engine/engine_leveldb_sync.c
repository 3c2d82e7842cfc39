/*
 * Tells the engine's owner which batches are written and which are durable. To make batches
 * durable, a worker syncs LevelDB's files (engine_sync.h) and measures their sizes. Only one sync
 * runs at a time.
 */
#include "stored/engine/engine_leveldb_internal.h"

#include <assert.h>
#include <leveldb/c.h>
#include <pthread.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_merge.h"
#include "stored/engine/engine_sync.h"

/* `sequence` has been written. Any thread. */
int engine_leveldb_sync_dir(struct engine_leveldb *e, enum engine_sync_mode mode, uint64_t sequence,
                            struct engine_dir_sizes *ret_sizes, char **ret_error)
{
    return engine_sync_dir(
        &(struct engine_sync_args){.dir = e->path,
                                   .mode = e->args.no_fsync ? ENGINE_SYNC_NOTHING : mode,
                                   .manifest_number = e->manifest_number,
                                   .writes_synced = !e->kv.is_foreign || sequence > 0},
        ret_sizes, ret_error);
}

uint64_t engine_leveldb_used_bytes(leveldb_t *db)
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

    s->result = engine_leveldb_sync_dir(e, s->is_urgent ? ENGINE_SYNC_AT_ONCE : ENGINE_SYNC_GENTLY,
                                        s->sequence, &s->sizes, &error);
    s->used_bytes = engine_leveldb_used_bytes(e->db);
    s->memory_bytes = memory_bytes(e->db);
    s->took_ns = loop_clock_ns() - started;
    if (s->result != 0)
        engine_leveldb_fail(e, false, error);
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
    else if (!engine_leveldb_has_failed(e))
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

void engine_leveldb_on_sync_timer(void *user)
{
    engine_leveldb_sync(user);
}

/* The writer wrote: report it, and see whether a sync is due. */
void engine_leveldb_on_written(void *user)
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
