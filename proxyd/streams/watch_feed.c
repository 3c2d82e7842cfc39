/*
 * See watch_feed.h.
 *
 *   QUEUED --create request--> SENT --created--> LIVE
 *      ^------------ the member is lost ----------+
 *
 * Members lag, so a linearizable read (now.h) precedes two kinds of create request: it gives a watch
 * without a start revision its start, and it shows a resumed watch whether the cluster was restored.
 *
 * A member reports no progress for a stream with a watch that starts after its revision. So the
 * member's watch starts at least one revision early, and the surplus events are skipped. The feed polls
 * for progress, which keeps the cursors of quiet watches ahead of compaction.
 *
 * Older releases of etcd report progress regardless of undelivered events, which must not move a cursor.
 * They are recognized by their response to a progress request on a stream that has no watch yet.
 */
#include "proxyd/streams/watch_feed.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/api/errors.h"
#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/budget.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/now.h"
#include "proxyd/streams/watch_message.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"

enum {
    RETRY_MS = 50,
    POLL_MS_MIN = 1000,
    LEADERLESS_MS_MAX = 10000, /* then a caller that requires a leader gets an error */
    LAG_MS_MAX = 2000,         /* a member that is behind for longer fails its health check */
    SERVED_MS = 1000,          /* a watch that has lasted so long was not refused */
    LARGE_BYTES = 1 << 20,     /* a larger response waits for room in the budget */
    SENT_MAX = 256,            /* so that a burst of create requests leaves room for other calls */
};

enum state { QUEUED, SENT, LIVE };

struct feed_watch {
    struct watch_feed *feed;
    const struct feed_watch_ops *ops; /* NULL: canceled while SENT */
    void *user;
    struct list link; /* in the feed's list for its state */
    struct watch_position at;
    enum state state;
    bool is_checked;   /* needs no linearizable read, or has had it */
    int64_t id;        /* on the member's stream; grows in the order of the queue */
    int64_t now;       /* the result of that read; 0: none */
    int64_t from;      /* the start revision of the member's watch */
    int64_t compacted; /* `from` must not be lower */
    uint64_t created_ms;
    size_t spec_len;
    uint8_t spec[];
};

struct watch_feed {
    struct watch_feed_args args;
    struct list queued, sent, live;
    size_t sent_count;
    struct hmap live_by_id;
    struct feed_watch *current; /* in a callback; NULL once that has canceled it */
    int64_t last_id, last_sent_id;
    int64_t progress_last_id; /* the watches that were sent before the pending progress request */
    struct endpoint *at;
    struct http_call *call;
    uint64_t tried;
    struct buf in;
    size_t held_bytes;         /* of `in`: fragments of a response that is not complete */
    size_t unconsumed_bytes;   /* flow-control credit that the member has not got back */
    size_t charged_bytes;      /* of `in`, unless the claim covers it */
    struct budget_claim claim; /* for a large response that is arriving */
    struct now *now;
    int64_t now_first_id, now_last_id; /* the watches that the read is for */
    struct loop_timer *retry, *poll;
    uint64_t served_ms, behind_since_ms, requested_ms;
    bool is_progress_requested, is_progress_wanted;
    bool has_sent_ticket;                       /* on this stream */
    bool has_responded, is_progress_unreliable; /* the member, on this stream */
};

static void send_creates(struct watch_feed *f);

static uint64_t now_ms(const struct watch_feed *f)
{
    return loop_now_ms(f->args.p->loop);
}

static struct feed_watch *first_of(const struct list *list)
{
    return list_empty(list) ? NULL : LIST_ENTRY(list->next, struct feed_watch, link);
}

static bool is_paused(const struct watch_feed *f)
{
    return f->args.is_paused != NULL && f->args.is_paused(f->args.user);
}

/* ---- the states of a watch ---- */

static void unlink_watch(struct feed_watch *w)
{
    struct watch_feed *f = w->feed;

    list_remove(&w->link);
    if (w->state == SENT)
        f->sent_count--;
    else if (w->state == LIVE)
        hmap_remove(&f->live_by_id, (uint64_t)w->id);
}

static void watch_free(struct feed_watch *w)
{
    if (w->feed->current == w)
        w->feed->current = NULL;
    unlink_watch(w);
    free(w);
}

