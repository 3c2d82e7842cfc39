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
#include "gatewayd/backend/watches_internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/large_events.h"
#include "gatewayd/backend/watch_turns.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    FEW_WATCHERS = 1024, /* a client with fewer may use PROTO_WATCHERS_RESERVE */
    CREATING_MAX = 256,  /* of one client */
    NUMBERS_MIN = 64,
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

void watches_free_watcher(struct watcher *w)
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

void watches_send_unsent(struct watches *ws, struct watch_client *c)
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
    watches_send_unsent(ws, s->client);
    return w;
}

void watches_release(struct watcher *w)
{
    struct watches_stream *s = w->stream;

    assert(w->held);
    w->held = false;
    if (s->unsent == w)
        set_unsent(s, w);
    watches_send_unsent(s->ws, s->client);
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
void watches_report_canceled(struct watcher *w, int outcome, int64_t compact_revision)
{
    struct watches_stream *s = w->stream;

    if (w->state != WATCHER_OVER && s->ops != NULL)
        s->ops->canceled(s->user, w, outcome, s->ws->revision, compact_revision, w->next);
    w->state = WATCHER_OVER;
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

void watches_stream_free(struct watches_stream *s)
{
    set_pending(s, 0);
    while (!list_empty(&s->watchers))
        watches_free_watcher(LIST_ENTRY(s->watchers.next, struct watcher, node));
    list_remove(&s->touched_node);
    number_give(&s->ws->streams, s->number);
    s->client->creating_count -= s->creating_count;
    watch_client_unref(&s->ws->turns, s->client);
    free(s);
}

void watches_stream_close(struct watches_stream *s)
{
    set_pending(s, 0);
    set_unsent(s, NULL);
    s->ops = NULL;
    s->ws->stream_count--;
    list_remove(&s->touched_node);
    if (!s->known)
        watches_stream_free(s);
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

/* ---- the link ---- */

static void on_up(void *user)
{
    struct watches *ws = ((struct gatewayd *)user)->watches;

    ws->linked = true;
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        if (s != NULL)
            watches_send_unsent(ws, s->client);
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
        watches_stream_free(s);
        return;
    }
    LIST_FOREACH_SAFE(it, next, &s->watchers) {
        struct watcher *w = LIST_ENTRY(it, struct watcher, node);

        drop_partial(w);
        if (w->announced && w->state == WATCHER_OPEN && !w->behind)
            w->next = MAX(w->next, ws->head + 1);
        if (w->state == WATCHER_CANCELING || w->state == WATCHER_OVER) {
            watches_report_canceled(w, OUT_OK, 0);
            touch(s);
            watches_free_watcher(w);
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
    watch_turns_run(&ws->turns, UINT64_MAX, watches_run_deferred, ws);
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        if (s != NULL)
            forget_link(ws, s);
    }
    ws->head = 0;
}

const struct backend_watch_ops watches_backend_ops = {on_up, on_down, watches_on_message};

/* ---- life ---- */

struct watches *watches_new(struct loop *loop, struct backend **backend)
{
    struct watches *ws = xcalloc(1, sizeof(*ws));

    ws->backend = backend;
    watch_turns_init(&ws->turns, loop);
    list_init(&ws->touched);
    ws->large = large_events_new(loop);
    ws->flush_hook = loop_hook_new(loop, "watches", LOOP_PHASE_WORK, watches_on_flush, ws);
    return ws;
}

void watches_free(struct watches *ws)
{
    if (ws == NULL)
        return;
    watch_turns_run(&ws->turns, UINT64_MAX, watches_drop_deferred, NULL);
    for (uint32_t i = 0; i < ws->streams.used; i++) {
        struct watches_stream *s = ws->streams.slots[i];

        assert(s == NULL || s->ops == NULL);
        if (s != NULL)
            watches_stream_free(s);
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
    *ret = (struct watches_stats){ws->watcher_count, ws->stream_count,   ws->behind_count,
                                  ws->events_total,  ws->pending_events, ws->turns.queued_total};
}
