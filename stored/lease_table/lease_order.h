/*
 * Puts the keys of a large lease in ascending order without one long sort. Each step sorts a short
 * run of them, and a heap of the runs then yields the keys one by one.
 */
#ifndef CONCLAVE_STORED_LEASE_ORDER_H
#define CONCLAVE_STORED_LEASE_ORDER_H

#include <stdbool.h>
#include "lib/util/bytes.h"

struct lease_keys;
struct lease_order;

/* The set is borrowed and must not change. */
struct lease_order *lease_order_new(const struct lease_keys *keys);
void lease_order_free(struct lease_order *o);
/* Sorts a run of up to `max` keys. Returns false if no keys were left to sort. */
bool lease_order_sort(struct lease_order *o, size_t max);
/* Yields the next key once all are sorted. Returns false at the end. */
bool lease_order_next(struct lease_order *o, struct bytes *ret);

#endif
