/*
 * The versions that the keyspace has at one moment, in revision order: the content of a snapshot.
 *
 * The engine also holds compacted versions that are not erased yet, so the index decides what
 * belongs to the view. Reading ends with two checks that do not depend on the bytes read: all records
 * must have the digest of the extents, and those of the view must be the ones that the index lists.
 *
 * Reading is for any one thread at a time, the rest for the loop thread.
 */
#ifndef CONCLAVE_STORED_KV_VIEW_H
#define CONCLAVE_STORED_KV_VIEW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv;
struct kv_view;

struct kv_viewed {
    int64_t main;
    uint32_t sub;
    struct bytes record; /* borrowed until the next call */
};

/* Outside of a turn. Compaction waits until the view is ready. */
struct kv_view *kv_view_new(struct kv *kv);
void kv_view_free(struct kv_view *v);
/* Reads about max_versions from the index. True: it has read all. */
bool kv_view_prepare(struct kv_view *v, size_t max_versions);
/* Completes the preparation. False until the engine has written the view. */
bool kv_view_ready(struct kv_view *v);

/* The sum of kv_view_list_hash over the view, according to the index; once it is prepared. */
uint64_t kv_view_list_digest(const struct kv_view *v);
uint64_t kv_view_list_hash(int64_t main, uint32_t sub, struct bytes record);

void kv_view_rewind(struct kv_view *v);
/* Returns 1 with a version, 0 at the verified end, or a negative errno. */
int kv_view_next(struct kv_view *v, struct kv_viewed *ret);

#endif
