/* See resumed_stream.h. */
#include "proxyd/streams/resumed_stream.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/v3election.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/server/limits.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/peek.h"
#include "proxyd/proxyd.h"

enum {
    AGAIN_MS = 50,
    PAUSE_BYTES = 64 << 10,         /* unread; the member then gets no more credit */
    UNANSWERED_BYTES_MAX = 8 << 20, /* of keep-alive requests */
    SERVED_MS = 1000,               /* a call that lasted so long was not refused */
    OUTAGE_MS_MAX = 10000,          /* without any member that serves; then the client is told */
};

struct resumed_stream {
    struct proxyd *p;
    struct local_call *client;
    const char *path;
    /* Of an observer: the part of an answer that the next member repeats. NULL for renewals. */
    struct bytes (*state_of)(struct bytes answer);
    struct http_call *call;
    struct loop_timer *timer;
    uint64_t tried;
    uint64_t called_ms, served_ms;
    struct buf requests;     /* frames for the next member */
    size_t answered_bytes;   /* at the start of `requests` */
    size_t unconsumed_bytes; /* flow-control credit that the member has not got back */
    struct buf in, last_state;
    bool half_closed, has_called;
    bool has_sent_ticket; /* on this call */
};

static void on_drained(void *state)
{
    struct resumed_stream *s = state;

    if (s->call != NULL && s->unconsumed_bytes != 0)
        http_call_consumed(s->call, s->unconsumed_bytes);
    s->unconsumed_bytes = 0;
}

static void on_answer(void *user, struct bytes answer)
{
    struct resumed_stream *s = user;

    if (s->state_of != NULL) {
        if (bytes_eq(s->state_of(answer), buf_bytes(&s->last_state)))
            return;
        buf_clear(&s->last_state);
        buf_append_bytes(&s->last_state, s->state_of(answer));
    } else if (s->answered_bytes < s->requests.len) { /* members answer renewals in order */
        s->answered_bytes +=
            GRPC_PREFIX_BYTES + grpc_frame_len(s->requests.data + s->answered_bytes);
    }
    if (s->state_of == NULL && !s->half_closed) /* Some clients open a stream for each renewal. */
        local_call_outlive_token(s->client);
    local_call_send(s->client, answer);
}

static void on_headers(void *user, struct http_call *call, int status)
{
    struct resumed_stream *s = user;

    call_note_user(local_call_caller(s->client)->request, call);
}

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct resumed_stream *s = user;

    s->served_ms = loop_now_ms(s->p->loop);
    grpc_frames_feed(&s->in, data, on_answer, s);
    buf_consume(&s->requests, s->answered_bytes);
    s->answered_bytes = 0;
    s->unconsumed_bytes += data.len;
    if (local_call_queued(s->client) <= PAUSE_BYTES)
        on_drained(s);
}

static void try_again(struct resumed_stream *s, struct bytes why)
{
    if (loop_now_ms(s->p->loop) - s->served_ms > OUTAGE_MS_MAX)
        local_call_end(s->client, GRPC_UNAVAILABLE, why);
    else
        loop_timer_start(s->timer, AGAIN_MS, 0);
}

/* A ticket is a header field, so one that came later needs a new call. */
static bool lacks_ticket(const struct resumed_stream *s)
{
    return local_call_caller(s->client)->ticket != NULL && !s->has_sent_ticket;
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct resumed_stream *s = user;
    int code = grpc_status_of_call(call, error);
    struct bytes text = grpc_message_of_call(call);

    if (error == -ECANCELED)
        return; /* the stream is freed */
    s->call = NULL;
    s->unconsumed_bytes = 0;
    buf_clear(&s->in);
    if (loop_now_ms(s->p->loop) - s->called_ms > SERVED_MS)
        s->served_ms = loop_now_ms(s->p->loop);
    if (refusal_is_temporary(code, text) ||
        (code != GRPC_OK && s->requests.len != 0 && lacks_ticket(s)))
        try_again(s, text);
    else
        local_call_end(s->client, code, text);
}

