/*
 * Applies stored's watch messages to the watchers, and hands events to the owners of the streams.
 * watches_schedule.c decides when a message is applied.
 */
#include "gatewayd/backend/watches_internal.h"

#include "gatewayd/backend/large_events.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/wire/pb.h"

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
    watches_send_unsent(ws, s->client);
    ws->revision = MAX(ws->revision, m.revision);
    if (s->ops == NULL)
        return; /* the stream closes */
    touch(s);
    if (m.outcome != OUT_OK) {
        if (w->announced)
            watches_report_canceled(w, m.outcome, 0);
        else
            s->ops->created(s->user, w, m.outcome, m.revision);
        w->state = WATCHER_OVER;
        if (!w->cancel_wanted) /* else stored answers that, too */
            watches_free_watcher(w);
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
    watches_report_canceled(w, m.outcome, m.compact_revision);
    if (m.reply || !w->cancel_wanted)
        watches_free_watcher(w);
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

void watches_deliver_group(struct watches *ws, const uint8_t *body, const struct table_entry *table,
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
        watches_stream_free(s);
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

void watches_log_malformed(uint16_t type)
{
    log_error("stored sent a malformed watch message of type %u", (unsigned int)type);
}

void watches_take_message(struct watches *ws, uint16_t type, uint64_t id, struct bytes body)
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
        watches_log_malformed(type);
}
