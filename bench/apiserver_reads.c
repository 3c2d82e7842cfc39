/* Sends the lists and watches of the workload "apiserver", and checks what they return. */
#include "bench/apiserver_reads.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/etcd/fields.h"
#include "lib/grpc/grpc_frame.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { KEYS_ONLY_PAGE = 50000 };

void apiserver_fail(const char *fmt, ...)
{
    va_list args;

    fprintf(stderr, "conclave-bench: ");
    va_start(args, fmt);
    vfprintf(stderr, fmt, args);
    va_end(args);
    fputc('\n', stderr);
    _exit(1);
}

int64_t apiserver_header_revision(struct bytes response)
{
    return (int64_t)pb_find_u64(pb_find_bytes(response, PB_TXN_RESPONSE__HEADER),
                                PB_RESPONSE_HEADER__REVISION);
}

/* ---- lists ---- */

static void check_item(struct lister *l, struct bytes item)
{
    int64_t revision = (int64_t)pb_find_u64(item, PB_KEY_VALUE__MOD_REVISION);
    int64_t *known = &l->model->revisions[l->next];

    if (l->next == l->end || workload_key_number(pb_find_bytes(item, PB_KEY_VALUE__KEY)) != l->next)
        apiserver_fail("a list lacks key %" PRIu64 "; was --fill run?", l->next);
    if (l->mode == LISTER_LEARN)
        *known = revision;
    if (revision > l->revision || (*known > 0 && *known <= l->revision && *known != revision))
        apiserver_fail("key %" PRIu64 " is listed with revision %" PRId64 " instead of %" PRId64,
                       l->next, revision, *known);
    if (l->mode == LISTER_PAGES &&
        pb_find_bytes(item, PB_KEY_VALUE__VALUE).len != l->options->workload.value_bytes)
        apiserver_fail("key %" PRIu64 " has a value of another size", l->next);
    l->next++;
}

static void on_page(void *user, struct bytes page)
{
    struct lister *l = user;
    struct pb_reader r = pb_reader(page);
    struct pb_field f;
    uint64_t first = l->next;

    if (l->revision == 0)
        l->revision = apiserver_header_revision(page);
    if (l->mode == LISTER_LEARN)
        l->model->revision = l->revision;
    if (l->mode == LISTER_VERIFY && l->revision != l->model->revision)
        apiserver_fail("the store has revision %" PRId64 " instead of %" PRId64, l->revision,
                       l->model->revision);
    while (pb_next(&r, &f))
        if (f.number == PB_RANGE_RESPONSE__KVS)
            check_item(l, f.bytes);
    if (l->next == first)
        apiserver_fail("a list lacks key %" PRIu64 "; was --fill run?", l->next);
    if (l->mode == LISTER_PAGES) {
        l->page_count++;
        histogram_add(&l->latency, loop_clock_ns() - l->due_ns);
    }
}

static void on_page_data(void *user, struct bytes data)
{
    grpc_frames_feed(&((struct lister *)user)->response, data, on_page, user);
}

static void on_page_closed(void *user, size_t outcome)
{
    struct lister *l = user;

    buf_clear(&l->response);
    if (outcome == GRPC_OUT_OF_RANGE) /* compacted; Kubernetes would begin again too */
        l->next = l->end;
    else if (outcome != 0)
        l->error_count++;
}

void lister_begin(struct lister *l, enum lister_mode mode, uint64_t first, uint64_t count)
{
    l->mode = mode;
    l->next = first;
    l->end = first + count;
    l->revision = 0;
}

void lister_send(struct lister *l, struct grpc_client *client, uint64_t due_ns)
{
    static const struct grpc_call_handler handler = {on_page_data, on_page_closed};
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    size_t begin;

    if (grpc_call_is_open(&l->call))
        return;
    begin = grpc_frame_begin(&b);
    workload_put_key(&b, PB_RANGE_REQUEST__KEY, l->next);
    if (l->mode == LISTER_PAGES) {
        workload_put_key(&b, PB_RANGE_REQUEST__RANGE_END, l->end);
        pb_put_u64(&b, PB_RANGE_REQUEST__LIMIT, l->options->workload.range_limit);
        pb_put_i64(&b, PB_RANGE_REQUEST__REVISION, l->revision);
    } else {
        workload_put_key(&b, PB_RANGE_REQUEST__RANGE_END, MIN(l->next + KEYS_ONLY_PAGE, l->end));
        pb_put_bool(&b, PB_RANGE_REQUEST__KEYS_ONLY, true);
    }
    grpc_frame_end(&b, begin);
    l->due_ns = due_ns;
    grpc_call_start(client, &l->call, "/etcdserverpb.KV/Range", buf_bytes(&b), false, &handler, l);
}

/* ---- watchers ---- */

