/*
 * Sums up the space that each key prefix takes, from the index and the v2 tree, in steps between which
 * entries may be applied. The result is of the revision at which the scan began.
 */
#ifndef CONCLAVE_STORED_KV_USAGE_H
#define CONCLAVE_STORED_KV_USAGE_H

#include <stdbool.h>
#include <stddef.h>

struct buf;
struct kv;
struct kv_usage;

/* The scan holds back compaction above its revision, and must be freed before `kv`. */
struct kv_usage *kv_usage_new(struct kv *kv);
void kv_usage_free(struct kv_usage *u);

/* Reads about `max_items` keys or versions. Returns whether more remain. */
bool kv_usage_step(struct kv_usage *u, size_t max_items);
/* Appends the response of /conclave/space, after the last step. */
void kv_usage_put_json(const struct kv_usage *u, struct buf *out);

#endif