/* Responses for the previous ID find no watch any more. */
static void enqueue(struct feed_watch *w)
{
    unlink_watch(w);
    if (!w->at.is_created)
        w->at.next = w->at.start;
    w->state = QUEUED;
    w->id = ++w->feed->last_id;
    w->now = 0;
    w->is_checked = !w->at.is_created && w->at.start != 0;
    list_push_back(&w->feed->queued, &w->link);
}

static void send_cancel(const struct feed_watch *w)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    watch_cancel_put(&request, w->id);
    http_call_data(w->feed->call, buf_bytes(&request));
}

static void end_watch(struct feed_watch *w, const struct watch_response *r)
{
    const struct feed_watch_ops *ops = w->ops;
    void *user = w->user;

    watch_free(w);
    ops->canceled(user, r);
}

/* A client would resume a broken stream at its old revision. Only a compaction makes it list again. */
static void end_restored(struct feed_watch *w, struct bytes header)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    struct watch_response r;

    pb_put_message(&message, PB_WATCH_RESPONSE__HEADER, header);
    pb_put_bool(&message, PB_WATCH_RESPONSE__CANCELED, true);
    pb_put_i64(&message, PB_WATCH_RESPONSE__COMPACT_REVISION,
               MAX(watch_header_revision(header), INT64_C(1)));
    pb_put_bytes(&message, PB_WATCH_RESPONSE__CANCEL_REASON,
                 BYTES_LIT("httpproxy: the cluster was restored from a backup"));
    (void)watch_response_read(buf_bytes(&message), &r);
    r.is_restored = true;
    end_watch(w, &r);
}

static bool is_other_cluster(const struct feed_watch *w, struct bytes header)
{
    return w->at.cluster_id != watch_header_cluster_id(header) ||
           w->at.epoch != members_epoch(w->feed->args.p->members);
}

/* ---- the stream ---- */

static void close_stream(struct watch_feed *f)
{
    if (f->call != NULL)
        http_call_cancel(TAKE(f->call));
    now_forget(TAKE(f->now));
    budget_release(&f->claim);
    budget_remove(f->charged_bytes);
    f->charged_bytes = 0;
    f->unconsumed_bytes = 0;
    f->is_progress_requested = false;
}

/* Queues all watches again. Those that are not created yet keep their order. */
static void reset_stream(struct watch_feed *f)
{
    struct feed_watch *w;
    struct list all;

    close_stream(f);
    list_init(&all);
    list_move_all(&all, &f->live);
    list_move_all(&all, &f->sent);
    list_move_all(&all, &f->queued);
    while ((w = first_of(&all)) != NULL) {
        if (w->ops != NULL)
            enqueue(w);
        else
            watch_free(w);
    }
    loop_timer_start(f->retry, RETRY_MS, 0);
}

static void fail_all(struct watch_feed *f, int code, struct bytes text)
{
    struct feed_watch *w;
    struct list all;

    reset_stream(f);
    list_init(&all);
    list_move_all(&all, &f->queued);
    while ((w = first_of(&all)) != NULL) {
        const struct feed_watch_ops *ops = w->ops;
        void *user = w->user;

        watch_free(w);
        ops->failed(user, code, text);
    }
}

/* ---- responses ---- */

/* A ticket is a header field, so one that came later needs a new stream. */
static bool lacks_ticket(const struct watch_feed *f)
{
    return f->args.caller->ticket != NULL && !f->has_sent_ticket;
}

static void advance(struct feed_watch *w, int64_t delivered, int64_t seen)
{
    w->at.next = MAX(w->at.next, delivered + 1);
    w->at.seen = MAX(w->at.seen, seen);
    if (w->ops->advanced != NULL)
        w->ops->advanced(w->user);
}

/*
 * Returns false if a resumed watch does not continue on this stream. Without a linearizable read,
 * which an expired token prevents, only time tells a lagging member from a restored cluster.
 */
