/*
 * See watches.h. A watcher's number is its slot in one array, so an event finds its watcher with
 * one lookup; numbers are used again when stored has confirmed the end (lib/proto/watch.h).
 *
 * A large revision is kept once, however many watchers it goes to: what stored sends for each of
 * them is compared with what is there already (gatewayd/backend/large_events.h).
 *
 * Clients take turns in both directions: each has only a few creations on their way to stored, and
 * what stored sends passes through watch_turns.h.
 */
#include "gatewayd/backend/watches.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/large_events.h"
#include "gatewayd/backend/watch_turns.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    FEW_WATCHERS = 1024,     /* a client with fewer may use PROTO_WATCHERS_RESERVE */
    CREATING_MAX = 256,      /* of one client */
    MESSAGE_COST = 256,      /* of a message without events */
    RUN_COST_MAX = 64 << 10, /* of deliveries that are done or queued as one */
    PROGRESS_MAX = 4096,     /* waiting responses; no credit bounds them */
    NUMBERS_MIN = 64,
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

/* ---- numbers ---- */

static uint32_t number_take(struct numbers *n, void *value)
{
    uint32_t number;

    if (n->free_count > 0) {
        number = n->free[--n->free_count];
    } else {
        if (n->used == n->cap) {
            n->cap = n->cap != 0 ? n->cap * 2 : NUMBERS_MIN;
            n->slots = xreallocarray(n->slots, n->cap, sizeof(n->slots[0]));
        }
        number = n->used++;
    }
    n->slots[number] = value;
    return number;
}

static void number_give(struct numbers *n, uint32_t number)
{
    n->slots[number] = NULL;
    if (n->free_count == n->free_cap) {
        n->free_cap = n->free_cap != 0 ? n->free_cap * 2 : NUMBERS_MIN;
        n->free = xreallocarray(n->free, n->free_cap, sizeof(n->free[0]));
    }
    n->free[n->free_count++] = number;
}

static void *number_find(const struct numbers *n, uint64_t number)
{
    return number < n->used ? n->slots[number] : NULL;
}

static void numbers_fini(struct numbers *n)
{
    free(n->slots);
    free(n->free);
}

/* ---- watchers ---- */

static struct bytes key_of(const struct watcher *w)
{
    return bytes_of(w->bytes, w->key_len);
}

static void set_behind(struct watcher *w, bool behind)
{
    w->stream->ws->behind_count += behind;
    w->stream->ws->behind_count -= w->behind;
    w->behind = behind;
}

static void drop_partial(struct watcher *w)
{
    large_place_free(w->partial);
    w->partial = NULL;
}

static void watcher_free(struct watcher *w)
{
    struct watches *ws = w->stream->ws;

    set_behind(w, false);
    list_remove(&w->node);
    number_give(&ws->watchers, w->number);
    ws->watcher_count--;
    w->stream->client->watcher_count--;
    drop_partial(w);
    free(w);
}

static void send_create(struct watcher *w)
{
    struct watches *ws = w->stream->ws;
    struct buf *b = backend_stored_begin(*ws->backend, PROTO_WATCH_CREATE, w->number);
    const uint8_t *range_end = w->bytes + w->key_len;

    if (b == NULL)
        return;
    w->stream->known = true;
    w->stream->creating_count++;
    w->stream->client->creating_count++;
    proto_watch_create_encode(
        b, &(struct proto_watch_create){
               .stream = w->stream->number,
               .client = w->stream->client->id,
               .start_revision = w->announced ? w->next : w->start_revision,
               .flags = (uint8_t)(w->flags | (w->announced ? PROTO_WATCH_AGAIN : 0)),
               .identity = bytes_of(range_end + w->range_end_len, w->identity_len),
               .key = key_of(w),
               .range_end = bytes_of(range_end, w->range_end_len),
           });
    backend_stored_end(*ws->backend);
}

static void send_empty(struct watches *ws, uint16_t type, uint32_t number)
{
    if (backend_stored_begin(*ws->backend, type, number) != NULL)
        backend_stored_end(*ws->backend);
}

/* `w` is the stream's first unsent watcher, or NULL. */
static void set_unsent(struct watches_stream *s, struct watcher *w)
{
    s->unsent = w;
    list_remove(&s->creator_node);
    if (w != NULL && !w->held)
        list_push_back(&s->client->creators, &s->creator_node);
}

