/*
 * See watch_stream.h. Each watch is in one of three places:
 *
 *   the stream's own feed --caught up--> a group --the client is full--> parked
 *            ^------------------------ the client has drained --------------+
 *
 * The own feed runs at the client's pace, and a parked watch is only a position. So the stream holds a
 * bounded amount for a slow client, and never has to end it.
 *
 * A response to a progress request must be true for all watches at once, which only a member can
 * ensure. So a stream that requests progress takes its watches out of their groups for good.
 *
 * Requests take effect in order. A cancel request waits with the create request before it. A progress
 * request waits for the earlier creations, and then holds back the requests that would change the set
 * of watches. Its response may never come, so it gives that up when the member sends only events, or
 * after HOLD_MS. That time runs on while requests wait, or slow rounds would build up a backlog.
 */
#include "proxyd/streams/watch_stream.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/now.h"
#include "proxyd/streams/watch_groups.h"
#include "proxyd/streams/watch_message.h"
#include "proxyd/upstream/grpc_call.h"

enum {
    NO_WATCH = -1,
    PAUSE_BYTES = 64 << 10, /* unread; the own feed then gets no more credit */
    FULL_BYTES = 1 << 20,   /* unread; a group then parks the watch instead of adding to them */
    REQUESTS_MAX = 1 << 20, /* watches and waiting requests; a member takes no more */
    PROGRESS_RETRY_MS = 100,
    PROGRESS_MAX = 4096, /* requests that one round responds to; a member also drops the rest */
    HOLD_MS = 2000,      /* then the member is slow, or the cluster has no leader */
};

struct watch_stream {
    struct proxyd *p;
    struct local_call *client;
    struct watch_feed *feed;
    struct list watches; /* in the order of their requests */
    struct list parked;
    struct hmap by_id; /* those that are created */
    size_t request_count;
    int64_t next_id;
    struct buf header; /* the latest that the client has got */
    int64_t delivered; /* the highest revision of an event or a progress notification */
    bool is_unshared;
    struct buf waiting; /* requests, of which the first `taken_bytes` are done */
    size_t taken_bytes;
    /* A round of progress requests waits for `now`, and then for progress up to its result. */
    struct now *now;
    size_t round_count, next_round_count;
    int64_t progress_min;
    bool is_round_overdue;
    bool has_new_events; /* since the round has got `now` */
    struct loop_timer *progress_timer, *hold_timer;
};

struct watch {
    struct watch_stream *stream;
    struct list link, parked_link;
    struct feed_watch *own; /* NULL: in a group or parked */
    struct subscriber shared;
    int64_t id; /* until it is created: as requested, 0: any */
    bool is_created, wants_progress;
    struct buf cancels; /* the IDs of cancel requests that wait for its creation */
    size_t spec_len;
    uint8_t spec[];
};

static const struct feed_watch_ops own_ops;

static struct bytes spec_of(const struct watch *w)
{
    return bytes_of(w->spec, w->spec_len);
}

static bool is_creating(const struct watch_stream *s)
{
    return !list_empty(&s->watches) && !LIST_ENTRY(s->watches.prev, struct watch, link)->is_created;
}

static void end_round(struct watch_stream *s)
{
    now_forget(TAKE(s->now));
    s->round_count = 0;
    s->is_round_overdue = false;
    if (s->waiting.len == 0)
        loop_timer_stop(s->hold_timer);
    loop_timer_start(s->progress_timer, 0, 0);
}

static void watch_free(struct watch *w)
{
    struct watch_stream *s = w->stream;

    if (w->is_created)
        hmap_remove(&s->by_id, (uint64_t)w->id);
    s->request_count -= 1 + w->cancels.len / sizeof(uint64_t);
    list_remove(&w->link);
    list_remove(&w->parked_link);
    feed_watch_cancel(w->own);
    subscriber_fini(&w->shared);
    buf_fini(&w->cancels);
    free(w);
    if (s->by_id.count == 0) { /* nothing would notice a restore now */
        s->delivered = 0;
        s->next_round_count = 0;
        if (s->round_count > 0)
            end_round(s);
    }
}

