/* See watch_turns.h. */
#include "gatewayd/backend/watch_turns.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum {
    LIGHT_COST = 16 << 10, /* each client gets this per iteration, whatever the budget */
    QUANTUM = 64 << 10,    /* smaller quanta would cost more writes to sockets */
};

void watch_turns_init(struct watch_turns *t, struct loop *loop)
{
    *t = (struct watch_turns){.loop = loop, .clients = HMAP_INIT};
    rr_init(&t->busy);
}

void watch_turns_fini(struct watch_turns *t)
{
    assert(t->clients.count == 0);
    hmap_fini(&t->clients);
}

struct watch_client *watch_client_ref(struct watch_turns *t, uint32_t id)
{
    struct watch_client *c = hmap_get(&t->clients, id);

    if (c == NULL) {
        c = xcalloc(1, sizeof(*c));
        c->id = id;
        list_init(&c->creators);
        rr_queue_init(&c->queue);
        hmap_put(&t->clients, id, c);
    }
    c->refs++;
    return c;
}

void watch_client_unref(struct watch_turns *t, struct watch_client *c)
{
    if (--c->refs > 0)
        return;
    assert(rr_queue_is_empty(&c->queue));
    assert(list_empty(&c->creators));
    hmap_remove(&t->clients, c->id);
    free(c);
}

bool watch_turns_take(struct watch_turns *t, struct watch_client *c, uint64_t cost)
{
    uint64_t iteration = loop_turn_count(t->loop);

    if (rr_queue_has_place(&c->queue) ||
        (time_slice_used(&t->slice, iteration) >= WATCH_TURNS_BUDGET &&
         time_slice_used(&c->slice, iteration) + cost > LIGHT_COST))
        return false;
    time_slice_charge(&t->slice, iteration, cost);
    time_slice_charge(&c->slice, iteration, cost);
    return true;
}

void watch_turns_queue(struct watch_turns *t, struct watch_client *c, struct watch_work *work)
{
    if (!rr_queue_has_place(&c->queue))
        c->refs++;
    t->queued_total++;
    rr_push(&t->busy, &c->queue, &work->node);
}

bool watch_turns_run(struct watch_turns *t, uint64_t budget,
                     void (*run)(void *user, struct watch_work *work), void *user)
{
    for (uint64_t spent = 0; spent < budget && !rr_is_empty(&t->busy);) {
        struct watch_client *c = CONTAINER_OF(rr_first(&t->busy), struct watch_client, queue);

        for (uint64_t end = spent + QUANTUM; spent < end && !rr_queue_is_empty(&c->queue);) {
            struct watch_work *work = LIST_ENTRY(rr_queue_pop(&c->queue), struct watch_work, node);

            spent += work->cost;
            run(user, work);
        }
        rr_requeue(&t->busy, &c->queue);
        if (rr_queue_is_empty(&c->queue))
            watch_client_unref(t, c);
    }
    return !rr_is_empty(&t->busy);
}
