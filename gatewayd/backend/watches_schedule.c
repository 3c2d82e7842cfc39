/*
 * Decides when each watch message from stored is processed, so that a client with many events
 * cannot delay the other clients.
 *
 * A message is processed at once if its client has budget left in this event-loop iteration.
 * Otherwise it is copied and queued for that client. A message with events for several clients is
 * first cut into runs, each of which belongs to one client.
 */
#include "gatewayd/backend/watches_internal.h"

#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/watch_turns.h"
#include "lib/loop/loop.h"
#include "lib/proto/watch.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"

enum {
    MESSAGE_COST = 256,      /* of a message without events */
    RUN_COST_MAX = 64 << 10, /* of deliveries that are done or queued as one */
    PROGRESS_MAX = 4096,     /* waiting responses; no credit bounds them */
};

/* A message from stored that waits for its client's turn. */
struct deferred {
    struct watch_work work;
    struct watch_client *client;
    uint16_t type;
    uint64_t id;
    struct shared_bytes *body;
    /* Of WATCH_EVENTS it is only one run of a group, whose lists are in `body`. */
    struct shared_bytes *table;
    struct proto_watch_group run;
};

static struct watch_client *client_of_watcher(const struct watches *ws, uint64_t number)
{
    const struct watcher *w = number_find(&ws->watchers, number);

    return w != NULL ? w->stream->client : NULL;
}

static void defer(struct watches *ws, struct watch_client *c, const struct deferred *d)
{
    struct deferred *copy = xmemdup(d, sizeof(*d));

    copy->client = c;
    c->progress_count += d->type == PROTO_WATCH_PROGRESSED;
    watch_turns_queue(&ws->turns, c, &copy->work);
    loop_hook_arm(ws->flush_hook);
}

void watches_drop_deferred(void *user, struct watch_work *work)
{
    struct deferred *d = CONTAINER_OF(work, struct deferred, work);

    d->client->progress_count -= d->type == PROTO_WATCH_PROGRESSED;
    shared_bytes_unref(d->body);
    shared_bytes_unref(d->table);
    free(d);
}

void watches_run_deferred(void *user, struct watch_work *work)
{
    struct deferred *d = CONTAINER_OF(work, struct deferred, work);

    if (d->type == PROTO_WATCH_EVENTS)
        watches_deliver_group(user, d->body->data, (const void *)d->table->data, &d->run);
    else
        watches_take_message(user, d->type, d->id, shared_bytes_get(d->body));
    watches_drop_deferred(user, work);
}

/* A WATCH_EVENTS that is being read. It is copied when its first run is deferred. */
struct events_message {
    struct bytes body, table;
    struct shared_bytes *body_copy, *table_copy;
};

static void defer_run(struct watches *ws, struct watch_client *c, struct events_message *m,
                      struct proto_watch_group run, uint64_t cost)
{
    if (m->body_copy == NULL) {
        m->body_copy = shared_bytes_new(m->body);
        m->table_copy = shared_bytes_new(m->table);
    }
    run.hits.data = m->body_copy->data + (run.hits.data - m->body.data);
    run.ids.data = m->body_copy->data + (run.ids.data - m->body.data);
    defer(ws, c,
          &(struct deferred){.work.cost = cost,
                             .type = PROTO_WATCH_EVENTS,
                             .body = shared_bytes_ref(m->body_copy),
                             .table = shared_bytes_ref(m->table_copy),
                             .run = run});
}

/* Cuts a group into runs of one client's watchers. Runs that may go now are delivered together. */
static void take_group(struct watches *ws, struct events_message *m,
                       const struct proto_watch_group *group)
{
    struct proto_watch_group now = {.hits = group->hits}, run = now;
    uint64_t each = 0;

    for (uint32_t i = 0; i < group->hits.count; i++)
        each += ws->table[proto_watch_id(&group->hits, i)].len;
    /* Large events are not copied for each watcher, but they still have to be written. */
    each = proto_watch_units(each >= SHARE_BYTES && group->ids.count > 1 ? each / 8 : each);
    buf_clear(&ws->ids);
    for (uint32_t at = 0; at < group->ids.count; at += run.ids.count) {
        struct watch_client *c = client_of_watcher(ws, proto_watch_id(&group->ids, at));

        run.ids = (struct proto_watch_ids){group->ids.data + at * sizeof(uint32_t), 1};
        while (at + run.ids.count < group->ids.count && run.ids.count * each < RUN_COST_MAX &&
               client_of_watcher(ws, proto_watch_id(&run.ids, run.ids.count)) == c)
            run.ids.count++;
        if (c == NULL || watch_turns_take(&ws->turns, c, run.ids.count * each))
            buf_append(&ws->ids, run.ids.data, run.ids.count * sizeof(uint32_t));
        else
            defer_run(ws, c, m, run, run.ids.count * each);
    }
    now.ids = (struct proto_watch_ids){ws->ids.data, (uint32_t)(ws->ids.len / sizeof(uint32_t))};
    if (now.ids.count > 0)
        watches_deliver_group(ws, m->body.data, ws->table, &now);
}