static void send_unsent(struct watches *ws, struct watch_client *c)
{
    while (ws->linked && c->creating_count < CREATING_MAX && !list_empty(&c->creators)) {
        struct watches_stream *s =
            LIST_ENTRY(c->creators.next, struct watches_stream, creator_node);
        struct watcher *w = s->unsent;

        w->unsent = false;
        send_create(w);
        if (w->cancel_wanted)
            send_empty(ws, PROTO_WATCH_CANCEL, w->number);
        set_unsent(s, watches_stream_next(s, w));
    }
}

struct watcher *watches_create(struct watches_stream *s, const struct watches_create_args *args)
{
    struct watches *ws = s->ws;
    struct watcher *w;
    uint8_t *p;

    if (ws->watcher_count >=
        PROTO_WATCHERS_MAX +
            (s->client->watcher_count < FEW_WATCHERS ? PROTO_WATCHERS_RESERVE : 0U)) {
        limit_hit(LIMIT_WATCHERS, PROTO_WATCHERS_MAX, NULL);
        return NULL;
    }
    w = xmalloc(offsetof(struct watcher, bytes) + args->key.len + args->range_end.len +
                args->identity.len);
    memset(w, 0, offsetof(struct watcher, bytes));
    w->stream = s;
    w->start_revision = args->start_revision;
    w->flags = args->flags;
    w->held = args->held;
    w->key_len = (uint32_t)args->key.len;
    w->range_end_len = (uint32_t)args->range_end.len;
    w->identity_len = (uint32_t)args->identity.len;
    p = w->bytes;
    memcpy(p, args->key.data, args->key.len);
    p += args->key.len;
    if (args->range_end.len > 0)
        memcpy(p, args->range_end.data, args->range_end.len);
    p += args->range_end.len;
    if (args->identity.len > 0)
        memcpy(p, args->identity.data, args->identity.len);
    w->number = number_take(&ws->watchers, w);
    ws->watcher_count++;
    s->client->watcher_count++;
    list_push_back(&s->watchers, &w->node);
    w->unsent = true;
    if (s->unsent == NULL)
        set_unsent(s, w);
    send_unsent(ws, s->client);
    return w;
}

void watches_release(struct watcher *w)
{
    struct watches_stream *s = w->stream;

    assert(w->held);
    w->held = false;
    if (s->unsent == w)
        set_unsent(s, w);
    send_unsent(s->ws, s->client);
}

bool watches_stream_is_sent(const struct watches_stream *s)
{
    return s->unsent == NULL || s->unsent->held;
}

struct watcher *watches_stream_next(const struct watches_stream *s, const struct watcher *after)
{
    const struct list *node = after != NULL ? after->node.next : s->watchers.next;

    return node != &s->watchers ? LIST_ENTRY(node, struct watcher, node) : NULL;
}

/* The owner hears of the end; the number may still be stored's. */
static void report_canceled(struct watcher *w, int outcome, int64_t compact_revision)
{
    struct watches_stream *s = w->stream;

    if (w->state != WATCHER_OVER && s->ops != NULL)
        s->ops->canceled(s->user, w, outcome, s->ws->revision, compact_revision, w->next);
    w->state = WATCHER_OVER;
}

static void touch(struct watches_stream *s)
{
    if (s->ops == NULL)
        return;
    if (list_empty(&s->touched_node))
        list_push_back(&s->ws->touched, &s->touched_node);
    loop_hook_arm(s->ws->flush_hook);
}

void watches_cancel(struct watcher *w)
{
    struct watches *ws = w->stream->ws;

    if (w->cancel_wanted || w->state == WATCHER_OVER)
        return;
    w->cancel_wanted = true;
    if (w->unsent)
        return; /* The request follows the creation. */
    if (w->state == WATCHER_OPEN)
        w->state = WATCHER_CANCELING;
    send_empty(ws, PROTO_WATCH_CANCEL, w->number);
}

void watches_drain_and_cancel(struct watcher *w)
{
    w->drains = true;
    watches_cancel(w);
}

