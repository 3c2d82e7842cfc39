/*
 * Reads records from the engine into the holes of a response, either at once or in a job of the
 * engine, so that the loop does not wait for the disk.
 */
#ifndef CONCLAVE_STORED_KV_FETCH_H
#define CONCLAVE_STORED_KV_FETCH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct kv_engine;
struct kv_engine_iter;
struct kv_fetch;

struct kv_hole {
    int64_t main;
    uint32_t sub, size;
    size_t offset;
};

/* Puts the iterator on the hole's record. `is_near`: that lies a few steps ahead. Returns 0, or a
 * negative errno after it has reported the failure. */
int kv_fetch_seek(struct kv_engine *engine, struct kv_engine_iter *it, const struct kv_hole *hole,
                  bool is_near);
/* The holes ascend by revision, and their offsets count from `base`. Any thread. */
int kv_fetch_now(struct kv_engine *engine, struct kv_engine_iter *it, const struct kv_hole *holes,
                 size_t count, uint8_t *base);

/* Takes the bytes of `out` from `from` on, and fills their holes in a job. */
struct kv_fetch *kv_fetch_new(struct kv_engine *engine, const struct kv_hole *holes, size_t count,
                              struct buf *out, size_t from);
bool kv_fetch_waits(const struct kv_fetch *f);
/* Appends the bytes once the job has ended. Returns 0 or a negative errno. */
int kv_fetch_take(const struct kv_fetch *f, struct buf *out);
/* Does not wait for the job. Accepts NULL. */
void kv_fetch_free(struct kv_fetch *f);

#endif
