#include "proxyd/watch_stream.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/buf.h"
#include "lib/util/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/grpc_call.h"
#include "proxyd/proxyd.h"
#include "proxyd/watch_groups.h"
#include "proxyd/watch_message.h"

enum { NO_WATCH = -1 };

struct watch_stream {
    struct proxyd *p;
    struct local_call *client;
    struct hmap watches;  /* by id */
    struct list creating; /* in the order of their requests, which is that of the answers */
    size_t held_bytes;    /* of responses whose watch has not had its turn */
    int64_t next_id;
    size_t questions;         /* for progress, not answered yet */
    struct buf oldest_header; /* of the answer with the smallest revision */
    int64_t oldest_revision;
};

struct watch {
    struct watcher watcher;
    struct watch_stream *stream;
    int64_t id;       /* while it is being created: as wished, 0: any */
    struct list turn; /* in `creating` */
    struct buf header;
    struct list held;
    bool answered, canceled; /* by a member */
    bool unwanted;           /* its client canceled it before its turn */
};

struct held {
    struct list link;
    struct shared_bytes *response;
};

/* ---- to the client ---- */

/* created, canceled and why, with this header */
static void send_word(struct watch_stream *s, int64_t id, struct bytes header, bool created,
                      bool canceled, const char *why)
{
    CLEANUP(buf_fini) struct buf rest = BUF_INIT;

    pb_put_message(&rest, PB_WATCH_RESPONSE__HEADER, header);
    pb_put_i64(&rest, PB_WATCH_RESPONSE__WATCH_ID, id);
    pb_put_bool(&rest, PB_WATCH_RESPONSE__CREATED, created);
    pb_put_bool(&rest, PB_WATCH_RESPONSE__CANCELED, canceled);
    pb_put_bytes(&rest, PB_WATCH_RESPONSE__CANCEL_REASON, bytes_str(why));
    local_call_send(s->client, buf_bytes(&rest));
}

/* ---- what becomes of a watch ---- */

/* NULL: there is none. To be unref'd. */
static struct shared_bytes *take_held(struct watch *w)
{
    struct list *node = list_pop_front(&w->held);
    struct held *h = node != NULL ? LIST_ENTRY(node, struct held, link) : NULL;
    struct shared_bytes *response = h != NULL ? h->response : NULL;

    if (response != NULL)
        w->stream->held_bytes -= response->len;
    free(h);
    return response;
}

static void watch_free(struct watch *w)
{
    struct shared_bytes *response;

    while ((response = take_held(w)) != NULL)
        shared_bytes_unref(response);
    list_remove(&w->turn);
    watcher_leave(&w->watcher);
    buf_fini(&w->header);
    free(w);
}

static void forget(struct watch *w)
{
    hmap_remove(&w->stream->watches, (uint64_t)w->id);
    watch_free(w);
}

static void pass_on(struct watch *w, struct shared_bytes *response)
{
    struct watch_stream *s = w->stream;
    CLEANUP(buf_fini) struct buf head = BUF_INIT;

    pb_put_i64(&head, PB_WATCH_RESPONSE__WATCH_ID, w->id);
    local_call_send_shared(s->client, buf_bytes(&head), response);
}

static void hold(struct watch *w, struct shared_bytes *response)
{
    struct held *h = xcalloc(1, sizeof(*h));

    h->response = shared_bytes_ref(response);
    w->stream->held_bytes += response->len;
    list_push_back(&w->held, &h->link);
}

/* False: another watch has the id that its client wished. */
static bool give_id(struct watch *w)
{
    struct watch_stream *s = w->stream;

    if (w->id == 0) {
        while (hmap_get(&s->watches, (uint64_t)s->next_id) != NULL)
            s->next_id++;
        w->id = s->next_id++;
    }
    if (hmap_get(&s->watches, (uint64_t)w->id) != NULL)
        return false;
    hmap_put(&s->watches, (uint64_t)w->id, w);
    return true;
}

static void pass_on_held(struct watch *w)
{
    struct shared_bytes *response;

    while ((response = take_held(w)) != NULL) {
        pass_on(w, response);
        shared_bytes_unref(response);
    }
}

static void answer_create(struct watch *w)
{
    struct watch_stream *s = w->stream;

    if (!w->watcher.stands) { /* refused: one response says it all */
        w->id = NO_WATCH;
        pass_on_held(w);
        watch_free(w);
        return;
    }
    if (!give_id(w)) {
        send_word(s, NO_WATCH, buf_bytes(&w->header), true, true,
                  "mvcc: duplicate watch ID provided on the WatchStream");
        watch_free(w);
        return;
    }
    send_word(s, w->id, buf_bytes(&w->header), true, false, "");
    pass_on_held(w);
    if (w->unwanted && !w->canceled)
        send_word(s, w->id, buf_bytes(&w->header), false, true, "");
    if (w->unwanted || w->canceled)
        forget(w);
}

/* Clients know a new watch by the order of the answers alone. */
static void answer_in_turn(struct watch_stream *s)
{
    while (!list_empty(&s->creating)) {
        struct watch *w = LIST_ENTRY(s->creating.next, struct watch, turn);

        if (!w->answered)
            return;
        list_remove(&w->turn);
        answer_create(w);
    }
}

/* When all have been asked and have answered, everything up to the smallest revision has been passed on. */
static void answer_progress(struct watch_stream *s)
{
    if (s->questions > 0 && --s->questions == 0 && s->oldest_header.len != 0)
        send_word(s, NO_WATCH, buf_bytes(&s->oldest_header), false, false, "");
}