static bool check_resumed(struct feed_watch *w, const struct watch_response *r)
{
    struct watch_feed *f = w->feed;
    bool is_behind = w->now == 0 && r->header_revision < w->at.seen;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *reason = NULL;

    if (!is_behind)
        f->behind_since_ms = 0;
    else if (f->behind_since_ms == 0)
        f->behind_since_ms = now_ms(f);
    if (is_other_cluster(w, r->header) ||
        (is_behind && now_ms(f) - f->behind_since_ms > LAG_MS_MAX)) {
        if (!r->canceled)
            send_cancel(w);
        end_restored(w, r->header);
    } else if (is_behind || (r->canceled && lacks_ticket(f))) {
        reset_stream(f);
    } else if (r->canceled) {
        /* UNAVAILABLE makes Go's client log in again and resume all watches of the stream. */
        reason = xasprintf("httpproxy: cannot resume the watch: %.*s", (int)r->cancel_reason.len,
                           r->cancel_reason.len != 0 ? (const char *)r->cancel_reason.data : "");
        grpc_message_encode(&text, bytes_str(reason));
        fail_all(f, GRPC_UNAVAILABLE, buf_bytes(&text));
    } else {
        return true;
    }
    return false;
}

static void report_created(struct feed_watch *w, const struct watch_response *r)
{
    CLEANUP(buf_fini) struct buf header = BUF_INIT;
    struct watch_response created = *r;

    if (w->at.start == 0 && w->now == 0) {
        w->at.next = r->header_revision + 1;
    } else if (w->at.start == 0) { /* clients resume from the revision in this header */
        watch_header_put(&header, r->header, w->now);
        created.header = buf_bytes(&header);
        created.header_revision = w->now;
    }
    w->at.is_created = true;
    w->at.cluster_id = watch_header_cluster_id(r->header);
    w->at.epoch = members_epoch(w->feed->args.p->members);
    w->at.seen = MAX(w->at.seen, MAX(w->now, r->header_revision));
    w->ops->created(w->user, &created);
}

/* Members respond to create requests in order, and a refusal has no watch ID. */
static void take_created(struct watch_feed *f, const struct watch_response *r)
{
    struct feed_watch *w = first_of(&f->sent);
    bool is_new;

    if (w == NULL || (!r->canceled && r->watch_id != w->id)) {
        fail_all(f, GRPC_UNAVAILABLE, BYTES_LIT("httpproxy: malformed watch response"));
        return;
    }
    if (w->ops == NULL) {
        if (!r->canceled)
            send_cancel(w);
        watch_free(w);
        return;
    }
    is_new = !w->at.is_created;
    if (!is_new && !check_resumed(w, r))
        return;
    if (r->canceled && f->args.is_own && lacks_ticket(f)) {
        reset_stream(f);
        return;
    }
    if (r->canceled) {
        end_watch(w, r);
        return;
    }
    unlink_watch(w);
    w->state = LIVE;
    w->created_ms = now_ms(f);
    list_push_back(&f->live, &w->link);
    hmap_put(&f->live_by_id, (uint64_t)w->id, w);
    f->current = w;
    if (is_new)
        report_created(w, r);
    if (f->current != w)
        return;
    if (is_new && w->now == 0 && w->from > r->header_revision) {
        send_cancel(w); /* it starts in the future, which would block all progress */
        enqueue(w);
    } else {
        advance(w, 0, r->header_revision);
    }
}

static bool is_denied(const struct watch_response *r)
{
    const char *text = grpc_status_of_outcome(OUT_PERMISSION_DENIED).text;

    return r->cancel_reason.len != 0 &&
           memmem(r->cancel_reason.data, r->cancel_reason.len, text, strlen(text)) != NULL;
}

static void take_canceled(struct feed_watch *w, const struct watch_response *r)
{
    if (w->from >= 0 && r->compact_revision > w->from && r->compact_revision <= w->at.next) {
        w->compacted = r->compact_revision; /* only surplus revisions are gone */
        enqueue(w);
    } else if (r->compact_revision == 0 && !is_denied(r) &&
               now_ms(w->feed) - w->created_ms >= SERVED_MS) {
        /* The member takes the proxy for a stalled client, as it gets credit in large steps. Any
         * other cause makes it refuse the new watch, or cancel it at once. */
        enqueue(w);
    } else {
        end_watch(w, r);
    }
}

static void take_response(struct feed_watch *w, const struct watch_response *r)
{
    struct watch_feed *f = w->feed;

    f->current = w;
    if (r->last != 0 ? r->last >= w->at.next : watch_position_allows(&w->at, r->header_revision))
        w->ops->response(w->user, r);
    if (f->current == w && !r->fragment)
        advance(w, r->last != 0 ? r->last : r->header_revision, r->header_revision);
}