/* ---- responses ---- */

static void keep_header(struct watch_stream *s, struct bytes header)
{
    buf_clear(&s->header);
    buf_append_bytes(&s->header, header);
}

/* Sends a response without events, with the latest header. */
static void send_status(struct watch_stream *s, int64_t id, bool created, bool canceled,
                        const char *reason)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_message(&message, PB_WATCH_RESPONSE__HEADER, buf_bytes(&s->header));
    pb_put_i64(&message, PB_WATCH_RESPONSE__WATCH_ID, id);
    pb_put_bool(&message, PB_WATCH_RESPONSE__CREATED, created);
    pb_put_bool(&message, PB_WATCH_RESPONSE__CANCELED, canceled);
    pb_put_bytes(&message, PB_WATCH_RESPONSE__CANCEL_REASON, bytes_str(reason));
    local_call_send(s->client, buf_bytes(&message));
}

/* The copy in the client's queue counts against the budget for unread responses. */
static void send_copy(struct watch_stream *s, int64_t id, const struct watch_response *r,
                      int64_t start)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_i64(&message, PB_WATCH_RESPONSE__WATCH_ID, id);
    watch_response_put(&message, r, start);
    local_call_send(s->client, buf_bytes(&message));
}

/* Returns false for a progress notification that the client is not to get. */
static bool note_delivery(struct watch *w, const struct watch_response *r)
{
    struct watch_stream *s = w->stream;

    if (r->last == 0 && (!w->wants_progress || local_call_queued(s->client) > FULL_BYTES))
        return false;
    s->delivered = MAX(s->delivered, r->last != 0 ? r->last : r->header_revision);
    s->has_new_events = s->has_new_events || r->last != 0;
    keep_header(s, r->header);
    return true;
}

static void cancel_created(struct watch_stream *s, uint64_t id)
{
    struct watch *w = hmap_get(&s->by_id, id);

    if (w == NULL)
        return;
    send_status(s, w->id, false, true, "");
    watch_free(w);
}

/* The client has the response to this create request, so the requests after it take effect. */
static void finish_create(struct watch *w)
{
    struct watch_stream *s = w->stream;
    CLEANUP(buf_fini) struct buf cancels = w->cancels;
    struct wire_reader r = wire_reader(buf_bytes(&cancels));

    w->cancels = BUF_INIT;
    s->request_count -= cancels.len / sizeof(uint64_t);
    if (!w->is_created)
        watch_free(w);
    while (r.pos < r.end)
        cancel_created(s, wire_get_u64(&r));
    if (s->waiting.len > 0 && !is_creating(s))
        loop_timer_start(s->progress_timer, 0, 0);
}

static void end_watch(struct watch *w, const struct watch_response *r)
{
    send_copy(w->stream, w->is_created ? w->id : NO_WATCH, r, 0);
    if (r->is_restored) {
        w->stream->delivered = 0;
        w->stream->progress_min = 0;
    }
    if (w->is_created)
        watch_free(w);
    else
        finish_create(w);
}

/* ---- in a group ---- */

static struct watch *watch_of(struct subscriber *shared)
{
    return CONTAINER_OF(shared, struct watch, shared);
}

static bool is_full(struct subscriber *shared)
{
    return local_call_queued(watch_of(shared)->stream->client) > FULL_BYTES;
}

static void on_shared_response(struct subscriber *shared, const struct watch_response *r,
                               struct shared_bytes *body)
{
    CLEANUP(buf_fini) struct buf head = BUF_INIT;
    struct watch *w = watch_of(shared);

    if (!note_delivery(w, r))
        return;
    pb_put_i64(&head, PB_WATCH_RESPONSE__WATCH_ID, w->id);
    local_call_send_shared(w->stream->client, buf_bytes(&head), body);
}

static void move_to_own_feed(struct watch *w)
{
    w->own = watch_feed_add(w->stream->feed, spec_of(w), &w->shared.at, &own_ops, w);
    if (w->stream->is_unshared)
        subscriber_fini(&w->shared);
}

