/* See watch_order.h. */
#include "gatewayd/v3/watch_order.h"

#include <assert.h>

#include "gatewayd/v3/watch_ids.h"

enum { PROGRESS_MAX = 4096 }; /* waiting requests in a row; further ones get no response */

struct request {
    int64_t watch_id;
    uint32_t progress_count; /* 0: it is a cancel request */
    uint32_t held_count;     /* the creations between it and the next such request */
};

void watch_order_fini(struct watch_order *o)
{
    buf_fini(&o->waiting);
}

static struct request *last_waiting(const struct watch_order *o)
{
    return o->waiting.len > 0 ? (struct request *)(void *)(o->waiting.data + o->waiting.len) - 1
                              : NULL;
}

static bool must_wait(const struct watch_order *o, const struct request *r)
{
    if (!watches_stream_is_sent(o->stream))
        return true;
    /* The loop is short, because only a few creations are on their way at a time. */
    for (const struct watcher *w = o->first_asked; w != o->first_held;
         w = watches_stream_next(o->stream, w)) {
        if (r->progress_count > 0 ||
            (w->watch_id != 0 ? w->watch_id == r->watch_id : r->watch_id >= o->next_id))
            return true;
    }
    return false;
}

static void run(struct watch_order *o, const struct request *r)
{
    struct watcher *w = r->progress_count == 0 ? watch_ids_get(o->ids, r->watch_id) : NULL;

    /* The response to an earlier progress request vouches for the events that are on their way. */
    if (w != NULL)
        watches_drain_and_cancel(w);
    for (uint32_t i = 0; i < r->progress_count; i++)
        watches_progress(o->stream, NULL);
    for (uint32_t i = 0; i < r->held_count; i++) {
        w = o->first_held;
        o->first_held = watches_stream_next(o->stream, w);
        watches_release(w);
    }
}

static bool submit(struct watch_order *o, const struct request *r)
{
    if (o->waiting.len == 0 && !must_wait(o, r))
        run(o, r);
    else if (o->waiting.len - o->taken_bytes < WATCH_ORDER_BYTES_MAX)
        buf_append(&o->waiting, r, sizeof(*r));
    else
        return false;
    return true;
}

struct watcher *watch_order_create(struct watch_order *o, struct watches_create_args args)
{
    struct request *last = last_waiting(o);
    struct watcher *w;

    args.held = last != NULL;
    w = watches_create(o->stream, &args);
    if (w == NULL)
        return NULL;
    w->asked = true;
    if (o->first_asked == NULL)
        o->first_asked = w;
    if (last != NULL) {
        last->held_count++;
        if (o->first_held == NULL)
            o->first_held = w;
    }
    return w;
}

bool watch_order_cancel(struct watch_order *o, int64_t watch_id)
{
    return submit(o, &(struct request){.watch_id = watch_id});
}

bool watch_order_progress(struct watch_order *o)
{
    struct request *last = last_waiting(o);

    if (last == NULL || last->progress_count == 0 || last->held_count > 0)
        return submit(o, &(struct request){.progress_count = 1});
    last->progress_count += last->progress_count < PROGRESS_MAX;
    return true;
}

void watch_order_answered(struct watch_order *o, struct watcher *w)
{
    assert(w->asked);
    assert(w == o->first_asked);
    w->asked = false;
    o->first_asked = watches_stream_next(o->stream, w);
}

int64_t watch_order_take_id(struct watch_order *o)
{
    while (watch_ids_get(o->ids, o->next_id) != NULL)
        o->next_id++;
    return o->next_id++;
}

void watch_order_resume(struct watch_order *o)
{
    for (; o->taken_bytes < o->waiting.len; o->taken_bytes += sizeof(struct request)) {
        const struct request *r = (const void *)(o->waiting.data + o->taken_bytes);

        if (must_wait(o, r))
            break;
        run(o, r);
    }
    if (o->taken_bytes <= o->waiting.len / 2) /* so that moving the rest takes linear time in all */
        return;
    buf_consume(&o->waiting, o->taken_bytes);
    o->taken_bytes = 0;
    if (o->waiting.len == 0) {
        assert(o->first_held == NULL);
        buf_fini(&o->waiting);
    }
}