static uint64_t first_key_of(const struct watchers *w, uint64_t watcher)
{
    return w->options->workload.key_space * watcher / w->options->watchers;
}

static void check_event(struct watchers *w, uint64_t watcher, struct bytes event)
{
    struct bytes item = pb_find_bytes(event, PB_EVENT__KV);
    uint64_t key = workload_key_number(pb_find_bytes(item, PB_KEY_VALUE__KEY));
    int64_t revision = (int64_t)pb_find_u64(item, PB_KEY_VALUE__MOD_REVISION);

    if (watcher >= w->options->watchers || key < first_key_of(w, watcher) ||
        key >= first_key_of(w, watcher + 1) || revision <= w->revisions[watcher])
        apiserver_fail("watcher %" PRIu64 " must not get revision %" PRId64 " of key %" PRIu64,
                       watcher, revision, key);
    w->revisions[watcher] = revision;
    w->event_count++;
}

static void put_create(const struct watchers *w, uint64_t watcher, struct buf *out)
{
    CLEANUP(buf_fini) struct buf create = BUF_INIT;
    size_t begin = grpc_frame_begin(out);

    workload_put_key(&create, PB_WATCH_CREATE_REQUEST__KEY, first_key_of(w, watcher));
    workload_put_key(&create, PB_WATCH_CREATE_REQUEST__RANGE_END, first_key_of(w, watcher + 1));
    pb_put_i64(&create, PB_WATCH_CREATE_REQUEST__START_REVISION, w->revisions[watcher] + 1);
    pb_put_bool(&create, PB_WATCH_CREATE_REQUEST__PREV_KV, w->options->prev_kv);
    pb_put_u64(&create, PB_WATCH_CREATE_REQUEST__WATCH_ID, watcher + 1);
    pb_put_message(out, PB_WATCH_REQUEST__CREATE_REQUEST, buf_bytes(&create));
    grpc_frame_end(out, begin);
}

/* After a lost connection, the last event of a quiet watcher may be compacted. If it has missed one,
 * the count of events shows that at the end. */
static void resume(struct watchers *w, uint64_t watcher, int64_t compact_revision)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    if (watcher >= w->options->watchers || compact_revision <= w->revisions[watcher])
        apiserver_fail("watcher %" PRIu64 " was canceled", watcher);
    w->revisions[watcher] = compact_revision - 1;
    put_create(w, watcher, &request);
    grpc_call_send(&w->streams[watcher % WATCH_STREAMS].call, buf_bytes(&request));
}

static void on_watch_response(void *user, struct bytes response)
{
    struct watchers *w = user;
    uint64_t watcher = pb_find_u64(response, PB_WATCH_RESPONSE__WATCH_ID) - 1;
    struct pb_reader r = pb_reader(response);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_WATCH_RESPONSE__EVENTS)
            check_event(w, watcher, f.bytes);
        else if (f.number == PB_WATCH_RESPONSE__CREATED)
            w->created++;
        else if (f.number == PB_WATCH_RESPONSE__CANCELED)
            resume(w, watcher, (int64_t)pb_find_u64(response, PB_WATCH_RESPONSE__COMPACT_REVISION));
    }
}

static void on_watch_data(void *user, struct bytes data)
{
    struct watch_stream *s = user;

    grpc_frames_feed(&s->rest, data, on_watch_response, s->owner);
}

static void on_watch_closed(void *user, size_t outcome)
{
    struct watch_stream *s = user;

    buf_clear(&s->rest);
    s->owner->error_count++;
}

void watchers_init(struct watchers *w, const struct load_options *options, int64_t revision)
{
    w->options = options;
    w->revisions = xcalloc(options->watchers, sizeof(*w->revisions));
    for (uint64_t i = 0; i < options->watchers; i++)
        w->revisions[i] = revision;
}

void watchers_fini(struct watchers *w)
{
    for (size_t i = 0; i < WATCH_STREAMS; i++)
        buf_fini(&w->streams[i].rest);
    free(w->revisions);
}

static void open_stream(struct watchers *w, size_t number, struct grpc_client *client)
{
    static const struct grpc_call_handler handler = {on_watch_data, on_watch_closed};
    CLEANUP(buf_fini) struct buf requests = BUF_INIT;
    struct watch_stream *s = &w->streams[number];

    for (uint64_t i = number; i < w->options->watchers; i += WATCH_STREAMS)
        put_create(w, i, &requests);
    s->owner = w;
    grpc_call_start(client, &s->call, "/etcdserverpb.Watch/Watch", buf_bytes(&requests), true,
                    &handler, s);
}

void watchers_send(struct watchers *w, struct grpc_client *client)
{
    for (size_t i = 0; i < WATCH_STREAMS && i < w->options->watchers; i++)
        if (!grpc_call_is_open(&w->streams[i].call))
            open_stream(w, i, client);
}