static void on_left(struct subscriber *shared)
{
    struct watch *w = watch_of(shared);

    if (is_full(shared))
        list_push_back(&w->stream->parked, &w->parked_link);
    else
        move_to_own_feed(w);
}

static void on_shared_canceled(struct subscriber *shared, const struct watch_response *r)
{
    end_watch(watch_of(shared), r);
}

static void on_shared_failed(struct subscriber *shared, int code, struct bytes text)
{
    local_call_end(watch_of(shared)->stream->client, code, text);
}

static const struct subscriber_ops shared_ops = {.is_full = is_full,
                                                 .response = on_shared_response,
                                                 .left = on_left,
                                                 .canceled = on_shared_canceled,
                                                 .failed = on_shared_failed};

/* ---- on the own feed ---- */

static bool is_paused(void *user)
{
    struct watch_stream *s = user;

    return local_call_has_ended(s->client) || local_call_queued(s->client) > PAUSE_BYTES;
}

/* As in etcd, a refused watch uses up no ID. */
static void on_created(void *user, const struct watch_response *r)
{
    struct watch *w = user;
    struct watch_stream *s = w->stream;

    keep_header(s, r->header);
    if (w->id == 0) {
        while (hmap_get(&s->by_id, (uint64_t)s->next_id) != NULL)
            s->next_id++;
        w->id = s->next_id++;
    }
    if (hmap_get(&s->by_id, (uint64_t)w->id) != NULL) {
        send_status(s, NO_WATCH, true, true,
                    "mvcc: duplicate watch ID provided on the WatchStream");
    } else {
        w->is_created = true;
        hmap_put(&s->by_id, (uint64_t)w->id, w);
        send_status(s, w->id, true, false, "");
        if (!s->is_unshared)
            subscriber_init(&w->shared, s->p->watches, spec_of(w), local_call_caller(s->client),
                            &shared_ops);
    }
    finish_create(w);
}

static void on_response(void *user, const struct watch_response *r)
{
    struct watch *w = user;

    if (note_delivery(w, r))
        send_copy(w->stream, w->id, r, feed_watch_position(w->own)->next);
}

static void on_advanced(void *user)
{
    struct watch *w = user;

    if (!is_paused(w->stream) && subscriber_join(&w->shared, feed_watch_position(w->own)))
        feed_watch_cancel(TAKE(w->own));
}

static void on_canceled(void *user, const struct watch_response *r)
{
    struct watch *w = user;

    w->own = NULL;
    end_watch(w, r);
}

static void on_failed(void *user, int code, struct bytes text)
{
    struct watch *w = user;

    w->own = NULL;
    local_call_end(w->stream->client, code, text);
}

static const struct feed_watch_ops own_ops = {.created = on_created,
                                              .response = on_response,
                                              .advanced = on_advanced,
                                              .canceled = on_canceled,
                                              .failed = on_failed};

static void on_drained(void *state)
{
    struct watch_stream *s = state;

    while (!list_empty(&s->parked))
        move_to_own_feed(LIST_ENTRY(list_pop_front(&s->parked), struct watch, parked_link));
    watch_feed_resume(s->feed);
}

/* ---- progress requests ---- */

static void on_progress(void *user, const struct watch_response *r)
{
    struct watch_stream *s = user;
    int64_t revision = r->header_revision;

    if (s->round_count == 0 || s->now != NULL || revision < s->progress_min ||
        revision < s->delivered)
        return;
    LIST_FOREACH(node, &s->watches) {
        const struct watch *w = LIST_ENTRY(node, struct watch, link);

        if (w->own == NULL || !feed_watch_is_live(w->own))
            return;
        if (feed_watch_position(w->own)->start > revision)
            end_round(s); /* a member does not respond either */
        if (!watch_position_allows(feed_watch_position(w->own), revision))
            return;
    }
    s->delivered = revision;
    keep_header(s, r->header);
    for (size_t i = 0; i < s->round_count; i++)
        send_status(s, NO_WATCH, false, false, "");
    end_round(s);
}

static void pursue_progress(struct watch_stream *s);

static void on_now(void *user, struct bytes header, int64_t revision)
{
    struct watch_stream *s = user;

    s->now = NULL;
    s->progress_min = revision;
    s->has_new_events = false;
    pursue_progress(s);
}

