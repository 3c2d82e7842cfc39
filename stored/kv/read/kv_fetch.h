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

struct kv;
struct kv_engine;
struct kv_fetch;
struct kv_loan;

struct kv_hole {
    int64_t main;
    uint32_t sub, size;
    size_t offset;
};

/* The holes ascend by revision, and their offsets count from `base`. Returns 0, -EAGAIN if the
 * engine wants a job for them, or another negative errno after it has reported the failure. */
int kv_fetch_now(struct kv_engine *engine, const struct kv_hole *holes, size_t count,
                 uint8_t *base);

/* Lends the record of that hole if that takes no wait for the disk. Otherwise a job has to. */
bool kv_fetch_lend_now(struct kv_engine *engine, const struct kv_hole *hole, struct kv_loan *ret);

/* Takes the bytes of `out` from `from` on, whose holes a job will fill. The record of `lent` is
 * not copied. That hole lies behind the others, or has the size 0. */
struct kv_fetch *kv_fetch_new(struct kv *kv, const struct kv_hole *holes, size_t count,
                              struct kv_hole lent, struct buf *out, size_t from);
bool kv_fetch_waits(const struct kv_fetch *f);
/* Starts the job. Once that has ended, it appends the bytes, and sets the loan if a record is lent.
 * Returns 0, -EAGAIN until then, or another negative errno. */
int kv_fetch_take(struct kv_fetch *f, struct buf *out, struct kv_loan *ret_loan);
/* Does not wait for the job. Accepts NULL. */
void kv_fetch_free(struct kv_fetch *f);

#endif