static void on_created(struct watcher *watcher, struct bytes header, int64_t revision)
{
    struct watch *w = CONTAINER_OF(watcher, struct watch, watcher);

    buf_append_bytes(&w->header, header);
    w->answered = true;
    answer_in_turn(w->stream);
}

static void on_response(struct watcher *watcher, struct shared_bytes *response)
{
    struct watch *w = CONTAINER_OF(watcher, struct watch, watcher);
    struct watch_stream *s = w->stream;

    if (list_empty(&w->turn))
        pass_on(w, response);
    else
        hold(w, response);
    local_call_limit_backlog(s->client, s->held_bytes);
}

static void on_canceled(struct watcher *watcher, struct bytes response)
{
    struct watch *w = CONTAINER_OF(watcher, struct watch, watcher);
    struct watch_stream *s = w->stream;
    struct shared_bytes *last = shared_bytes_new(response);
    bool asked = watcher->asked != 0;

    w->answered = w->canceled = true;
    if (list_empty(&w->turn)) {
        pass_on(w, last);
        forget(w);
    } else {
        hold(w, last);
        answer_in_turn(s);
    }
    shared_bytes_unref(last);
    if (asked)
        answer_progress(s);
}

static void on_progress(struct watcher *watcher, struct bytes header, int64_t revision)
{
    struct watch_stream *s = CONTAINER_OF(watcher, struct watch, watcher)->stream;

    if (s->oldest_header.len == 0 || revision < s->oldest_revision) {
        buf_clear(&s->oldest_header);
        buf_append_bytes(&s->oldest_header, header);
        s->oldest_revision = revision;
    }
    answer_progress(s);
}

static void on_failed(struct watcher *watcher, int code, struct bytes message)
{
    local_call_end(CONTAINER_OF(watcher, struct watch, watcher)->stream->client, code, message);
}

static const struct watcher_ops watch_ops = {
    .created = on_created,
    .response = on_response,
    .canceled = on_canceled,
    .progress = on_progress,
    .failed = on_failed,
};

/* ---- from the client ---- */

static void create(struct watch_stream *s, struct bytes message)
{
    CLEANUP(buf_fini) struct buf ignored = BUF_INIT;
    CLEANUP(buf_fini) struct buf named = BUF_INIT;
    struct watch_create m;
    struct watch *w;

    if (!watch_enter_namespace(s->p->conf->namespace, &message, &named)) {
        local_call_end(s->client, GRPC_INVALID_ARGUMENT, BYTES_LIT("malformed request"));
        return;
    }
    w = xcalloc(1, sizeof(*w));
    w->watcher.ops = &watch_ops;
    w->stream = s;
    w->id = watch_create_read(message, &m, &ignored) ? m.watch_id : 0;
    w->header = BUF_INIT;
    list_init(&w->held);
    list_push_back(&s->creating, &w->turn);
    watcher_join(s->p->watches, &w->watcher, message, local_call_caller(s->client));
}

static void cancel(struct watch_stream *s, struct bytes message)
{
    uint64_t id = pb_find_u64(message, PB_WATCH_CANCEL_REQUEST__WATCH_ID);
    struct watch *w;
    bool asked;

    LIST_FOREACH(node, &s->creating) {
        w = LIST_ENTRY(node, struct watch, turn);
        w->unwanted = w->unwanted || (id != 0 && (uint64_t)w->id == id);
    }
    w = hmap_get(&s->watches, id);
    if (w == NULL)
        return;
    send_word(s, w->id, watch_groups_header(s->p->watches), false, true, "");
    asked = w->watcher.asked != 0;
    forget(w);
    if (asked)
        answer_progress(s);
}

static void ask_progress(struct watch_stream *s)
{
    uint64_t id;
    void *w;

    if (s->questions != 0)
        return; /* the answer that comes serves both */
    buf_clear(&s->oldest_header);
    s->questions = s->watches.count;
    for (size_t at = 0; hmap_next(&s->watches, &at, &id, &w);)
        watcher_ask_progress(&((struct watch *)w)->watcher);
}

static void take_request(void *state, struct bytes message)
{
    struct watch_stream *s = state;
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (!local_call_has_ended(s->client) && pb_next(&r, &f)) {
        if (f.number == PB_WATCH_REQUEST__CREATE_REQUEST && f.type == PB_LENGTH)
            create(s, f.bytes);
        else if (f.number == PB_WATCH_REQUEST__CANCEL_REQUEST && f.type == PB_LENGTH)
            cancel(s, f.bytes);
        else if (f.number == PB_WATCH_REQUEST__PROGRESS_REQUEST)
            ask_progress(s);
    }
}

/* ---- life ---- */

static void *stream_new(struct proxyd *p, struct local_call *client)
{
    struct watch_stream *s = xcalloc(1, sizeof(*s));

    s->p = p;
    s->client = client;
    s->watches = HMAP_INIT;
    list_init(&s->creating);
    return s;
}

static void stream_free(void *state)
{
    struct watch_stream *s = state;
    uint64_t id;
    void *w;

    for (size_t at = 0; hmap_next(&s->watches, &at, &id, &w);)
        watch_free(w);
    while (!list_empty(&s->creating))
        watch_free(LIST_ENTRY(s->creating.next, struct watch, turn));
    hmap_fini(&s->watches);
    buf_fini(&s->oldest_header);
    free(s);
}

/* Watches go on when their client has no more requests, as at a member. */
const struct local_service watch_service = {
    .input = &etcdserverpb__watch_request__descriptor,
    .output = &etcdserverpb__watch_response__descriptor,
    .streams_in = true,
    .streams_out = true,
    .translates_keys = true,
    .open = stream_new,
    .message = take_request,
    .close = stream_free,
};