void watches_progress(struct watches_stream *s, const struct watcher *w)
{
    uint32_t number = w != NULL ? w->number : s->number;
    struct buf *b;

    assert(w != NULL || watches_stream_is_sent(s)); /* stored would answer for only a part. */
    b = backend_stored_begin(*s->ws->backend, PROTO_WATCH_PROGRESS, number);
    if (b == NULL)
        return;
    proto_watch_progress_encode(b, &(struct proto_watch_progress){.whole_stream = w == NULL});
    backend_stored_end(*s->ws->backend);
}

/* ---- streams ---- */

struct watches_stream *watches_stream_new(struct watches *ws, uint32_t client,
                                          const struct watches_ops *ops, void *user)
{
    struct watches_stream *s = xcalloc(1, sizeof(*s));

    s->ws = ws;
    s->ops = ops;
    s->user = user;
    s->client = watch_client_ref(&ws->turns, client);
    list_init(&s->watchers);
    list_init(&s->creator_node);
    list_init(&s->touched_node);
    s->number = number_take(&ws->streams, s);
    ws->stream_count++;
    return s;
}

static void set_pending(struct watches_stream *s, uint64_t events)
{
    s->ws->pending_events += events - s->pending_events;
    s->pending_events = events;
}

static void stream_free(struct watches_stream *s)
{
    set_pending(s, 0);
    while (!list_empty(&s->watchers))
        watcher_free(LIST_ENTRY(s->watchers.next, struct watcher, node));
    list_remove(&s->touched_node);
    number_give(&s->ws->streams, s->number);
    s->client->creating_count -= s->creating_count;
    watch_client_unref(&s->ws->turns, s->client);
    free(s);
}

static void count_events(struct watches_stream *s, uint64_t events)
{
    s->received_events += events;
    s->ws->events_total += events;
    set_pending(s, s->pending_events + events);
}

void watches_stream_close(struct watches_stream *s)
{
    set_pending(s, 0);
    set_unsent(s, NULL);
    s->ops = NULL;
    s->ws->stream_count--;
    list_remove(&s->touched_node);
    if (!s->known)
        stream_free(s);
    else
        send_empty(s->ws, PROTO_WATCH_CLOSE, s->number);
}

void watches_stream_consumed(struct watches_stream *s, uint64_t waiting_bytes)
{
    uint64_t consumed = s->received_units - MIN(waiting_bytes, s->received_units);
    struct buf *b;

    set_pending(s, s->received_units == 0
                       ? 0
                       : (uint64_t)((double)(s->received_units - consumed) *
                                    (double)s->received_events / (double)s->received_units));
    if (consumed < s->acked_units + PROTO_WATCH_ACK_STEP_UNITS)
        return;
    b = backend_stored_begin(*s->ws->backend, PROTO_WATCH_ACK, s->number);
    if (b == NULL)
        return;
    proto_u64_encode(b, &(struct proto_u64){.value = consumed});
    backend_stored_end(*s->ws->backend);
    s->acked_units = consumed;
}

/* ---- what stored says ---- */

static void on_created(struct watches *ws, uint64_t number, struct bytes body)
{
    struct watcher *w = number_find(&ws->watchers, number);
    struct proto_watch_created m;
    struct watches_stream *s;

    if (w == NULL || w->state != WATCHER_NEW || w->unsent ||
        proto_watch_created_decode(body, &m) != 0)
        return;
    s = w->stream;
    s->creating_count--;
    s->client->creating_count--;
    send_unsent(ws, s->client);
    ws->revision = MAX(ws->revision, m.revision);
    if (s->ops == NULL)
        return; /* the stream closes */
    touch(s);
    if (m.outcome != OUT_OK) {
        if (w->announced)
            report_canceled(w, m.outcome, 0);
        else
            s->ops->created(s->user, w, m.outcome, m.revision);
        w->state = WATCHER_OVER;
        if (!w->cancel_wanted) /* else stored answers that, too */
            watcher_free(w);
        return;
    }
    w->state = w->cancel_wanted ? WATCHER_CANCELING : WATCHER_OPEN;
    set_behind(w, !m.at_head);
    if (w->announced)
        return;
    w->announced = true;
    w->next = m.next;
    s->ops->created(s->user, w, OUT_OK, m.revision);
}

