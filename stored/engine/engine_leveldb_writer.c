/*
 * The writer thread. It collects the batches that the loop thread has queued, writes them to
 * LevelDB together, and pauses while writes are throttled.
 */
#include "stored/engine/engine_leveldb_internal.h"

#include <assert.h>
#include <leveldb/c.h>
#include <limits.h>
#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_sync.h"

enum {
    LEVEL0_POLL_BYTES = 1 << 20,   /* written between two looks at the number of level-0 files */
    THROTTLED_BYTES_MAX = 4 << 20, /* of one write; a longer pause would look like a stall */
};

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

unsigned int engine_leveldb_level0_files(leveldb_t *db)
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
    engine_leveldb_fail(e, false, error);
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
        engine_leveldb_fail_with(e, "write", error);
    if (error != NULL || !may_write)
        return;
    if (e->written_bytes + bytes - e->level0_polled_at >= LEVEL0_POLL_BYTES ||
        e->level0_files > 0) {
        e->level0_polled_at = e->written_bytes + bytes;
        level0 = engine_leveldb_level0_files(e->db);
    }
    pthread_mutex_lock(&e->lock);
    e->written_sequence = sequence;
    e->written_bytes += bytes;
    e->queued_bytes -= bytes;
    engine_leveldb_update_hurried(e);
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
    engine_leveldb_update_hurried(e);
    pthread_mutex_unlock(&e->lock);
}

void *engine_leveldb_writer_main(void *arg)
{
    struct engine_leveldb *e = arg;
    struct engine_batch *head;

    while ((head = take_batches(e)) != NULL) {
        uint64_t before = e->written_bytes;

        pthread_mutex_lock(&e->db_lock);
        write_batches(e, head);
        pthread_mutex_unlock(&e->db_lock);
        if (engine_leveldb_has_failed(e))
            break; /* what is queued stays unwritten; close frees it */
        pause_if_throttled(e, e->written_bytes - before);
    }
    return NULL;
}
