/*
 * A weighted fair queue with three levels: addresses get equal shares, and so do the users of an
 * address and the connections of a user. One connection's items keep their order.
 *
 * Each flow has a virtual finish time, and the earliest goes first. So a cheap item of a flow without
 * a backlog overtakes all backlogs. Deficit round robin would make it wait for a whole round, which is
 * long if a thousand connections each have a large item.
 */
#ifndef CONCLAVE_FLOW_FAIR_QUEUE_H
#define CONCLAVE_FLOW_FAIR_QUEUE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"

enum { FAIR_LEVELS = 3 };

/* The root, an address, a user or a connection. It exists while it is referenced. */
struct flow {
    struct flow *parent; /* NULL: the root */
    uint64_t bytes;      /* of the items that wait in it */
    uint64_t reserved;   /* the queue's user counts here */
    uint64_t debt;       /* cost that its user found out later; it delays the flow's next item */
    size_t refs;
    struct list items; /* of a connection, oldest first */

    /* The rest is private. */
    uint64_t id, start, finish;
    uint64_t clock;     /* the virtual time of its children */
    struct flow **heap; /* the children with items, by their finish times */
    size_t heap_count, heap_cap, heap_index;
};

struct fair_item {
    struct list link;
    struct flow *flow; /* a connection */
    uint64_t cost;
    uint64_t bytes; /* of memory; not 0 */
};

struct fair_queue {
    struct flow root;
    struct hmap flows;
    size_t count; /* of items */
};

void fair_queue_init(struct fair_queue *q);
void fair_queue_fini(struct fair_queue *q); /* no flow may be referenced */

/* References a connection. Each of `ids` must be a hash that also covers those before it. */
struct flow *fair_queue_ref(struct fair_queue *q, const uint64_t ids[FAIR_LEVELS]);
void fair_queue_unref(struct fair_queue *q, struct flow *connection);
bool fair_queue_has(const struct fair_queue *q, const uint64_t ids[FAIR_LEVELS]);

/* If it `overtakes`, a connection without items goes before all others of its user. */
void fair_queue_push(struct fair_queue *q, struct fair_item *item, bool overtakes);
void fair_queue_remove(struct fair_queue *q, struct fair_item *item);
/* Removes the next item. A flow with a backlog stays in front for a cost of `quantum`. */
struct fair_item *fair_queue_pop(struct fair_queue *q, uint64_t quantum);
/* The next item of `flow`, which must have one. */
struct fair_item *fair_queue_first(const struct flow *flow);
/* The newest item of the address, user and connection with the most bytes. */
struct fair_item *fair_queue_last_of_longest(const struct fair_queue *q);

#endif
