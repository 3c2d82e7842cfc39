/*
 * The versions that the keyspace has at one moment, in revision order: the content of a snapshot, or
 * what a hash covers.
 *
 * The engine also holds compacted versions that are not erased yet, so the index decides what
 * belongs to the view. Two checks do not depend on the bytes read: each extent must have its digest,
 * and the versions of the view must be the ones that the index lists.
 *
 * A view is read once, in pieces. It keeps no file between them. Instead it holds the extents that
 * it has not read yet, which are then not erased, so what it has passed can be freed. A view that
 * may not hold extents (kv_reclaim_may_hold) keeps one iterator, and with it all files of its time.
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

enum kv_view_purpose {
    KV_VIEW_STREAM,
    KV_VIEW_FILE, /* It also offers kv_view_next_size. */
};

struct kv_viewed {
    int64_t main;
    uint32_t sub;
    bool is_delete;
    struct bytes record; /* borrowed until the next call */
};

/* Outside of a turn. Compaction waits until the view is ready. */
struct kv_view *kv_view_new(struct kv *kv, enum kv_view_purpose purpose);
/* Has the versions above `compact_revision` up to `revision`, and those below that a read at
 * `seen_revision` sees. The caller has kept them from compaction, and no ending is under way. */
struct kv_view *kv_view_new_hashed(struct kv *kv, int64_t compact_revision, int64_t revision,
                                   int64_t seen_revision);
void kv_view_free(struct kv_view *v);
/* Reads about max_versions from the index. True: it has read all. */
bool kv_view_prepare(struct kv_view *v, size_t max_versions);
/* Whether it is prepared, and kv_view_ready would be false. */
bool kv_view_waits(const struct kv_view *v);
/* Completes the preparation. False until the engine has written the view. */
bool kv_view_ready(struct kv_view *v);

/* According to the index, once the view is prepared. A hashed view has none. */
struct kv_view_totals {
    uint64_t count, record_bytes;
    uint64_t list_digest; /* the sum of kv_view_list_hash */
};
struct kv_view_totals kv_view_totals(const struct kv_view *v);
uint64_t kv_view_list_hash(int64_t main, uint32_t sub, struct bytes record);

/* Walks the versions without the engine, before they are read. The record has only its length. */
bool kv_view_next_size(struct kv_view *v, struct kv_viewed *ret);

/* A piece reads about max_bytes from the engine. */
void kv_view_begin_piece(struct kv_view *v, size_t max_bytes);
/* Returns 1 with a version, -EAGAIN at the end of the piece, 0 at the verified end of the view, or
 * another negative errno. */
int kv_view_next(struct kv_view *v, struct kv_viewed *ret);
void kv_view_end_piece(struct kv_view *v);

#endif