static int on_events(struct watches *ws, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    uint32_t count = wire_get_u32(&r);
    struct events_message m = {.body = body};
    struct proto_watch_group group;
    int result = 0;

    if (count > body.len)
        return -1;
    if (count > ws->table_cap) {
        ws->table_cap = count;
        ws->table = xreallocarray(ws->table, count, sizeof(ws->table[0]));
    }
    for (uint32_t i = 0; i < count; i++) {
        struct proto_watch_event event;

        if (proto_watch_event_read(&r, &event) != 0)
            return -1;
        ws->table[i] =
            (struct table_entry){event.revision, (uint32_t)(r.pos - event.bytes.len - body.data),
                                 (uint32_t)event.bytes.len};
    }
    m.table = bytes_of(ws->table, count * sizeof(ws->table[0]));
    while (r.pos < r.end && (result = proto_watch_group_read(&r, count, &group)) == 0)
        take_group(ws, &m, &group);
    shared_bytes_unref(m.body_copy);
    shared_bytes_unref(m.table_copy);
    return result;
}

/* Every other message concerns one stream at most. NULL: none. */
static struct watch_client *client_of_message(const struct watches *ws, uint16_t type, uint64_t id,
                                              struct bytes body, uint64_t *cost)
{
    struct proto_watch_progress progress;
    struct proto_watch_history history;
    struct proto_watch_behind behind;
    const struct watches_stream *s;

    if (type == PROTO_WATCH_HISTORY && proto_watch_history_decode(body, &history) == 0 &&
        history.ids.count > 0) {
        *cost = history.ids.count * proto_watch_units(history.events.len);
        return client_of_watcher(ws, proto_watch_id(&history.ids, 0));
    }
    if (type == PROTO_WATCH_BEHIND && proto_watch_behind_decode(body, &behind) == 0 &&
        behind.ids.count > 0)
        return client_of_watcher(ws, proto_watch_id(&behind.ids, 0));
    if (type == PROTO_WATCH_CLOSED ||
        (type == PROTO_WATCH_PROGRESSED && proto_watch_progress_decode(body, &progress) == 0 &&
         progress.whole_stream)) {
        s = number_find(&ws->streams, id);
        return s != NULL ? s->client : NULL;
    }
    return type != PROTO_WATCH_HEAD ? client_of_watcher(ws, id) : NULL;
}

void watches_on_message(void *user, uint16_t type, uint64_t id, struct bytes body)
{
    struct watches *ws = ((struct gatewayd *)user)->watches;
    struct deferred d = {.work.cost = MESSAGE_COST, .type = type, .id = id};
    struct watch_client *c;

    if (type == PROTO_WATCH_EVENTS) {
        if (on_events(ws, body) != 0)
            watches_log_malformed(type);
        return;
    }
    c = client_of_message(ws, type, id, body, &d.work.cost);
    if (c == NULL || watch_turns_take(&ws->turns, c, d.work.cost)) {
        watches_take_message(ws, type, id, body);
        return;
    }
    if (type == PROTO_WATCH_PROGRESSED && c->progress_count >= c->watcher_count + PROGRESS_MAX)
        return; /* as for a stream that is behind */
    d.body = shared_bytes_new(body);
    defer(ws, c, &d);
}

void watches_on_flush(void *user)
{
    struct watches *ws = user;
    struct list *node;

    if (watch_turns_run(&ws->turns, WATCH_TURNS_BUDGET, watches_run_deferred, ws))
        loop_hook_arm(ws->flush_hook);
    buf_clear(&ws->joined);
    buf_trim(&ws->joined, KEEP_BYTES);
    while ((node = list_pop_front(&ws->touched)) != NULL) {
        struct watches_stream *s = LIST_ENTRY(node, struct watches_stream, touched_node);

        if (s->ops != NULL)
            s->ops->flush(s->user);
    }
}
