/* See request_class.h. */
#include "lib/flow/admission/request_class.h"

#include <assert.h>

enum {
    /* A connection's responses then leave in batches, which saves system calls. */
    QUANTUM_MAX = 160 * REQUEST_BASE_COST,
    SLOWNESS_MAX = 32, /* A stall must not put its victims deep in debt. */
    /* What a flood has waiting per flow: more than one quantum takes. */
    FLOOD_REQUESTS = 4,
    FLOOD_COST = 256 * REQUEST_BASE_COST,
    RESERVE_COST_MAX = 64 * REQUEST_BASE_COST,
    SHARE_PARTS = 1 << 16, /* of a connection's share of the reserve */
};
#define OVERDUE_NS UINT64_C(1000000000)
#define STRICT_OVERDUE_NS UINT64_C(15000000000) /* longer than the usual request timeout */
/* Longer than an election. The backend then gets all requests, so that they time out as usual. */
#define STALLED_NS UINT64_C(3000000000)

void request_class_init(struct request_class *rc, const struct request_class_rules *rules)
{
    *rc = (struct request_class){.rules = *rules};
    window_init(&rc->window, rules->window);
    fair_queue_init(&rc->queue);
    list_init(&rc->in_flight);
}

void request_class_fini(struct request_class *rc)
{
    assert(list_empty(&rc->in_flight) && rc->window.used == 0);
    fair_queue_fini(&rc->queue);
}

static struct ticket *ticket_of(struct fair_item *item)
{
    return CONTAINER_OF(item, struct ticket, item);
}

static void start(struct request_class *rc, struct ticket *t, enum ticket_state state,
                  uint64_t now_ns)
{
    t->state = state;
    t->since_ns = now_ns;
    list_push_back(&rc->in_flight, &t->item.link);
    if (state == TICKET_IN_WINDOW)
        t->probe = window_enter(&rc->window, t->item.cost);
    else
        for (struct flow *f = t->item.flow; f != NULL; f = f->parent)
            f->reserved += t->reserved;
}

/* A client that gives up on all its requests must not fill the cluster's queues. So they count until a
 * later one is served. To find out, one at a time may go. */
static bool has_room(struct request_class *rc, uint64_t now_ns)
{
    struct window *w = &rc->window;

    if (rc->is_paused || (rc->rules.is_strict && w->count > 0 && w->latency.mean_ns >= OVERDUE_NS))
        return false;
    return window_has_room(w, now_ns) &&
           (w->used + rc->abandoned < window_limit(w) ||
            (w->used == 0 && now_ns >= rc->abandoned_since_ns + window_target_ns(w)));
}

bool request_class_try_start(struct request_class *rc, struct ticket *t, uint64_t now_ns)
{
    assert(t->state == TICKET_NONE);
    if (rc->queue.count > 0 || !has_room(rc, now_ns))
        return false;
    start(rc, t, TICKET_IN_WINDOW, now_ns);
    return true;
}

/* No connection, user or address can take all of the reserve, which is an eighth of a large window. */
static bool fits_reserve(const struct fair_item *item)
{
    const struct flow *f = item->flow;

    if (f->bytes != 0 || item->cost > RESERVE_COST_MAX)
        return false;
    for (uint64_t shares = 1; f != NULL; shares++, f = f->parent)
        if (f->reserved >= shares * SHARE_PARTS)
            return false;
    return true;
}

/* The reserve is counted in parts of a share, and a connection is not charged beyond its own. Otherwise
 * an expensive request, or a window that narrows, would use up the shares of other connections. */
static uint64_t parts_of_reserve(const struct request_class *rc, const struct fair_item *item)
{
    uint64_t share = MAX(window_limit(&rc->window) / 32, rc->rules.reserve);
    uint64_t parts = item->cost * SHARE_PARTS / MAX(share, UINT64_C(1)) + 1;

    return share < REQUEST_BASE_COST ? parts : MIN(parts, SHARE_PARTS - item->flow->reserved);
}

static bool overtakes(const struct request_class *rc, const struct flow *user, uint64_t now_ns)
{
    return rc->rules.overtake_ns != 0 && user->bytes != 0 &&
           now_ns - ticket_of(fair_queue_first(user))->since_ns >= rc->rules.overtake_ns;
}

bool request_class_start_or_wait(struct request_class *rc, struct ticket *t,
                                 const uint64_t ids[FAIR_LEVELS], uint64_t now_ns)
{
    t->item.flow = fair_queue_ref(&rc->queue, ids);
    if (fits_reserve(&t->item)) {
        t->reserved = parts_of_reserve(rc, &t->item);
        start(rc, t, TICKET_IN_RESERVE, now_ns);
        return true;
    }
    if (rc->queue.count == 0)
        rc->progress_ns = now_ns;
    t->state = TICKET_WAITING;
    t->since_ns = now_ns;
    fair_queue_push(&rc->queue, &t->item, overtakes(rc, t->item.flow->parent, now_ns));
    return false;
}

