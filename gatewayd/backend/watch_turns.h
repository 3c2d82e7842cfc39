/*
 * Shares this process's time among the clients of watches.
 *
 * One small message from stored can stand for megabytes of responses. Each iteration of the loop
 * therefore has a budget. Beyond it, the work for a busy client waits in that client's queue, in
 * order, and the queues are served round robin. To the client that is just a slower link to stored,
 * and the credit of its streams bounds its queue. Costs are in proto_watch_units.
 */
#ifndef CONCLAVE_GATEWAYD_WATCH_TURNS_H
#define CONCLAVE_GATEWAYD_WATCH_TURNS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/flow/round_robin.h"
#include "lib/flow/time_slice.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"

enum { WATCH_TURNS_BUDGET = 256 << 10 }; /* up to a millisecond */

struct loop;

struct watch_work {
    struct list node;
    uint64_t cost;
};

struct watch_client {
    uint32_t id;
    /* These belong to the files that implement watches.h. */
    uint32_t watcher_count, creating_count, progress_count;
    struct list creators; /* the streams with watchers that stored has not been sent */

    /* The rest is private. */
    size_t refs;
    struct rr_queue queue;
    struct time_slice slice;
};

struct watch_turns {
    struct loop *loop;
    struct hmap clients;
    struct round_robin busy; /* holds a reference to each of its clients */
    struct time_slice slice;
    uint64_t queued_total;
};

void watch_turns_init(struct watch_turns *t, struct loop *loop);
void watch_turns_fini(struct watch_turns *t); /* no client may be referenced */

struct watch_client *watch_client_ref(struct watch_turns *t, uint32_t id);
void watch_client_unref(struct watch_turns *t, struct watch_client *c);

/* Returns true if the work may be done now. Otherwise the caller queues it. */
bool watch_turns_take(struct watch_turns *t, struct watch_client *c, uint64_t cost);
void watch_turns_queue(struct watch_turns *t, struct watch_client *c, struct watch_work *work);
/* Passes queued work of about `budget` to `run`, which then owns it. Returns whether more waits. */
bool watch_turns_run(struct watch_turns *t, uint64_t budget,
                     void (*run)(void *user, struct watch_work *work), void *user);

#endif
