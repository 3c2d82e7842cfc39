/* The events of a range of keys within a piece of the log, which a job reads for a watcher. */
#ifndef CONCLAVE_STORED_KV_LOG_PIECE_H
#define CONCLAVE_STORED_KV_LOG_PIECE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv;
struct kv_event;
struct kv_log_piece;

/* Begins at (main, sub), and ends at the latest with revision `last`, which the engine has written.
 * If it begins within a revision, it has no later one. */
struct kv_log_piece *kv_log_piece_new(struct kv *kv, int64_t main, uint32_t sub, int64_t last,
                                      struct bytes key, struct bytes range_end);
/* Does not wait for the job. Accepts NULL. */
void kv_log_piece_free(struct kv_log_piece *piece);
bool kv_log_piece_waits(const struct kv_log_piece *piece);
/* `position` begins as 0. Returns 1 with an event that the piece owns, 0 with only the revision at
 * which the log continues, or a negative errno. */
int kv_log_piece_next(const struct kv_log_piece *piece, size_t *position, struct kv_event *ret);

#endif
