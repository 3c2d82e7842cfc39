/*
 * Implements the operations of kv_engine.h on LevelDB: queuing a batch for the writer thread,
 * reading a key, and iterating.
 */
#include "stored/engine/engine_leveldb_internal.h"

#include <assert.h>
#include <errno.h>
#include <leveldb/c.h>
#include <pthread.h>
#include <stdlib.h>

#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_jobs.h"
#include "stored/engine/kv_engine.h"

enum {
    BUSY_BYTES_PER_S = 4 << 20,
};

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
    engine_leveldb_update_hurried(e);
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
        engine_leveldb_fail_with(e, "read", error);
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
    engine_leveldb_fail_with(it->e, "read", error);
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

    engine_leveldb_fail(e, true, located);
}

const struct kv_engine_ops engine_leveldb_ops = {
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
