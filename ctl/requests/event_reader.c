/*
 * See event_reader.h. A progress request tells how far a watch has come, but older etcd releases
 * (Debian 12's among them) respond at once, ahead of the events. So the reader also sends probes:
 * watches at a negative revision.
 *
 * - Conclave and newer etcd refuse a probe at once. Their progress responses are believed.
 * - Older etcd accepts it, and cancels it in the next round of its loop that serves past events. If
 *   no event arrives between two such rounds, the watch has caught up.
 *
 * etcd's grpc-proxy keeps no order among watches, and skips events when it merges a watch that is
 * catching up with another client's. The reader therefore refuses it. The proxy is recognized by
 * refusing a watch without giving a revision. A newer proxy refuses the probe in that way. An older
 * one accepts the probe, so the reader then also sends a watch of an empty range.
 *
 * Probes also show that the member is alive while it searches a long history.
 */
#include "ctl/requests/event_reader.h"

#include <stdlib.h>
#include "ctl/requests/ctl_retry.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { TICK_MS = 50, PROBE_REVISION = -2 /* -1 is the compact revision of a new etcd */ };

enum state { CLOSED, PROBING, IDENTIFYING, CREATING, WATCHING };

struct event_reader {
    struct ctl *c;
    struct event_reader_args args;
    int64_t next;       /* the first revision that is not completely delivered */
    uint64_t delivered; /* events of it */
    uint64_t alive_ns;  /* of the last event or completed probe */
    char *last_error;
    bool has_failed, is_stopped;

    struct stream {
        enum state state;
        struct grpc_rpc *call;
        int64_t watch_id;
        uint64_t seen; /* events of the revision `next` */
        uint64_t heard_ns;
        bool trusts_progress, has_events, has_caught_up;
        bool is_probing;
        int64_t probe_id, probe_revision;
        int64_t quiet_revision; /* of the last probe, unless an event has arrived since */
    } stream;
};

struct response {
    int64_t revision, watch_id, compact_revision;
    bool created, canceled, fragment, has_events;
    struct bytes cancel_reason;
};

static void send_create(struct event_reader *r, Etcdserverpb__WatchCreateRequest *create)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;

    if (create->key.len == 0)
        create->key = r->args.range.key;
    request.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    request.create_request = create;
    grpc_rpc_send(r->stream.call, &request.base);
}

static void send_probe(struct event_reader *r)
{
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    CLEANUP(buf_fini) struct buf end = BUF_INIT;

    /* The first key alone, but unlike a watch of one key, with which etcd's proxy would merge it. */
    buf_append(&end, r->args.range.key.data, r->args.range.key.len);
    buf_append_u8(&end, 0);
    create.range_end = key_data(buf_bytes(&end));
    create.start_revision = PROBE_REVISION;
    send_create(r, &create);
    r->stream.is_probing = true;
    r->stream.probe_id = -1;
}

static void send_empty_watch(struct event_reader *r)
{
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    CLEANUP(buf_fini) struct buf key = BUF_INIT;

    /* Not the first key itself, because an end of "\0" means no end. */
    buf_append(&key, r->args.range.key.data, r->args.range.key.len);
    buf_append_u8(&key, 0);
    create.key = create.range_end = key_data(buf_bytes(&key));
    send_create(r, &create);
    r->stream.state = IDENTIFYING;
}

static void send_watch(struct event_reader *r)
{
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    Etcdserverpb__WatchCreateRequest__FilterType no_put =
        ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT;

    create.range_end = r->args.range.end;
    create.start_revision = r->next;
    create.fragment = r->args.in_fragments;
    create.prev_kv = r->args.with_leases;
    create.filters = &no_put;
    /* A round whose events are all filtered would look like a quiet one. */
    create.n_filters = r->args.only_deletions && r->stream.trusts_progress;
    send_create(r, &create);
    r->stream.state = CREATING;
}

static void ask_for_progress(struct event_reader *r)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchProgressRequest progress = ETCDSERVERPB__WATCH_PROGRESS_REQUEST__INIT;

    request.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST;
    request.progress_request = &progress;
    if (r->stream.trusts_progress)
        grpc_rpc_send(r->stream.call, &request.base);
    send_probe(r);
}

