/*
 * A round-robin queue: each client has a queue of its own, and the clients are served in rotation.
 * So a client with a long backlog delays another client by one service, not by its whole backlog.
 *
 * The caller embeds the queues and the items in its own structs, so nothing here allocates, and each
 * operation takes constant time. The caller also decides how much one service is:
 *
 *     while (has_room() && (q = rr_pop(&rr)) != NULL) {
 *         serve(rr_queue_pop(q));
 *         rr_requeue(&rr, q);
 *     }
 *
 * To skip a client that cannot be served now, requeue it into a second, local round_robin. Afterwards
 * rr_prepend returns the skipped clients to the front, so that they do not lose their places.
 */
#ifndef CONCLAVE_FLOW_ROUND_ROBIN_H
#define CONCLAVE_FLOW_ROUND_ROBIN_H

#include <stdbool.h>
#include "lib/util/containers/list.h"

struct round_robin {
    struct list queues; /* the next one first */
};

/* The items of one client. An item is a `struct list` in the caller's struct. */
struct rr_queue {
    struct list node;
    struct list items; /* the next one first */
};

static inline void rr_init(struct round_robin *rr)
{
    list_init(&rr->queues);
}

static inline void rr_queue_init(struct rr_queue *q)
{
    list_init(&q->node);
    list_init(&q->items);
}

static inline bool rr_is_empty(const struct round_robin *rr)
{
    return list_empty(&rr->queues);
}

static inline bool rr_queue_is_empty(const struct rr_queue *q)
{
    return list_empty(&q->items);
}

/* Whether the queue has a place in a rotation. */
static inline bool rr_queue_has_place(const struct rr_queue *q)
{
    return !list_empty(&q->node);
}

/* Appends the item to its queue. A queue without a place gets the last one. */
static inline void rr_push(struct round_robin *rr, struct rr_queue *q, struct list *item)
{
    list_push_back(&q->items, item);
    if (!rr_queue_has_place(q))
        list_push_back(&rr->queues, &q->node);
}

static inline void rr_leave(struct rr_queue *q)
{
    list_remove(&q->node);
}

/* Removes any item. A queue that becomes empty loses its place. */
static inline void rr_remove(struct rr_queue *q, struct list *item)
{
    list_remove(item);
    if (rr_queue_is_empty(q))
        rr_leave(q);
}

/* The queue to serve next, which keeps its place. NULL: there is none. */
static inline struct rr_queue *rr_first(const struct round_robin *rr)
{
    return rr_is_empty(rr) ? NULL : LIST_ENTRY(rr->queues.next, struct rr_queue, node);
}

/* Like rr_first, but the queue has no place until rr_requeue or rr_push gives it a new one. */
static inline struct rr_queue *rr_pop(struct round_robin *rr)
{
    struct rr_queue *q = rr_first(rr);

    if (q != NULL)
        rr_leave(q);
    return q;
}

/* Moves the queue to the last place of `rr`. An empty queue only loses its place. */
static inline void rr_requeue(struct round_robin *rr, struct rr_queue *q)
{
    rr_leave(q);
    if (!rr_queue_is_empty(q))
        list_push_back(&rr->queues, &q->node);
}

/* Moves all queues of `skipped` to the front of `rr`, in their order. */
static inline void rr_prepend(struct round_robin *rr, struct round_robin *skipped)
{
    list_move_all(rr->queues.next, &skipped->queues);
}

/* The queue must have an item. */
static inline struct list *rr_queue_first(const struct rr_queue *q)
{
    return q->items.next;
}

/* Removes the first item, and returns it or NULL. The queue keeps its place, even if it is now empty. */
static inline struct list *rr_queue_pop(struct rr_queue *q)
{
    return list_pop_front(&q->items);
}

#endif
