/*
 * A queue of lines, and the thread that writes it out in batches. Adding a line takes a lock
 * that is never held during I/O. What cannot be written is tried again until the queue is freed.
 *
 * A pump of lib/log would cost a system call per line, and its pipe may take half a line.
 */
#ifndef CONCLAVE_AUDIT_QUEUE_H
#define CONCLAVE_AUDIT_QUEUE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct audit_queue;
struct loop_wake;

/* `path` NULL: the journal. With `on_written`, which is borrowed until audit_queue_free, lines are
 * synced without a delay, and it is sent after each batch. Returns 0 or a negative errno. */
int audit_queue_new(const char *path, struct loop_wake *on_written, struct audit_queue **ret);
/* Waits up to two seconds for the rest to be written. Returns about how many lines were not. */
uint64_t audit_queue_free(struct audit_queue *q);

/* Whole lines. The caller bounds the queue. */
void audit_queue_add(struct audit_queue *q, struct bytes lines);
uint64_t audit_queue_written(const struct audit_queue *q);     /* bytes, of all that were added */
void audit_queue_reopen(struct audit_queue *q);                /* any thread */
bool audit_queue_is_low_on_space(const struct audit_queue *q); /* as of the last synced batch */
/* The errno for which the output cannot be written at present, or 0. */
int audit_queue_error(const struct audit_queue *q);
/* The errno for which the file could not be reopened, once; the old file stays in use. */
int audit_queue_take_reopen_error(struct audit_queue *q);

#endif
