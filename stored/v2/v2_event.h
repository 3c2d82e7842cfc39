/*
 * What happened to a node of API 2, and the newest of that: the history that `waitIndex` reaches
 * back into. Events are state: equal on every member, kept over restarts.
 */
#ifndef CONCLAVE_STORED_V2_EVENT_H
#define CONCLAVE_STORED_V2_EVENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "stored/v2/v2_node.h"

/* The numbers are on disk. */
enum v2_action {
    V2_GET = 0,
    V2_SET = 1,
    V2_CREATE = 2,
    V2_UPDATE = 3,
    V2_COMPARE_AND_SWAP = 4,
    V2_DELETE = 5,
    V2_COMPARE_AND_DELETE = 6,
    V2_EXPIRE = 7,
    V2_ACTION_COUNT
};
const char *v2_action_name(enum v2_action action);
/* The node is gone: an event of it is one of everything below. */
static inline bool v2_action_removes(enum v2_action action)
{
    return action >= V2_DELETE;
}

struct v2_event {
    enum v2_action action;
    bool is_refresh; /* nobody is told */
    uint64_t index, created;
    struct v2_name *path;
    /* The node as it is since then, and as it was; directories without what is in them. */
    struct v2_node *node; /* of a removal: no value */
    struct v2_node *prev; /* NULL: there was none */
    /* A removed directory with all that was in it, while the event is told; not kept. */
    const struct v2_node *removed;
};
void v2_event_fini(struct v2_event *e, struct v2_garbage *g);
static inline struct bytes v2_event_path(const struct v2_event *e)
{
    return bytes_of(e->path->data, e->path->len);
}

enum { V2_HISTORY_EVENTS = 1000 /* etcd: v2store's eventHistory */ };

struct v2_history {
    struct v2_event *events; /* a ring; NULL while it is empty */
    size_t first, count;
    uint64_t value_bytes; /* of all events, new and previous ones */
};
void v2_history_fini(struct v2_history *h, struct v2_garbage *g);
void v2_history_add(struct v2_history *h, struct v2_event *e, struct v2_garbage *g); /* takes it */
static inline const struct v2_event *v2_history_at(const struct v2_history *h, size_t i)
{
    return &h->events[(h->first + i) % V2_HISTORY_EVENTS];
}
/* Index of the oldest event; 1 when nothing was dropped yet. */
uint64_t v2_history_oldest(const struct v2_history *h);

/* Does whoever waits at `path` hear of it now? Of a removed directory those below it do where a node
 * was. */
bool v2_event_is_for(const struct v2_event *e, struct bytes path, bool recursive);
/* The first event at or after `since` that somebody who begins to wait now is given; NULL: none.
 * since >= v2_history_oldest. */
const struct v2_event *v2_history_find(const struct v2_history *h, struct bytes path,
                                       bool recursive, uint64_t since);

#endif