static void take_progress(struct watch_feed *f, const struct watch_response *r)
{
    struct feed_watch *w;
    struct list todo;
    bool covers_all = true;

    f->is_progress_requested = false;
    if (!f->has_responded)
        f->is_progress_unreliable = true;
    list_init(&todo);
    list_move_all(&todo, &f->live);
    while ((w = first_of(&todo)) != NULL) {
        /* In etcd, a later `created` can overtake this response. */
        bool is_covered = w->id <= f->progress_last_id;

        covers_all = covers_all && is_covered;
        list_push_back(&f->live, list_pop_front(&todo));
        advance(w, is_covered && !f->is_progress_unreliable ? r->header_revision : 0,
                r->header_revision);
    }
    if (covers_all && f->args.progress != NULL)
        f->args.progress(f->args.user, r);
}

static void take_message(struct watch_feed *f, struct bytes message)
{
    CLEANUP(buf_fini) struct buf translated = BUF_INIT;
    struct watch_response r;
    struct feed_watch *w;

    if (!watch_leave_namespace(f->args.p->conf->namespace, &message, &translated) ||
        !watch_response_read(message, &r)) {
        fail_all(f, GRPC_UNAVAILABLE, BYTES_LIT("httpproxy: malformed watch response"));
        return;
    }
    w = hmap_get(&f->live_by_id, (uint64_t)r.watch_id);
    if (r.created)
        take_created(f, &r);
    else if (r.watch_id < 0 && !r.canceled)
        take_progress(f, &r);
    else if (w != NULL && r.canceled)
        take_canceled(w, &r);
    else if (w != NULL)
        take_response(w, &r);
    f->has_responded = true;
}

static void on_headers(void *user, struct http_call *call, int status)
{
    struct watch_feed *f = user;

    call_note_user(f->args.caller->request, call);
    if (endpoint_has_moved(f->at, call))
        reset_stream(f);
}

/* Fragments wait for the last one, so that the loss of a member leaves no client with half a revision. */
static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct watch_feed *f = user;
    struct bytes rest, whole, message;
    size_t whole_bytes = 0;

    f->served_ms = now_ms(f);
    f->unconsumed_bytes += data.len;
    buf_append_bytes(&f->in, data);
    rest = bytes_of(f->in.data + f->held_bytes, f->in.len - f->held_bytes);
    while (grpc_frame_next(&rest, &message))
        if (pb_find_u64(message, PB_WATCH_RESPONSE__FRAGMENT) == 0)
            whole_bytes = f->in.len - rest.len;
    f->held_bytes = f->in.len - rest.len - whole_bytes;
    whole = bytes_of(f->in.data, whole_bytes);
    while (f->call != NULL && grpc_frame_next(&whole, &message))
        take_message(f, message);
    buf_consume(&f->in, f->call != NULL ? whole_bytes : f->in.len);
    if (whole_bytes != 0)
        budget_release(&f->claim);
    if (f->in.len == 0)
        buf_trim(&f->in, 0);
    watch_feed_resume(f);
    send_creates(f);
    if (f->is_progress_wanted)
        watch_feed_request_progress(f);
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct watch_feed *f = user;
    int code;

    if (error == -ECANCELED)
        return; /* the feed may be gone */
    f->call = NULL;
    buf_fini(&f->in);
    (void)endpoint_leads_back(f->at, call);
    code = grpc_status_of_call(call, error);
    if (code != GRPC_OK && !refusal_is_temporary(code, grpc_message_of_call(call))) {
        fail_all(f, code, grpc_message_of_call(call));
        return;
    }
    reset_stream(f);
    if (f->args.lost != NULL)
        f->args.lost(f->args.user);
}

/* ---- requests ---- */

static bool open_stream(struct watch_feed *f)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    watch_progress_put(&request);
    buf_clear(&f->in);
    f->held_bytes = 0;
    f->has_responded = f->is_progress_unreliable = false;
    f->has_sent_ticket = f->args.caller->ticket != NULL;
    f->at = members_next(f->args.p->members, &f->tried);
    if (f->at != NULL)
        f->call = grpc_call_start(endpoint_client_for(f->at, TRAFFIC_WAIT),
                                  &(struct grpc_call_args){
                                      .proxy_id = f->args.p->id,
                                      .path = etcd_method_watch.path,
                                      .caller = f->args.caller,
                                      .frames = buf_bytes(&request),
                                      .stays_open = true,
                                      .asks_incarnation = true,
                                      .repeatable = true,
                                      .paced = true,
                                      .handler = &handler,
                                      .user = f,
                                  });
    if (f->call == NULL)
        reset_stream(f);
    return f->call != NULL;
}

