/* See watch_turns.h. */
#include "gatewayd/backend/watch_turns.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum {
    LIGHT_COST = 16 << 10, /* each client gets this per iteration, whatever the budget */
    QUANTUM = 64 << 10,    /* smaller turns would cost more writes to sockets */
};

void watch_turns_init(struct watch_turns *t, struct loop *loop)
{
    *t = (struct watch_turns){.loop = loop, .clients = HMAP_INIT};
    list_init(&t->busy);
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
        list_init(&c->node);
        list_init(&c->queue);
        hmap_put(&t->clients, id, c);
    }
    c->refs++;
    return c;
}

void watch_client_unref(struct watch_turns *t, struct watch_client *c)
{
    if (--c->refs > 0)
        return;
    assert(list_empty(&c->queue));
    assert(list_empty(&c->creators));
    hmap_remove(&t->clients, c->id);
    free(c);
}

bool watch_turns_take(struct watch_turns *t, struct watch_client *c, uint64_t cost)
{
    uint64_t turn = loop_turn_count(t->loop);

    if (t->turn != turn)
        t->spent = 0;
    if (c->turn != turn)
        c->spent = 0;
    t->turn = c->turn = turn;
    if (!list_empty(&c->node) || (t->spent >= WATCH_TURNS_BUDGET && c->spent + cost > LIGHT_COST))
        return false;
    t->spent += cost;
    c->spent += cost;
    return true;
}

void watch_turns_queue(struct watch_turns *t, struct watch_client *c, struct watch_work *work)
{
    list_push_back(&c->queue, &work->node);
    if (!list_empty(&c->node))
        return;
    list_push_back(&t->busy, &c->node);
    c->refs++;
}

bool watch_turns_run(struct watch_turns *t, uint64_t budget,
                     void (*run)(void *user, struct watch_work *work), void *user)
{
    for (uint64_t spent = 0; spent < budget && !list_empty(&t->busy);) {
        struct watch_client *c = LIST_ENTRY(t->busy.next, struct watch_client, node);

        for (uint64_t end = spent + QUANTUM; spent < end && !list_empty(&c->queue);) {
            struct watch_work *work =
                LIST_ENTRY(list_pop_front(&c->queue), struct watch_work, node);

            spent += work->cost;
            run(user, work);
        }
        list_remove(&c->node);
        if (list_empty(&c->queue))
            watch_client_unref(t, c);
        else
            list_push_back(&t->busy, &c->node);
    }
    return !list_empty(&t->busy);
}