static void call_member(void *user)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    struct resumed_stream *s = user;
    struct endpoint *at = members_next(s->p->members, &s->tried);
    enum traffic traffic = s->state_of != NULL ? TRAFFIC_WAIT : TRAFFIC_KEEP_ALIVE;
    struct caller caller = *local_call_caller(s->client);

    /* Keep-alives are the client's, but an observer's call is repeated without its doing. */
    caller.is_passive |= s->state_of != NULL && s->has_called;
    s->has_called |= at != NULL;
    s->has_sent_ticket = caller.ticket != NULL;
    s->called_ms = loop_now_ms(s->p->loop);
    if (at != NULL)
        s->call =
            grpc_call_start(endpoint_client_for(at, traffic), &(struct grpc_call_args){
                                                                  .proxy_id = s->p->id,
                                                                  .path = s->path,
                                                                  .caller = &caller,
                                                                  .frames = buf_bytes(&s->requests),
                                                                  .stays_open = !s->half_closed,
                                                                  .repeatable = true,
                                                                  .paced = true,
                                                                  .handler = &handler,
                                                                  .user = s,
                                                              });
    if (s->call == NULL)
        try_again(s, bytes_str(members_unavailable_text(s->p->members)));
}

static void on_message(void *state, struct bytes message)
{
    struct resumed_stream *s = state;
    size_t at = s->requests.len;

    grpc_frame_put(&s->requests, message);
    if (s->state_of != NULL) {
        s->half_closed = true;
        call_member(s);
    } else if (s->call != NULL) {
        http_call_data(s->call, bytes_of(s->requests.data + at, s->requests.len - at));
    }
    if (s->requests.len <= UNANSWERED_BYTES_MAX)
        return;
    limit_hit(LIMIT_PROXY_KEEP_ALIVES, UNANSWERED_BYTES_MAX, NULL);
    local_call_end(s->client, GRPC_RESOURCE_EXHAUSTED, BYTES_LIT("etcdserver: too many requests"));
}

static void on_half_closed(void *state)
{
    struct resumed_stream *s = state;

    s->half_closed = true;
    if (s->call != NULL)
        http_call_end(s->call);
}

static struct resumed_stream *stream_new(struct proxyd *p, struct local_call *client,
                                         const char *path, struct bytes (*state_of)(struct bytes))
{
    struct resumed_stream *s = xcalloc(1, sizeof(*s));

    s->p = p;
    s->client = client;
    s->path = path;
    s->state_of = state_of;
    s->served_ms = loop_now_ms(p->loop);
    s->timer = loop_timer_new(p->loop, "resumed stream", call_member, s);
    return s;
}

static void stream_free(void *state)
{
    struct resumed_stream *s = state;

    if (s->call != NULL)
        http_call_cancel(s->call);
    loop_timer_free(s->timer);
    buf_fini(&s->requests);
    buf_fini(&s->in);
    buf_fini(&s->last_state);
    free(s);
}

static void *open_keep_alive(struct proxyd *p, struct local_call *client)
{
    struct resumed_stream *s = stream_new(p, client, etcd_method_lease_keep_alive.path, NULL);

    call_member(s);
    return s;
}

static struct bytes leader_of(struct bytes answer)
{
    return peek_field(answer, PB_LEADER_RESPONSE__KV);
}

static void *open_observe(struct proxyd *p, struct local_call *client)
{
    local_call_outlive_token(client);
    return stream_new(p, client, etcd_method_observe.path, leader_of);
}

static struct bytes whole(struct bytes answer)
{
    return answer;
}

static void *open_health_watch(struct proxyd *p, struct local_call *client)
{
    return stream_new(p, client, "/grpc.health.v1.Health/Watch", whole);
}

const struct local_service keep_alive_service = {
    .open = open_keep_alive,
    .message = on_message,
    .half_closed = on_half_closed,
    .drained = on_drained,
    .close = stream_free,
};

const struct local_service observe_service = {
    .open = open_observe,
    .message = on_message,
    .drained = on_drained,
    .close = stream_free,
};

const struct local_service health_watch_service = {
    .open = open_health_watch,
    .message = on_message,
    .drained = on_drained,
    .close = stream_free,
};