static void on_canceled(struct watches *ws, uint64_t number, struct bytes body)
{
    struct watcher *w = number_find(&ws->watchers, number);
    struct proto_watch_canceled m;

    if (w == NULL || proto_watch_canceled_decode(body, &m) != 0)
        return;
    ws->revision = MAX(ws->revision, m.revision);
    if (m.next > w->next)
        w->next = m.next;
    touch(w->stream);
    report_canceled(w, m.outcome, m.compact_revision);
    if (m.reply || !w->cancel_wanted)
        watcher_free(w);
}

static bool wants_events(const struct watcher *w)
{
    return w->state == WATCHER_OPEN || (w->state == WATCHER_CANCELING && w->drains);
}

static void deliver(struct watcher *w, int64_t revision, struct bytes events)
{
    struct watches_stream *s = w->stream;

    if (!wants_events(w) || s->ops == NULL || events.len == 0)
        return;
    w->quiet = false;
    s->ops->events(s->user, w, revision, events);
}

static void deliver_blocks(struct watcher *w, int64_t revision, struct shared_bytes *const *blocks,
                           size_t count)
{
    struct watches_stream *s = w->stream;
    struct buf *joined = &s->ws->joined;

    if (!wants_events(w) || s->ops == NULL || count == 0)
        return;
    w->quiet = false;
    if (s->ops->large != NULL) {
        s->ops->large(s->user, w, revision, blocks, count);
        return;
    }
    buf_clear(joined);
    for (size_t i = 0; i < count; i++)
        buf_append_bytes(joined, shared_bytes_get(blocks[i]));
    s->ops->events(s->user, w, revision, buf_bytes(joined));
    buf_clear(joined);
    buf_trim(joined, KEEP_BYTES);
}

/* The events of a group, one behind the other. */
static struct bytes join_hits(struct watches *ws, const uint8_t *body,
                              const struct table_entry *table, const struct proto_watch_ids *hits)
{
    buf_clear(&ws->joined);
    for (uint32_t i = 0; i < hits->count; i++) {
        const struct table_entry *e = &table[proto_watch_id(hits, i)];

        if (hits->count == 1)
            return bytes_of(body + e->offset, e->len);
        buf_append(&ws->joined, body + e->offset, e->len);
    }
    return buf_bytes(&ws->joined);
}

static void deliver_group(struct watches *ws, const uint8_t *body, const struct table_entry *table,
                          const struct proto_watch_group *group)
{
    struct bytes events = join_hits(ws, body, table, &group->hits);
    int64_t revision = table[proto_watch_id(&group->hits, group->hits.count - 1)].revision;
    struct shared_bytes *shared = NULL;

    ws->revision = MAX(ws->revision, revision);
    if (events.len >= SHARE_BYTES && group->ids.count > 1)
        shared = shared_bytes_new(events);
    for (uint32_t i = 0; i < group->ids.count; i++) {
        struct watcher *w = number_find(&ws->watchers, proto_watch_id(&group->ids, i));

        if (w == NULL)
            continue;
        w->stream->received_units += proto_watch_units(events.len);
        w->next = revision + 1;
        touch(w->stream);
        count_events(w->stream, group->hits.count);
        if (shared != NULL)
            deliver_blocks(w, revision, &shared, 1);
        else
            deliver(w, revision, events);
    }
    shared_bytes_unref(shared);
}

static void take_history(struct watcher *w, const struct proto_watch_history *h)
{
    struct watches *ws = w->stream->ws;
    struct pb_reader r = pb_reader(h->events);
    struct shared_bytes *const *blocks;
    struct pb_field f;
    size_t count;

    w->stream->received_units += proto_watch_units(h->events.len);
    touch(w->stream);
    if (wants_events(w)) {
        while (pb_next(&r, &f))
            count_events(w->stream, 1);
    }
    if (h->more) {
        if (!wants_events(w))
            return;
        if (w->partial == NULL)
            w->partial = large_place_new(ws->large, h->next);
        large_place_add(w->partial, h->events);
        return;
    }
    w->next = MAX(w->next, h->next);
    set_behind(w, !h->at_head);
    if (w->partial == NULL) {
        deliver(w, h->revision, h->events);
        return;
    }
    large_place_add(w->partial, h->events);
    blocks = large_place_blocks(w->partial, &count);
    deliver_blocks(w, h->revision, blocks, count);
    drop_partial(w);
}