/* A refusal concerns the key of the first watch only. Its create request will get the reason. */
static void on_now(void *user, struct bytes header, int64_t revision)
{
    struct watch_feed *f = user;
    int64_t last_id = header.len != 0 ? f->now_last_id : f->now_first_id;
    struct feed_watch *w;
    struct list restored;

    f->now = NULL;
    list_init(&restored);
    LIST_FOREACH_SAFE(node, following, &f->queued) {
        w = LIST_ENTRY(node, struct feed_watch, link);
        if (w->id > last_id)
            break;
        w->is_checked = true;
        w->now = revision;
        if (header.len == 0)
            continue;
        if (w->at.is_created && (revision < w->at.seen || is_other_cluster(w, header))) {
            list_remove(node);
            list_push_back(&restored, node);
        } else if (w->at.next == 0) {
            w->at.next = revision + 1;
        }
    }
    while ((w = first_of(&restored)) != NULL)
        end_restored(w, header);
    send_creates(f);
}

static void read_now(struct watch_feed *f, const struct feed_watch *first)
{
    if (f->now != NULL)
        return;
    f->now_first_id = first->id;
    f->now_last_id = f->last_id;
    f->now = now_ask(f->args.p, watch_spec_key(bytes_of(first->spec, first->spec_len)),
                     f->args.caller, on_now, f);
}

static int64_t start_at_member(const struct feed_watch *w)
{
    if (w->at.next <= 1)
        return w->at.next;
    return MAX(MIN(w->at.next - 1, w->now != 0 ? w->now : INT64_MAX), w->compacted);
}

static void send_creates(struct watch_feed *f)
{
    CLEANUP(buf_fini) struct buf requests = BUF_INIT;
    struct feed_watch *w;

    /* The member may have evicted the last stream, and would only hold the same events again. */
    if (f->call == NULL && is_paused(f))
        return;
    while ((w = first_of(&f->queued)) != NULL && f->sent_count < SENT_MAX &&
           !loop_timer_active(f->retry)) {
        if (!w->is_checked) {
            read_now(f, w);
            break;
        }
        if (f->call == NULL && !open_stream(f))
            break;
        w->state = SENT;
        f->last_sent_id = w->id;
        w->from = start_at_member(w);
        list_push_back(&f->sent, list_pop_front(&f->queued));
        f->sent_count++;
        watch_create_put(&requests, bytes_of(w->spec, w->spec_len), w->id, w->from,
                         w->at.is_created || f->args.is_own);
    }
    if (requests.len != 0)
        http_call_data(f->call, buf_bytes(&requests));
}

static void on_retry(void *user)
{
    send_creates(user);
}

void watch_feed_request_progress(struct watch_feed *f)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    f->is_progress_wanted = true;
    if (list_empty(&f->live) || is_paused(f) ||
        (f->is_progress_requested && now_ms(f) - f->requested_ms < RETRY_MS))
        return;
    if (!f->is_progress_requested)
        f->progress_last_id = f->last_sent_id;
    f->is_progress_wanted = false;
    f->is_progress_requested = true;
    f->requested_ms = now_ms(f);
    watch_progress_put(&request);
    http_call_data(f->call, buf_bytes(&request));
}

static void on_granted(struct budget_claim *claim)
{
    watch_feed_resume(CONTAINER_OF(claim, struct watch_feed, claim));
}

