/*
 * The state that watches.c, watches_receive.c and watches_schedule.c share. The functions that run
 * for every delivered event are inline.
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_WATCHES_INTERNAL_H
#define CONCLAVE_GATEWAYD_BACKEND_WATCHES_INTERNAL_H

#include "gatewayd/backend/watches.h"

#include <stdlib.h>

#include "gatewayd/backend/large_events.h"
#include "gatewayd/backend/watch_turns.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"

enum {
    KEEP_BYTES = 1 << 20,   /* of buffers, between messages */
    SHARE_BYTES = 64 << 10, /* events of one response that are not copied for each watcher */
};

/* Numbers in use and free ones. */
struct numbers {
    void **slots;
    uint32_t cap, used; /* slots below `used` were given out at least once */
    uint32_t *free;
    uint32_t free_count, free_cap;
};

struct watches_stream {
    struct watches *ws;
    const struct watches_ops *ops; /* NULL: closed, stored has not confirmed it yet */
    void *user;
    uint32_t number;
    bool known; /* to the stored of this link */
    struct watch_client *client;
    struct list watchers;
    struct watcher *unsent;   /* the first such one; those after it are unsent too */
    struct list creator_node; /* in client.creators */
    uint32_t creating_count;  /* sent, and not yet answered */
    struct list touched_node; /* in ws.touched */
    uint64_t received_units, acked_units;
    uint64_t received_events, pending_events;
};

/* An event of WATCH_EVENTS. */
struct table_entry {
    int64_t revision;
    uint32_t offset, len; /* in the message */
};

struct watches {
    struct watch_turns turns;
    struct backend **backend;
    struct loop_hook *flush_hook;
    struct list touched;
    struct numbers watchers, streams;
    bool linked;
    int64_t head; /* of this link: watchers that are not behind have got everything up to here */
    int64_t revision; /* the newest one heard of */
    uint64_t watcher_count, stream_count, behind_count, events_total, pending_events;
    /* decoding WATCH_EVENTS */
    struct table_entry *table;
    size_t table_cap;
    struct buf joined, ids;
    struct large_events *large;
};

static inline void *number_find(const struct numbers *n, uint64_t number)
{
    return number < n->used ? n->slots[number] : NULL;
}

static inline void set_behind(struct watcher *w, bool behind)
{
    w->stream->ws->behind_count += behind;
    w->stream->ws->behind_count -= w->behind;
    w->behind = behind;
}

static inline void drop_partial(struct watcher *w)
{
    large_place_free(w->partial);
    w->partial = NULL;
}

static inline void touch(struct watches_stream *s)
{
    if (s->ops == NULL)
        return;
    if (list_empty(&s->touched_node))
        list_push_back(&s->ws->touched, &s->touched_node);
    loop_hook_arm(s->ws->flush_hook);
}

static inline void set_pending(struct watches_stream *s, uint64_t events)
{
    s->ws->pending_events += events - s->pending_events;
    s->pending_events = events;
}

static inline void count_events(struct watches_stream *s, uint64_t events)
{
    s->received_events += events;
    s->ws->events_total += events;
    set_pending(s, s->pending_events + events);
}

/* watches.c */
void watches_free_watcher(struct watcher *w);
void watches_send_unsent(struct watches *ws, struct watch_client *c);
void watches_report_canceled(struct watcher *w, int outcome, int64_t compact_revision);
void watches_stream_free(struct watches_stream *s);

/* watches_receive.c */
void watches_deliver_group(struct watches *ws, const uint8_t *body, const struct table_entry *table,
                           const struct proto_watch_group *group);
void watches_log_malformed(uint16_t type);
void watches_take_message(struct watches *ws, uint16_t type, uint64_t id, struct bytes body);

/* watches_schedule.c */
void watches_drop_deferred(void *user, struct watch_work *work);
void watches_run_deferred(void *user, struct watch_work *work);
void watches_on_message(void *user, uint16_t type, uint64_t id, struct bytes body);
void watches_on_flush(void *user);

#endif
