/*
 * Sorts the keys of a range in bounded memory. A pass offers all keys, and the sort keeps a window:
 * the first of them, in the order asked for, after the last one of the previous window. A limit, or a
 * response that fits the memory, takes one pass. Keys that compare equal stay in key order.
 *
 * All sorts share one budget. Each gets at most half of what is free, so small ones find room.
 */
#ifndef CONCLAVE_STORED_KV_SORT_H
#define CONCLAVE_STORED_KV_SORT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv_entry;

struct kv_sort_budget {
    uint64_t bytes_max, bytes;
};

struct kv_sort_item {
    const struct kv_entry *entry;
    union {
        int64_t number;
        const uint8_t *value;
    };
    uint32_t value_len;
    uint32_t place; /* in key order */
};

/* The caller sets the first three fields, and leaves the others zero. */
struct kv_sort {
    struct kv_sort_budget *budget;
    bool by_value, descends;

    struct kv_sort_item *items; /* NULL: there is no window */
    size_t count, count_max;
    size_t heap_count; /* The items after so many are in their final places. */
    uint64_t bytes, granted_bytes;
    bool has_dropped;
    struct kv_sort_item after; /* entry NULL: none */
};

/* The memory for a window of so many keys, whose values have so many bytes together. */
uint64_t kv_sort_bytes(const struct kv_sort *s, uint64_t count, uint64_t value_bytes);
/* Whether a window that needs so much should wait until another one has ended. */
bool kv_sort_should_wait(const struct kv_sort *s, uint64_t bytes);

/* Begins a window of at least one and at most count_max keys. `after` may be NULL. Values are copied. */
void kv_sort_begin(struct kv_sort *s, uint64_t count_max, uint64_t bytes,
                   const struct kv_sort_item *after);
void kv_sort_offer(struct kv_sort *s, const struct kv_sort_item *item);
/* After the pass, puts up to `max` items in their places. True: all are in order. */
bool kv_sort_finish(struct kv_sort *s, size_t max);
/* Frees the window, if there is one. */
void kv_sort_end(struct kv_sort *s);

#endif