/* Charges the incomplete response to the budget. Returns false if the rest of it has to wait. */
static bool make_room(struct watch_feed *f)
{
    size_t size = f->in.len;
    bool is_large, has_room;

    if (f->in.len >= f->held_bytes + GRPC_PREFIX_BYTES)
        size = f->held_bytes + GRPC_PREFIX_BYTES + grpc_frame_len(f->in.data + f->held_bytes);
    /* A feed that cannot pause is shared, and waits for nobody. */
    is_large = size > LARGE_BYTES && f->args.is_paused != NULL;
    has_room = !is_paused(f) && !f->claim.is_waiting &&
               (!is_large || budget_claim(&f->claim, size, 0, NULL, on_granted));
    if (is_large && has_room)
        budget_resize(&f->claim, size);
    /* The one window that a waiting feed holds is not charged: many would block each other for ever. */
    budget_remove(f->charged_bytes);
    f->charged_bytes = f->claim.is_granted || f->claim.is_waiting ? 0 : f->in.len;
    budget_add(f->charged_bytes);
    return has_room;
}

void watch_feed_resume(struct watch_feed *f)
{
    if (f->call == NULL && !list_empty(&f->queued) && !loop_timer_active(f->retry))
        loop_timer_start(f->retry, 0, 0);
    if (f->call == NULL || !make_room(f) || f->unconsumed_bytes == 0)
        return;
    http_call_consumed(f->call, f->unconsumed_bytes);
    f->unconsumed_bytes = 0;
}

/* All feeds together poll about once a millisecond at most. */
static void start_poll(struct watch_feed *f)
{
    loop_timer_start(f->poll, MAX(*f->args.feed_count, (size_t)POLL_MS_MIN), 0);
}

static void on_poll(void *user)
{
    struct watch_feed *f = user;

    if (list_empty(&f->live) && list_empty(&f->sent) && list_empty(&f->queued)) {
        close_stream(f);
        buf_fini(&f->in);
        return;
    }
    start_poll(f);
    if (!list_empty(&f->live) || is_paused(f))
        f->served_ms = now_ms(f);
    if (f->args.caller->requires_leader && now_ms(f) - f->served_ms >= LEADERLESS_MS_MAX)
        fail_all(f, GRPC_UNAVAILABLE, BYTES_LIT("etcdserver: no leader"));
    else
        watch_feed_request_progress(f);
}

/* ---- for the owner ---- */

struct feed_watch *watch_feed_add(struct watch_feed *f, struct bytes spec,
                                  const struct watch_position *at, const struct feed_watch_ops *ops,
                                  void *user)
{
    struct feed_watch *w = xmalloc(sizeof(*w) + spec.len);

    *w = (struct feed_watch){.feed = f, .ops = ops, .user = user, .at = *at, .spec_len = spec.len};
    if (spec.len != 0)
        memcpy(w->spec, spec.data, spec.len);
    list_init(&w->link);
    enqueue(w);
    if (!loop_timer_active(f->poll)) {
        f->served_ms = now_ms(f);
        start_poll(f);
    }
    /* From the loop, so that the requests of one iteration share their linearizable read. */
    if (!loop_timer_active(f->retry))
        loop_timer_start(f->retry, 0, 0);
    return w;
}

void feed_watch_cancel(struct feed_watch *w)
{
    if (w == NULL)
        return;
    if (w->state == SENT) {
        w->ops = NULL;
        return;
    }
    if (w->state == LIVE)
        send_cancel(w);
    watch_free(w);
}

const struct watch_position *feed_watch_position(const struct feed_watch *w)
{
    return &w->at;
}

bool feed_watch_is_live(const struct feed_watch *w)
{
    return w->state == LIVE;
}

struct watch_feed *watch_feed_new(const struct watch_feed_args *args)
{
    struct watch_feed *f = xcalloc(1, sizeof(*f));

    f->args = *args;
    list_init(&f->queued);
    list_init(&f->sent);
    list_init(&f->live);
    f->retry = loop_timer_new(args->p->loop, "watch feed", on_retry, f);
    f->poll = loop_timer_new(args->p->loop, "watch feed poll", on_poll, f);
    ++*args->feed_count;
    return f;
}

void watch_feed_free(struct watch_feed *f)
{
    if (f == NULL)
        return;
    close_stream(f);
    list_move_all(&f->queued, &f->live);
    list_move_all(&f->queued, &f->sent);
    while (!list_empty(&f->queued))
        free(LIST_ENTRY(list_pop_front(&f->queued), struct feed_watch, link));
    --*f->args.feed_count;
    loop_timer_free(f->retry);
    loop_timer_free(f->poll);
    hmap_fini(&f->live_by_id);
    buf_fini(&f->in);
    free(f);
}
