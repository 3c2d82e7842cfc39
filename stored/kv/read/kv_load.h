/*
 * Reads single records without making the loop wait for the disk. A record that is neither in the
 * value cache nor in the page cache is loaded by a job, and its reader tries again afterwards.
 *
 * A loaded record stays with its reader until that drops it, so the next attempt cannot miss it.
 */
#ifndef CONCLAVE_STORED_KV_LOAD_H
#define CONCLAVE_STORED_KV_LOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "stored/engine/kv_engine.h"

struct kv;
struct kv_version;

/* The records of one reader. It starts as all zeros but for the queue, and must not move while it has any. */
struct kv_loads {
    enum kv_queue queue;
    bool looks_ahead; /* What is read meanwhile does not count as used. */
    struct hmap by_main;
    size_t running_count;
    uint64_t running_bytes;
};

/* Appends the record of a version that the index lists. `keep` also puts it into the value cache.
 * Returns 0, -EAGAIN while it is on the disk, or another negative errno. Without `loads`, no job is
 * started. */
int kv_load_record(struct kv *kv, struct kv_loads *loads, const struct kv_version *v, bool keep,
                   struct buf *ret);
/* The same, but it waits for the disk. It is for a record that kv_load_record has just found. */
int kv_get_record(struct kv *kv, const struct kv_loads *loads, const struct kv_version *v,
                  struct buf *ret);

static inline bool kv_loads_wait(const struct kv_loads *loads)
{
    return loads->running_count > 0;
}
/* Frees the records that have been used, or all that have arrived. */
void kv_loads_drop(struct kv_loads *loads, bool also_unused);
/* Gives up all records, without waiting for them. The struct can be used again. */
void kv_loads_fini(struct kv_loads *loads);

#endif