/* The response must cover the writes that any member has acknowledged before the request. Requests that
 * arrive meanwhile make up the next round. */
static void pursue_progress(struct watch_stream *s)
{
    const struct watch *first;

    if (s->round_count > 0 && s->now == NULL) {
        watch_feed_request_progress(s->feed);
        loop_timer_start(s->progress_timer, PROGRESS_RETRY_MS, 0);
    } else if (s->round_count == 0 && s->next_round_count > 0) {
        assert(!list_empty(&s->watches));
        first = LIST_ENTRY(s->watches.next, struct watch, link);
        s->round_count = s->next_round_count;
        s->next_round_count = 0;
        if (!loop_timer_active(s->hold_timer))
            loop_timer_start(s->hold_timer, HOLD_MS, 0);
        s->now =
            now_ask(s->p, watch_spec_key(spec_of(first)), local_call_caller(s->client), on_now, s);
    }
}

static void leave_groups(struct watch_stream *s)
{
    s->is_unshared = true;
    LIST_FOREACH(node, &s->watches) {
        struct watch *w = LIST_ENTRY(node, struct watch, link);

        if (w->shared.has_joined)
            subscriber_leave_soon(&w->shared);
        else
            subscriber_fini(&w->shared);
    }
}

/* ---- requests ---- */

static void request_progress(struct watch_stream *s)
{
    if (!s->is_unshared)
        leave_groups(s);
    if (list_empty(&s->watches))
        return;
    s->next_round_count += s->next_round_count < PROGRESS_MAX;
    if (s->round_count == 0)
        pursue_progress(s);
}

static bool count_request(struct watch_stream *s)
{
    if (s->request_count == REQUESTS_MAX) {
        limit_hit(LIMIT_PROXY_WATCHES, REQUESTS_MAX, NULL);
        local_call_end(s->client, GRPC_RESOURCE_EXHAUSTED,
                       BYTES_LIT("etcdserver: too many requests"));
        return false;
    }
    s->request_count++;
    return true;
}

static void reject_malformed(struct watch_stream *s)
{
    local_call_fail(s->client, OUT_MALFORMED);
}

static void create(struct watch_stream *s, struct bytes message)
{
    CLEANUP(buf_fini) struct buf translated = BUF_INIT;
    CLEANUP(buf_fini) struct buf spec = BUF_INIT;
    struct watch_create m;
    struct watch *w;

    if (!watch_enter_namespace(s->p->conf->namespace, &message, &translated) ||
        !watch_create_read(message, &m, &spec)) {
        reject_malformed(s);
        return;
    }
    if (!count_request(s))
        return;
    w = xmalloc(sizeof(*w) + spec.len);
    *w = (struct watch){
        .stream = s, .id = m.watch_id, .wants_progress = m.progress_notify, .spec_len = spec.len};
    if (spec.len != 0)
        memcpy(w->spec, spec.data, spec.len);
    list_init(&w->parked_link);
    list_push_back(&s->watches, &w->link);
    w->own = watch_feed_add(s->feed, spec_of(w), &(struct watch_position){.start = m.start},
                            &own_ops, w);
}

/* A client may cancel an ID that it has only just requested. */
static void cancel(struct watch_stream *s, struct bytes message)
{
    uint64_t id = pb_find_u64(message, PB_WATCH_CANCEL_REQUEST__WATCH_ID);
    struct watch *last;

    if (list_empty(&s->watches))
        return;
    last = LIST_ENTRY(s->watches.prev, struct watch, link);
    if (last->is_created)
        cancel_created(s, id);
    else if (count_request(s))
        wire_put_u64(&last->cancels, id);
}

static bool must_wait(const struct watch_stream *s, uint32_t kind)
{
    if (s->is_round_overdue)
        return false;
    if (kind == PB_WATCH_REQUEST__PROGRESS_REQUEST)
        return is_creating(s);
    return s->round_count > 0 || s->next_round_count > 0;
}