static void close_stream(struct event_reader *r, struct bytes why, bool may_reopen)
{
    free(r->last_error);
    r->last_error = xasprintf("%.*s", (int)why.len, why.len > 0 ? (const char *)why.data : "");
    grpc_rpc_free(r->stream.call);
    r->stream = (struct stream){.state = CLOSED};
    r->has_failed = !grpc_channel_expire_token(r->c->client, r->last_error) && !may_reopen;
}

static void advance(struct event_reader *r, int64_t next)
{
    if (next <= r->next)
        return;
    r->next = next;
    r->delivered = r->stream.seen = 0;
}

static bool deliver(struct event_reader *r, struct bytes event)
{
    bool is_deletion = pb_find_u64(event, PB_EVENT__TYPE) == MVCCPB__EVENT__EVENT_TYPE__DELETE;
    struct key_value kv;

    if (!key_value_decode(pb_find_bytes(event, PB_EVENT__KV), &kv) || kv.mod_revision < r->next)
        return false;
    advance(r, kv.mod_revision);
    if ((r->args.only_deletions && !is_deletion) || ++r->stream.seen <= r->delivered)
        return true;
    r->delivered++;
    if (is_deletion) {
        struct bytes previous = pb_find_bytes(event, PB_EVENT__PREV_KV);

        kv.lease = (int64_t)pb_find_u64(previous, PB_KEY_VALUE__LEASE);
        kv.version = (int64_t)pb_find_u64(previous, PB_KEY_VALUE__VERSION);
    }
    r->is_stopped = !r->args.on_event(r->args.user, is_deletion, &kv);
    return true;
}

static void take_events(struct event_reader *r, struct bytes message, bool is_fragment)
{
    struct pb_reader reader = pb_reader(message);
    struct pb_field f;

    r->stream.has_events = true;
    r->stream.quiet_revision = 0;
    while (!r->is_stopped && pb_next(&reader, &f)) {
        if (f.number == PB_WATCH_RESPONSE__EVENTS && !deliver(r, f.bytes)) {
            close_stream(r, BYTES_LIT("an event is malformed or out of order"), false);
            return;
        }
    }
    r->alive_ns = loop_clock_ns();
    if (!is_fragment)
        advance(r, r->next + 1);
}

static void take_cancellation(struct event_reader *r, const struct response *m)
{
    bool is_compacted = m->compact_revision > r->next;

    if (is_compacted) {
        r->args.on_compacted(r->args.user, m->compact_revision);
        advance(r, m->compact_revision);
    }
    /* A watch is also canceled while a pager keeps its events waiting. */
    close_stream(r,
                 m->cancel_reason.len > 0 ? m->cancel_reason : BYTES_LIT("the watch was canceled"),
                 is_compacted || r->stream.has_events);
}

static void take_probe(struct event_reader *r, const struct response *m)
{
    struct stream *s = &r->stream;

    if (m->created && m->canceled) {
        s->is_probing = false;
    } else if (m->created) {
        s->probe_id = m->watch_id;
        s->probe_revision = m->revision;
    } else if (s->is_probing && m->watch_id == s->probe_id) {
        advance(r, s->quiet_revision + 1);
        s->quiet_revision = s->probe_revision;
        s->is_probing = false;
    }
    if (!s->is_probing)
        r->alive_ns = loop_clock_ns();
}

static struct response decode(struct bytes message)
{
    return (struct response){
        .revision = (int64_t)pb_find_u64(pb_find_bytes(message, PB_WATCH_RESPONSE__HEADER),
                                         PB_RESPONSE_HEADER__REVISION),
        .watch_id = (int64_t)pb_find_u64(message, PB_WATCH_RESPONSE__WATCH_ID),
        .compact_revision = (int64_t)pb_find_u64(message, PB_WATCH_RESPONSE__COMPACT_REVISION),
        .created = pb_find_u64(message, PB_WATCH_RESPONSE__CREATED) != 0,
        .canceled = pb_find_u64(message, PB_WATCH_RESPONSE__CANCELED) != 0,
        .fragment = pb_find_u64(message, PB_WATCH_RESPONSE__FRAGMENT) != 0,
        .has_events = pb_find_bytes(message, PB_WATCH_RESPONSE__EVENTS).data != NULL,
        .cancel_reason = pb_find_bytes(message, PB_WATCH_RESPONSE__CANCEL_REASON)};
}

