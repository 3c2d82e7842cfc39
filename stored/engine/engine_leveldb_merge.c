/*
 * Runs a LevelDB compaction of key ranges (engine_merge.h) on a worker, and reports the result on
 * the loop thread.
 */
#include "stored/engine/engine_leveldb_internal.h"

#include <assert.h>
#include <leveldb/c.h>
#include <pthread.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_merge.h"
#include "stored/engine/engine_sync.h"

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
        engine_leveldb_fail_with(e, "merge", error);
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
    if (!engine_leveldb_has_failed(e))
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
        if (!engine_leveldb_has_failed(e))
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