static void run_request(struct watch_stream *s, uint32_t kind, struct bytes message)
{
    if (kind == PB_WATCH_REQUEST__CREATE_REQUEST)
        create(s, message);
    else if (kind == PB_WATCH_REQUEST__CANCEL_REQUEST)
        cancel(s, message);
    else if (kind == PB_WATCH_REQUEST__PROGRESS_REQUEST)
        request_progress(s);
}

static void run_waiting(struct watch_stream *s, bool runs_all)
{
    while (s->taken_bytes < s->waiting.len && !local_call_has_ended(s->client)) {
        struct wire_reader r = wire_reader(
            bytes_of(s->waiting.data + s->taken_bytes, s->waiting.len - s->taken_bytes));
        uint32_t kind = wire_get_u32(&r);
        struct bytes message = wire_get_bytes(&r);

        if (!runs_all && must_wait(s, kind))
            break;
        s->taken_bytes = (size_t)(r.pos - s->waiting.data);
        s->request_count--;
        run_request(s, kind, message);
    }
    if (s->taken_bytes >
        s->waiting.len / 2) { /* so that moving the rest takes linear time in all */
        buf_consume(&s->waiting, s->taken_bytes);
        s->taken_bytes = 0;
    }
    if (s->waiting.len > 0)
        return;
    buf_trim(&s->waiting, 0);
    if (s->round_count == 0)
        loop_timer_stop(s->hold_timer);
}

static void stop_holding(void *user)
{
    struct watch_stream *s = user;

    run_waiting(s, true);
    s->is_round_overdue = s->round_count > 0;
}

static void on_progress_timer(void *user)
{
    struct watch_stream *s = user;
    bool is_catching_up = s->round_count > 0 && s->now == NULL && s->has_new_events;

    pursue_progress(s);
    if (is_catching_up)
        stop_holding(s);
    else
        run_waiting(s, false);
}

static void take_request(void *state, struct bytes message)
{
    struct watch_stream *s = state;
    struct pb_reader r = pb_reader(message);
    struct pb_field f, last = {0};

    while (pb_next(&r, &f)) {
        if (f.number > PB_WATCH_REQUEST__PROGRESS_REQUEST)
            continue;
        r.bad = r.bad || f.type != PB_LENGTH;
        last = f; /* the last field of a oneof counts */
    }
    if (r.bad) {
        reject_malformed(s);
    } else if (s->waiting.len == 0 && !must_wait(s, last.number)) {
        run_request(s, last.number, last.bytes);
    } else if (count_request(s)) {
        wire_put_u32(&s->waiting, last.number);
        wire_put_bytes(&s->waiting, last.bytes);
    }
}

/* ---- life ---- */

static void *stream_new(struct proxyd *p, struct local_call *client)
{
    struct watch_stream *s = xcalloc(1, sizeof(*s));

    s->p = p;
    s->client = client;
    local_call_outlive_token(client);
    list_init(&s->watches);
    list_init(&s->parked);
    s->progress_timer = loop_timer_new(p->loop, "watch progress", on_progress_timer, s);
    s->hold_timer = loop_timer_new(p->loop, "watch hold", stop_holding, s);
    s->feed =
        watch_feed_new(&(struct watch_feed_args){.p = p,
                                                 .caller = local_call_caller(client),
                                                 .feed_count = watch_groups_feed_count(p->watches),
                                                 .is_paused = is_paused,
                                                 .progress = on_progress,
                                                 .user = s});
    return s;
}

static void stream_free(void *state)
{
    struct watch_stream *s = state;

    watch_feed_free(s->feed);
    while (!list_empty(&s->watches)) {
        struct watch *w = LIST_ENTRY(s->watches.next, struct watch, link);

        w->own = NULL;
        watch_free(w);
    }
    now_forget(s->now);
    loop_timer_free(s->progress_timer);
    loop_timer_free(s->hold_timer);
    buf_fini(&s->waiting);
    hmap_fini(&s->by_id);
    buf_fini(&s->header);
    free(s);
}

/* Watches continue when their client has no more requests, as at a member. */
const struct local_service watch_service = {
    .translates_keys = true,
    .open = stream_new,
    .message = take_request,
    .drained = on_drained,
    .close = stream_free,
};