static void on_message(void *user, struct bytes message)
{
    struct event_reader *r = user;
    struct stream *s = &r->stream;
    const struct response m = decode(message);

    if ((s->state == PROBING || s->state == IDENTIFYING) && m.created && m.canceled &&
        m.revision == 0) {
        close_stream(
            r,
            BYTES_LIT(
                "the endpoint is etcd's grpc-proxy, whose watches can skip events; connect to a member"),
            false);
    } else if (s->state == PROBING && m.created) {
        s->trusts_progress = m.canceled;
        s->is_probing = false;
        (s->trusts_progress ? send_watch : send_empty_watch)(r);
    } else if (s->state == IDENTIFYING && m.created) {
        send_watch(r);
    } else if (s->state == CREATING && m.created && !m.canceled) {
        s->state = WATCHING;
        s->watch_id = m.watch_id;
    } else if (s->state == CREATING && m.created) {
        take_cancellation(r, &m);
    } else if (s->state == WATCHING) {
        if (m.has_events && m.watch_id == s->watch_id)
            take_events(r, message, m.fragment);
        else if (m.canceled && !m.created && m.watch_id == s->watch_id)
            take_cancellation(r, &m);
        else if (m.created || m.canceled)
            take_probe(r, &m);
        else if (s->trusts_progress && !m.has_events)
            advance(r, m.revision + 1);
    }
    s->heard_ns = loop_clock_ns();
}

static void on_done(void *user, int code, const char *message)
{
    struct event_reader *r = user;

    r->stream.call = NULL;
    close_stream(r, bytes_str(code != 0 ? message : "the server has ended the watch"),
                 code == 0 || ctl_retry_helps(code, message));
}

static void open_stream(struct event_reader *r)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};

    r->stream = (struct stream){.state = PROBING, .heard_ns = loop_clock_ns()};
    r->stream.call =
        grpc_rpc_start(r->c->client, &(struct grpc_rpc_args){.method = &etcd_method_watch,
                                                             .stream = true,
                                                             .require_leader = true,
                                                             .handler = &handler,
                                                             .user = r});
    send_probe(r);
}

static void tick(struct event_reader *r, uint64_t since_ns)
{
    const struct stream *s = &r->stream;

    if (s->state == CLOSED && ctl_retry_is_over(r->c, MAX(r->alive_ns, since_ns)))
        r->has_failed = true;
    else if (s->state == CLOSED)
        open_stream(r);
    else if (r->c->command_ns != 0 &&
             loop_clock_ns() - MAX(s->heard_ns, since_ns) > r->c->command_ns)
        close_stream(r, BYTES_LIT("context deadline exceeded"), true);
    else if (s->state == WATCHING && !s->is_probing)
        ask_for_progress(r);
}

const char *event_reader_reach(struct event_reader *r, int64_t revision)
{
    uint64_t since_ns = loop_clock_ns(), tick_ns = 0;

    while (!r->has_failed && !r->is_stopped &&
           (r->next <= revision || r->stream.state != WATCHING)) {
        if (loop_clock_ns() >= tick_ns) {
            tick(r, since_ns);
            tick_ns = loop_clock_ns() + TICK_MS * UINT64_C(1000000);
        }
        loop_run_once(r->c->loop, TICK_MS);
    }
    r->stream.has_caught_up = !r->has_failed;
    return r->has_failed ? r->last_error : NULL;
}

bool event_reader_is_following(const struct event_reader *r)
{
    return r->stream.has_caught_up;
}

struct event_reader *event_reader_new(struct ctl *c, const struct event_reader_args *args)
{
    struct event_reader *r = xmalloc(sizeof(*r));

    ctl_connect(c);
    *r = (struct event_reader){.c = c, .args = *args, .next = args->revision};
    return r;
}

void event_reader_free(struct event_reader *r)
{
    if (r == NULL)
        return;
    grpc_rpc_free(r->stream.call);
    free(r->last_error);
    free(r);
}
