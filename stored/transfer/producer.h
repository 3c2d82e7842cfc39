/*
 * Produces a stream on workers, at the pace of long jobs (engine/engine_pace.h) and one piece ahead
 * of whoever takes it.
 */
#ifndef CONCLAVE_STORED_TRANSFER_PRODUCER_H
#define CONCLAVE_STORED_TRANSFER_PRODUCER_H

#include <stdbool.h>
#include <stddef.h>

#include "lib/util/buf.h"

struct kv_engine;
struct producer;

struct producer_args {
    struct kv_engine *engine;
    /* On a worker. Returns 1 if there is more, 0 at the end, or a negative errno. */
    int (*step)(void *source, size_t max_bytes, struct buf *out);
    void (*free)(void *source); /* on the loop, once no step runs */
    void *source;
};

/* No step runs before the first producer_next. */
struct producer *producer_new(const struct producer_args *args);
/* Does not wait for the worker. */
void producer_free(struct producer *p);
/* Clients wait for the end of the stream, so its pieces follow each other without pauses. */
void producer_hurry(struct producer *p);
/* Returns 1 with a part, which is borrowed until the next call; 0 if none is ready, and a turn
 * follows when one is; or a negative errno. */
int producer_next(struct producer *p, size_t max_bytes, struct bytes *ret_part);
/* Whether the last part has been taken. */
bool producer_has_ended(const struct producer *p);

#endif