static void leave(struct request_class *rc, struct ticket *t, uint64_t latency_ns, bool lingers,
                  uint64_t now_ns)
{
    list_remove(&t->item.link);
    if (t->state == TICKET_IN_RESERVE) {
        for (struct flow *f = t->item.flow; f != NULL; f = f->parent)
            f->reserved -= t->reserved;
        return;
    }
    window_leave(&rc->window,
                 &(struct window_result){
                     .cost = t->state == TICKET_IN_WINDOW ? t->item.cost : 0,
                     .probe = t->probe,
                     .latency_ns = latency_ns,
                     .lingers = lingers,
                     .others_wait = rc->queue.count > 0,
                 },
                 now_ns);
    t->probe = 0;
}

/* They wait for something other than the cluster's queues, such as room under the quota or a lost member. */
static void release_overdue(struct request_class *rc, uint64_t now_ns)
{
    uint64_t overdue_ns = rc->rules.is_strict ? STRICT_OVERDUE_NS : OVERDUE_NS;

    while (!list_empty(&rc->in_flight)) {
        struct ticket *t = LIST_ENTRY(rc->in_flight.next, struct ticket, item.link);

        if (now_ns - t->since_ns < overdue_ns + 4 * rc->window.latency.mean_ns)
            return;
        leave(rc, t, 0, false, now_ns);
        t->state = TICKET_OVERDUE;
    }
}

static bool is_stalled(const struct request_class *rc, uint64_t now_ns)
{
    return !rc->rules.is_strict &&
           now_ns - rc->progress_ns >= STALLED_NS + 4 * rc->window.latency.mean_ns;
}

struct ticket *request_class_next(struct request_class *rc, uint64_t now_ns,
                                  uint64_t *ret_waited_ns)
{
    struct ticket *t;

    if (rc->queue.count == 0)
        return NULL;
    release_overdue(rc, now_ns);
    if (!has_room(rc, now_ns) && !is_stalled(rc, now_ns))
        return NULL;
    t = ticket_of(
        fair_queue_pop(&rc->queue, MIN(rc->window.size.current / 4, (uint64_t)QUANTUM_MAX)));
    *ret_waited_ns = now_ns - t->since_ns;
    start(rc, t, TICKET_IN_WINDOW, now_ns);
    return t;
}

/* Shorter backlogs run empty now and then, and a lone client would pass for its own competitor. */
static bool is_flooded(const struct request_class *rc)
{
    const struct fair_queue *q = &rc->queue;

    return q->count > FLOOD_REQUESTS * q->flows.count &&
           q->root.bytes + q->count * REQUEST_BASE_COST >
               MAX(2 * rc->window.used, FLOOD_COST * q->flows.count);
}

void request_class_note_client(struct request_class *rc, const uint64_t ids[FAIR_LEVELS],
                               uint64_t now_ns)
{
    if (is_flooded(rc) && (ids == NULL || !fair_queue_has(&rc->queue, ids)))
        window_note_light_client(&rc->window, now_ns);
}

void request_class_end(struct request_class *rc, struct ticket *t, enum ticket_end end,
                       uint64_t response_bytes, uint64_t now_ns)
{
    uint64_t latency_ns = end == TICKET_SERVED ? now_ns - t->since_ns : 0;

    assert(t->state != TICKET_NONE);
    if (t->state == TICKET_WAITING) {
        fair_queue_remove(&rc->queue, &t->item);
    } else {
        /* Without the second term, slow requests would take the window from as many quick ones. */
        uint64_t debt = response_bytes +
                        t->item.cost * MIN(latency_ns / WINDOW_SLACK_NS, (uint64_t)SLOWNESS_MAX);

        if (latency_ns != 0)
            rc->progress_ns = now_ns;
        if (end == TICKET_SERVED && t->since_ns > rc->abandoned_since_ns)
            rc->abandoned = 0;
        if (end == TICKET_ABANDONED && t->state == TICKET_IN_WINDOW) {
            rc->abandoned += t->item.cost;
            rc->abandoned_since_ns = MAX(rc->abandoned_since_ns, t->since_ns);
        }
        leave(rc, t, latency_ns, end == TICKET_UNOBSERVED || end == TICKET_ABANDONED, now_ns);
        for (struct flow *f = t->item.flow; f != NULL; f = f->parent)
            f->debt += f->bytes != 0 ? debt : 0;
    }
    if (t->item.flow != NULL)
        fair_queue_unref(&rc->queue, TAKE(t->item.flow));
    t->state = TICKET_NONE;
}