static int on_history(struct watches *ws, struct bytes body)
{
    struct proto_watch_history h;

    if (proto_watch_history_decode(body, &h) != 0)
        return -1;
    ws->revision = MAX(ws->revision, h.revision);
    for (uint32_t i = 0; i < h.ids.count; i++) {
        struct watcher *w = number_find(&ws->watchers, proto_watch_id(&h.ids, i));

        if (w != NULL)
            take_history(w, &h);
    }
    return 0;
}

static int on_behind(struct watches *ws, struct bytes body)
{
    struct proto_watch_behind m;

    if (proto_watch_behind_decode(body, &m) != 0)
        return -1;
    for (uint32_t i = 0; i < m.ids.count; i++) {
        struct watcher *w = number_find(&ws->watchers, proto_watch_id(&m.ids, i));

        if (w == NULL)
            continue;
        w->next = MAX(w->next, m.next);
        set_behind(w, true);
    }
    return 0;
}

static void on_closed(struct watches *ws, uint64_t number)
{
    struct watches_stream *s = number_find(&ws->streams, number);

    if (s != NULL && s->ops == NULL)
        stream_free(s);
}

static int on_progressed(struct watches *ws, uint64_t number, struct bytes body)
{
    struct proto_watch_progress m;
    struct watcher *w = NULL;
    struct watches_stream *s;

    if (proto_watch_progress_decode(body, &m) != 0)
        return -1;
    if (m.whole_stream) {
        s = number_find(&ws->streams, number);
    } else {
        w = number_find(&ws->watchers, number);
        s = w != NULL && w->state == WATCHER_OPEN ? w->stream : NULL;
    }
    ws->revision = MAX(ws->revision, m.revision);
    if (s == NULL || s->ops == NULL)
        return 0;
    s->ops->progress(s->user, w, m.revision);
    touch(s);
    return 0;
}

static void log_malformed(uint16_t type)
{
    log_error("stored sent a malformed watch message of type %u", (unsigned int)type);
}

static void take_message(struct watches *ws, uint16_t type, uint64_t id, struct bytes body)
{
    struct proto_u64 head;
    int r = 0;

    switch (type) {
    case PROTO_WATCH_CREATED:
        on_created(ws, id, body);
        break;
    case PROTO_WATCH_CANCELED:
        on_canceled(ws, id, body);
        break;
    case PROTO_WATCH_CLOSED:
        on_closed(ws, id);
        break;
    case PROTO_WATCH_HISTORY:
        r = on_history(ws, body);
        break;
    case PROTO_WATCH_BEHIND:
        r = on_behind(ws, body);
        break;
    case PROTO_WATCH_HEAD:
        r = proto_u64_decode(body, &head);
        if (r == 0) {
            ws->head = (int64_t)head.value;
            ws->revision = MAX(ws->revision, ws->head);
        }
        break;
    case PROTO_WATCH_PROGRESSED:
        r = on_progressed(ws, id, body);
        break;
    default:
        r = -1;
    }
    if (r != 0)
        log_malformed(type);
}

/* ---- the clients' turns ---- */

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

static void drop_deferred(void *user, struct watch_work *work)
{
    struct deferred *d = CONTAINER_OF(work, struct deferred, work);

    d->client->progress_count -= d->type == PROTO_WATCH_PROGRESSED;
    shared_bytes_unref(d->body);
    shared_bytes_unref(d->table);
    free(d);
}

