/*
 * A set of versions that are added in any order, and read in revision order.
 *
 * They are divided as the log's extents are. Each part is sorted when it is reached, which takes
 * a short time and no further memory, and is freed when it has been passed for the last time.
 */
#ifndef CONCLAVE_STORED_KV_LISTING_H
#define CONCLAVE_STORED_KV_LISTING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kv_cell;
struct kv_extents;

struct kv_listing {
    int64_t *last_mains; /* of each part */
    struct kv_listing_part *parts;
    size_t count;
};

/* Starts as all zeros, except for `consumes`. */
struct kv_listing_cursor {
    size_t part, at;
    bool consumes; /* No other cursor will follow. */
};

void kv_listing_init(struct kv_listing *l, const struct kv_extents *x);
void kv_listing_fini(struct kv_listing *l);
void kv_listing_add(struct kv_listing *l, const struct kv_cell *cell);
/* The version at the cursor, or NULL at the end. The caller passes it with `at++`. */
const struct kv_cell *kv_listing_peek(struct kv_listing *l, struct kv_listing_cursor *c);

#endif
