/*
 * Schedules the requests of one kind: a window (window.h) in front of the cluster, and a fair queue
 * (fair_queue.h) for what does not fit. A connection without a backlog may pass a full window through
 * a small reserve. While nothing waits, a request costs no lookup and no allocation.
 *
 * It has no clock and no I/O, so the same calls give the same decisions.
 */
#ifndef CONCLAVE_FLOW_REQUEST_CLASS_H
#define CONCLAVE_FLOW_REQUEST_CLASS_H

#include "lib/flow/admission/fair_queue.h"
#include "lib/flow/admission/window.h"

/* Costs are in bytes. A request without any takes the cluster about as long as this many do. */
enum { REQUEST_BASE_COST = 1024 };

struct request_class_rules {
    uint64_t window;  /* at first */
    uint64_t reserve; /* of a connection, at least; below a request's cost, fewer connections fit */
    /* A new connection goes first among those of its user, once the next has waited so long.
     * 0: never. */
    uint64_t overtake_ns;
    /* Its requests may hold up the whole cluster. So a lack of responses does not open the class, and
     * slow ones go one at a time. */
    bool is_strict;
};

enum ticket_state {
    TICKET_NONE,
    TICKET_WAITING,
    TICKET_IN_WINDOW,
    TICKET_IN_RESERVE,
    TICKET_OVERDUE, /* in flight for so long that it no longer counts */
};

/* A request's place in a class. Its owner zeroes it, and sets item.cost and item.bytes. */
struct ticket {
    struct fair_item item;
    uint64_t since_ns; /* of its state */
    uint64_t reserved; /* what it takes of the reserve */
    uint32_t probe;
    enum ticket_state state;
};

enum ticket_end {
    TICKET_SERVED,     /* the cluster has responded */
    TICKET_UNSERVED,   /* it causes no more work, and its time means nothing */
    TICKET_UNOBSERVED, /* its work may go on, but nobody will report the end */
    TICKET_ABANDONED,  /* the same, and that work is probably still ahead of later requests */
};

struct request_class {
    struct request_class_rules rules;
    struct window window;
    struct fair_queue queue;
    struct list in_flight;                  /* oldest first */
    uint64_t progress_ns;                   /* when a request was last served, or the queue began */
    uint64_t abandoned, abandoned_since_ns; /* their cost, and when the newest of them started */
    bool is_paused;                         /* by its owner: nothing enters the window */
};

void request_class_init(struct request_class *rc, const struct request_class_rules *rules);
void request_class_fini(struct request_class *rc); /* all tickets have ended */

/* Returns true if the request may start, because nothing waits and there is room. */
bool request_class_try_start(struct request_class *rc, struct ticket *t, uint64_t now_ns);
/* After request_class_try_start has failed. Returns true if the request may start in the reserve; otherwise it
 * waits. `ids` are those of fair_queue_ref. */
bool request_class_start_or_wait(struct request_class *rc, struct ticket *t,
                                 const uint64_t ids[FAIR_LEVELS], uint64_t now_ns);
/* Returns a waiting request that may start now, or NULL. Call it after request_class_end, and every few
 * milliseconds while any wait. */
struct ticket *request_class_next(struct request_class *rc, uint64_t now_ns,
                                  uint64_t *ret_waited_ns);
/* A client has sent a request of any kind; `ids` is NULL if it did so to another member. Unless it
 * is the flooder, a flood gets a shorter target for a while. */
void request_class_note_client(struct request_class *rc, const uint64_t ids[FAIR_LEVELS],
                               uint64_t now_ns);
/* For a ticket in any state but TICKET_NONE. The response is charged to its flow. */
void request_class_end(struct request_class *rc, struct ticket *t, enum ticket_end end,
                       uint64_t response_bytes, uint64_t now_ns);

#endif