static void run_deferred(void *user, struct watch_work *work)
{
    struct deferred *d = CONTAINER_OF(work, struct deferred, work);

    if (d->type == PROTO_WATCH_EVENTS)
        deliver_group(user, d->body->data, (const void *)d->table->data, &d->run);
    else
        take_message(user, d->type, d->id, shared_bytes_get(d->body));
    drop_deferred(user, work);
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
        deliver_group(ws, m->body.data, ws->table, &now);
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

static void on_message(void *user, uint16_t type, uint64_t id, struct bytes body)
{
    struct watches *ws = ((struct gatewayd *)user)->watches;
    struct deferred d = {.work.cost = MESSAGE_COST, .type = type, .id = id};
    struct watch_client *c;

    if (type == PROTO_WATCH_EVENTS) {
        if (on_events(ws, body) != 0)
            log_malformed(type);
        return;
    }
    c = client_of_message(ws, type, id, body, &d.work.cost);
    if (c == NULL || watch_turns_take(&ws->turns, c, d.work.cost)) {
        take_message(ws, type, id, body);
        return;
    }
    if (type == PROTO_WATCH_PROGRESSED && c->progress_count >= c->watcher_count + PROGRESS_MAX)
        return; /* as for a stream that is behind */
    d.body = shared_bytes_new(body);
    defer(ws, c, &d);
}

static void on_flush(void *user)
{
    struct watches *ws = user;
    struct list *node;

    if (watch_turns_run(&ws->turns, WATCH_TURNS_BUDGET, run_deferred, ws))
        loop_hook_arm(ws->flush_hook);
    buf_clear(&ws->joined);
    buf_trim(&ws->joined, KEEP_BYTES);
    while ((node = list_pop_front(&ws->touched)) != NULL) {
        struct watches_stream *s = LIST_ENTRY(node, struct watches_stream, touched_node);

        if (s->ops != NULL)
            s->ops->flush(s->user);
    }
}

/* ---- the link ---- */

static void on_up(void *user)
{
    struct watches *ws = ((struct gatewayd *)user)->watches;

    ws->linked = true;
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        if (s != NULL)
            send_unsent(ws, s->client);
    }
}

/* Stored knows nobody any more: all start anew where they stood. */
static void forget_link(struct watches *ws, struct watches_stream *s)
{
    s->known = false;
    s->client->creating_count -= s->creating_count;
    s->creating_count = 0;
    s->received_units = s->acked_units = s->received_events = 0;
    if (s->ops == NULL) {
        stream_free(s);
        return;
    }
    LIST_FOREACH_SAFE(it, next, &s->watchers) {
        struct watcher *w = LIST_ENTRY(it, struct watcher, node);

        drop_partial(w);
        if (w->announced && w->state == WATCHER_OPEN && !w->behind)
            w->next = MAX(w->next, ws->head + 1);
        if (w->state == WATCHER_CANCELING || w->state == WATCHER_OVER) {
            report_canceled(w, OUT_OK, 0);
            touch(s);
            watcher_free(w);
            continue;
        }
        set_behind(w, true);
        w->state = WATCHER_NEW;
        w->unsent = true;
    }
    set_unsent(s, watches_stream_next(s, NULL));
}

static void on_down(void *user)
{
    struct watches *ws = ((struct gatewayd *)user)->watches;

    ws->linked = false;
    /* The head counts on every message before it. */
    watch_turns_run(&ws->turns, UINT64_MAX, run_deferred, ws);
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        if (s != NULL)
            forget_link(ws, s);
    }
    ws->head = 0;
}

const struct backend_watch_ops watches_backend_ops = {on_up, on_down, on_message};

/* ---- life ---- */

struct watches *watches_new(struct loop *loop, struct backend **backend)
{
    struct watches *ws = xcalloc(1, sizeof(*ws));

    ws->backend = backend;
    watch_turns_init(&ws->turns, loop);
    list_init(&ws->touched);
    ws->large = large_events_new(loop);
    ws->flush_hook = loop_hook_new(loop, "watches", LOOP_PHASE_WORK, on_flush, ws);
    return ws;
}

void watches_free(struct watches *ws)
{
    if (ws == NULL)
        return;
    watch_turns_run(&ws->turns, UINT64_MAX, drop_deferred, NULL);
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        assert(s == NULL || s->ops == NULL);
        if (s != NULL)
            stream_free(s);
    }
    large_events_free(ws->large);
    loop_hook_free(ws->flush_hook);
    numbers_fini(&ws->watchers);
    numbers_fini(&ws->streams);
    free(ws->table);
    buf_fini(&ws->joined);
    buf_fini(&ws->ids);
    watch_turns_fini(&ws->turns);
    free(ws);
}

void watches_get_stats(const struct watches *ws, struct watches_stats *ret)
{
    *ret = (struct watches_stats){ws->watcher_count, ws->stream_count, ws->behind_count,
                                  ws->events_total, ws->pending_events};
}
