/*
 * What the keyspace asks of a storage engine: an ordered map from bytes to bytes that takes whole
 * batches and writes them behind the caller's back, in order. Engines: engine_leveldb (disk),
 * engine_mem (tests, simulator).
 *
 * - A batch is atomic: after a crash all of it is there or nothing. Batches are numbered by the
 *   caller with a rising sequence. After a crash of the host a batch may be missing although a
 *   later one is there (a hole): the keyspace finds that out by its own chain.
 * - Reads see every batch up to written() and perhaps later ones.
 * - The bytes of a batch: per operation u8 0 (put) or 1 (delete), key, and for a put the value
 *   (wire_put_bytes). Use the two helpers.
 * - A failed write or read check is the engine's to report; the process then ends. The keyspace
 *   passes a negative errno of a read on.
 *
 * Threads: all functions are for the loop thread. A job may also use `get` and iterators, and an
 * iterator may pass from one thread to another.
 */
#ifndef CONCLAVE_STORED_KV_ENGINE_H
#define CONCLAVE_STORED_KV_ENGINE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/wire/wire.h"

struct engine_pace;
struct kv_engine;
struct kv_engine_iter;

/* Jobs without a pace take turns by these, so that a flood of one kind does not hold up the others. */
enum kv_queue {
    KV_QUEUE_READS,
    KV_QUEUE_WATCHES,
    KV_QUEUE_WRITES, /* what entries wait for */
    KV_QUEUE_COUNT,
};

struct kv_engine_job {
    void (*run)(void *arg);  /* on any thread */
    void (*done)(void *arg); /* on the loop thread, at the latest when the engine closes */
    void *arg;
    const bool *cancelled;    /* If it is true before the job begins, `run` is left out. */
    struct engine_pace *pace; /* of the long job that this is a piece of; NULL: it starts at once */
    enum kv_queue queue;
};

struct kv_engine_ops {
    /* Takes the batch (leaves BUF_INIT behind); not empty; sequence above every earlier one. */
    void (*write)(struct kv_engine *e, uint64_t sequence, struct buf *batch);
    /* The next batch survives a crash of the host only if all earlier ones do. It costs an fsync. */
    void (*fence)(struct kv_engine *e);
    /* A hint that the next batch has keys far from those of the batches around it. May be NULL. */
    void (*set_apart)(struct kv_engine *e);
    /* Every batch up to here is visible to get and to new iterators. */
    uint64_t (*written)(const struct kv_engine *e);
    /* Appends the value. 0, -ENOENT, or another negative errno. */
    int (*get)(struct kv_engine *e, struct bytes key, struct buf *ret);
    /* The same, but it returns -EAGAIN instead of waiting for the disk. Only with defers_reads. */
    int (*try_get)(struct kv_engine *e, struct bytes key, struct buf *ret);

    /* An iterator sees the state of its creation, whatever is written later. fill_cache: the
     * pages read are likely to be wanted again. */
    struct kv_engine_iter *(*iter_new)(struct kv_engine *e, bool fill_cache);
    /* A new iterator after iter_seek, or NULL instead of waiting for the disk. Only with defers_reads. */
    struct kv_engine_iter *(*iter_try_at)(struct kv_engine *e, struct bytes key);
    void (*iter_free)(struct kv_engine_iter *it);
    void (*iter_seek)(struct kv_engine_iter *it, struct bytes key); /* first key >= key */
    void (*iter_seek_last)(struct kv_engine_iter *it);
    bool (*iter_valid)(const struct kv_engine_iter *it); /* false: at the end */
    void (*iter_next)(struct kv_engine_iter *it);
    void (*iter_prev)(struct kv_engine_iter *it);
    struct bytes (*iter_key)(const struct kv_engine_iter *it); /* borrowed until it moves */
    struct bytes (*iter_value)(const struct kv_engine_iter *it);
    /* 0, or a negative errno: something was left out. An iterator that is valid may have stepped over
     * what it could not read, so ask before anything relies on what it gave. */
    int (*iter_result)(const struct kv_engine_iter *it);

    /* For moves of an iterator that may take long. An engine without threads may run the whole job
     * within this call. */
    void (*submit)(struct kv_engine *e, const struct kv_engine_job *job);
    /* Reports that the content is not what was written, like a failed read check. Any thread. */
    void (*corrupt)(struct kv_engine *e, const char *text);
};

/* Embedded as the first member of an engine's own struct. */
struct kv_engine {
    const struct kv_engine_ops *ops;
    /* Release 0.1.0 or another program may have written last. It stays so for later opens until
     * a batch has become durable. */
    bool is_foreign;
    bool is_large;     /* Its files exceed ENGINE_LARGE_BYTES. */
    bool defers_reads; /* The loop must leave every read that may wait for the disk to a job. */
};

static inline int kv_engine_try_get(struct kv_engine *e, struct bytes key, struct buf *ret)
{
    return e->defers_reads ? e->ops->try_get(e, key, ret) : e->ops->get(e, key, ret);
}

static inline void kv_engine_submit(struct kv_engine *e, struct kv_engine_job job)
{
    e->ops->submit(e, &job);
}

static inline void kv_batch_put(struct buf *batch, struct bytes key, struct bytes value)
{
    wire_put_u8(batch, 0);
    wire_put_bytes(batch, key);
    wire_put_bytes(batch, value);
}

static inline void kv_batch_delete(struct buf *batch, struct bytes key)
{
    wire_put_u8(batch, 1);
    wire_put_bytes(batch, key);
}

#endif
