/*
 * See forward.h.
 *
 *   request --> [body complete] --> sent --> answer --> over
 *                     ^              |
 *                     +-- next one --+    as long as the client has heard nothing
 *
 * A short answer is collected and leaves in one piece; a long one, or a stream, as it comes, no faster than
 * the client takes it.
 */
#include "proxyd/forward.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/http/http_client.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/util/list.h"
#include "lib/util/macros.h"
#include "proxyd/forward_headers.h"
#include "proxyd/grpc_call.h"
#include "proxyd/members.h"
#include "proxyd/namespace.h"
#include "proxyd/own.h"
#include "proxyd/peek.h"
#include "proxyd/proxyd.h"
#include "proxyd/registration.h"
#include "proxyd/v2_position.h"
#include "proxyd/websocket_edge.h"

enum {
    /* Until an answer has grown to this size, the loss of its member can be hidden. */
    COLLECTED_BYTES_MAX = 4 << 20,
    AGAIN_MS = 50,
    PATIENCE_MS = 5000, /* an election or a restart takes less */
};

struct forward {
    struct proxyd *p;
    struct http_req *req;
    struct request_kind kind;
    struct bytes body;
    struct list waiting; /* for a connection */
    struct endpoint *at;
    struct http_call *call;                /* NULL: not with a member */
    uint64_t tried;                        /* bits of endpoints */
    uint64_t give_up_ms;                   /* 0: nothing has failed yet */
    struct websocket_edge *websocket;      /* NULL: HTTP on both sides */
    struct buf answer;                     /* collected */
    size_t unconsumed;                     /* bytes of the answer that the client has not taken */
    const struct namespace_method *method; /* in a namespace; else NULL */
    struct buf named;                      /* its request, as members know it */
    struct buf coming;           /* of its answer: a frame or line that is not whole yet */
    uint64_t revision_min;       /* that the answer must have, with serializable ordering */
    struct v2_position position; /* if it waits */
    bool waits;                  /* for events of API 2 */
    bool asks_proxies;           /* MemberList is answered with the registered proxies */
    bool begun;
};

static bool has_named_answer(const struct forward *f)
{
    return f->asks_proxies || (f->method != NULL && f->method->response != NULL);
}

/* The time counts from the first failure, because a member may take long to fail. */
static bool has_patience(struct forward *f)
{
    if (f->give_up_ms == 0)
        f->give_up_ms = loop_now_ms(f->p->loop) + PATIENCE_MS;
    return loop_now_ms(f->p->loop) < f->give_up_ms;
}

/* ---- serializable ordering ---- */

static bool is_ordered(const struct forward *f)
{
    return f->kind.has_revision && f->p->conf->serializable_ordering;
}

/* Returns 0 for an error. Every answer of the KV service begins with its header. */
static uint64_t revision_of_answer(const struct forward *f)
{
    struct bytes answer = buf_bytes(&f->answer);

    if (!f->kind.grpc)
        return peek_number(peek_after(answer, "\"revision\":\""));
    if (answer.len <= GRPC_PREFIX_BYTES || grpc_frame_is_compressed(answer.data))
        return 0;
    answer = bytes_of(answer.data + GRPC_PREFIX_BYTES, answer.len - GRPC_PREFIX_BYTES);
    return pb_find_u64(peek_field(answer, PB_RANGE_RESPONSE__HEADER), PB_RESPONSE_HEADER__REVISION);
}

/* Notes the answer's revision. Returns false if a client has seen a later one before this read. */
static bool keep_order(struct forward *f)
{
    uint64_t revision = is_ordered(f) ? revision_of_answer(f) : 0;

    f->p->revision_seen = MAX(f->p->revision_seen, revision);
    return revision == 0 || !f->kind.reads || revision >= f->revision_min;
}

/* ---- the client's answer ---- */

static void fail(struct forward *f, int status, const char *text)
{
    const struct http_header trailers[] = {
        {BYTES_LIT("grpc-status"), grpc_code_digits(GRPC_UNAVAILABLE)},
        {BYTES_LIT("grpc-message"), bytes_str(text)},
    };

    own_count_dropped(f->p, f->req, status);
    if (f->websocket != NULL)
        websocket_edge_fail(f->websocket, GRPC_UNAVAILABLE, text);
    else if (!f->begun)
        own_refuse(f->req, f->kind.grpc, status, text);
    else if (f->kind.grpc)
        http_respond_end(f->req, trailers, ARRAY_LEN(trailers));
    else
        http_req_reset(f->req, HTTP_RESET_INTERNAL_ERROR);
}

static void write_answer(struct forward *f, struct bytes data)
{
    if (f->websocket != NULL)
        websocket_edge_answer(f->websocket, data);
    else if (data.len != 0)
        http_respond_data(f->req, &data, 1);
}

static void begin(struct forward *f)
{
    struct forward_headers headers;

    f->begun = true;
    http_call_set_repeatable(f->call, f->waits);
    if (f->websocket == NULL) {
        forward_headers_of_answer(f->p, f->req, f->call, &headers);
        http_respond_begin(f->req, http_call_status(f->call), headers.list, headers.count);
    }
    write_answer(f, buf_bytes(&f->answer));
    buf_clear(&f->answer);
    buf_trim(&f->answer, 0);
}

/* The length of what GET would bring is all that HEAD tells of it. */
static struct bytes body_of(struct forward *f)
{
    struct bytes length = http_call_header(f->call, "content-length");
    size_t len = 0;

    if (!bytes_eq(http_req_method(f->req), BYTES_LIT("HEAD")))
        return buf_bytes(&f->answer);
    for (size_t i = 0; i < length.len && len < FORWARD_BODY_BYTES_MAX; i++)
        len = len * 10 + (size_t)(length.data[i] - '0');
    memset(buf_reserve(&f->answer, len), 0, len);
    return bytes_of(f->answer.data, len);
}

static void end_answer(struct forward *f)
{
    struct forward_headers headers, trailers;
    struct bytes body = body_of(f);

    if (f->websocket != NULL) {
        write_answer(f, body);
        websocket_edge_end(f->websocket);
        return;
    }
    forward_trailers_of_answer(f->call, &trailers);
    if (f->begun) {
        http_respond_end(f->req, trailers.list, trailers.count);
        return;
    }
    forward_headers_of_answer(f->p, f->req, f->call, &headers);
    http_respond(f->req, &(struct http_response){
                             .status = http_call_status(f->call),
                             .headers = headers.list,
                             .header_count = headers.count,
                             .body = &body,
                             .body_count = body.len != 0,
                             .trailers = trailers.list,
                             .trailer_count = trailers.count,
                         });
}

/* ---- the member ---- */

static void send_on(struct forward *f);

/* The client of a wait learns from the headers that its wait has begun. */
static void on_headers(void *user, struct http_call *call, int status)
{
    struct forward *f = user;

    if (!f->waits || status != 200)
        return;
    v2_position_begin(&f->position, http_call_header(call, "x-etcd-index"));
    f->tried = f->give_up_ms = 0;
    if (!f->begun)
        begin(f);
}

static void pass_on(struct forward *f, struct bytes data)
{
    if (f->begun && (!f->waits || http_call_status(f->call) == 200)) {
        write_answer(f, data);
        return;
    }
    buf_append_bytes(&f->answer, data);
    if (f->begun || f->answer.len == 0)
        return;
    if ((f->kind.answers_stream && http_call_status(f->call) == 200) ||
        (f->answer.len > COLLECTED_BYTES_MAX && keep_order(f)))
        begin(f);
}

/* Half an event is held back, because the next member would send all of it. */
static void pass_on_events(struct forward *f, struct bytes data)
{
    size_t len;

    buf_append_bytes(&f->coming, data);
    len = v2_position_advance(&f->position, buf_bytes(&f->coming));
    pass_on(f, bytes_of(f->coming.data, len));
    buf_consume(&f->coming, len);
}

/* As namespace_translate_frames. */
static bool translate_frames(struct forward *f, struct bytes *in, struct buf *out)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    struct bytes message;

    if (!f->asks_proxies)
        return namespace_translate_frames(f->method->response, bytes_str(f->p->conf->namespace), in,
                                          out);
    if (!grpc_frame_next(in, &message))
        return true;
    if (!registration_put_list(f->p, message, &list))
        return false;
    grpc_frame_put(out, buf_bytes(&list));
    *in = BYTES_EMPTY;
    return true;
}

static void translate_answer(struct forward *f, struct bytes data)
{
    CLEANUP(buf_fini) struct buf named = BUF_INIT;
    struct bytes in;

    buf_append_bytes(&f->coming, data);
    in = buf_bytes(&f->coming);
    if (!translate_frames(f, &in, &named)) {
        http_call_cancel(TAKE(f->call));
        fail(f, 502, "httpproxy: the member's answer has keys outside of the namespace");
        return;
    }
    buf_consume(&f->coming, f->coming.len - in.len);
    pass_on(f, buf_bytes(&named));
}

void forward_drained(struct forward *f)
{
    if (f->call != NULL && f->unconsumed != 0)
        http_call_consumed(f->call, f->unconsumed);
    f->unconsumed = 0;
}

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct forward *f = user;

    if (has_named_answer(f))
        translate_answer(f, data);
    else if (f->waits && http_call_status(call) == 200)
        pass_on_events(f, data);
    else
        pass_on(f, data);
    f->unconsumed += data.len;
    if (http_req_queued(f->req) == 0)
        forward_drained(f);
}

/* The member has answered with an error, and the request is safe to send to another one. */
static bool is_refused_for_now(const struct forward *f)
{
    struct bytes answer = buf_bytes(&f->answer), text;
    int code = GRPC_UNKNOWN;

    if (f->kind.grpc) {
        code = grpc_status_of_call(f->call, 0);
        if (code == GRPC_OK || http_call_status(f->call) != 200)
            return false;
        text = grpc_message_of_call(f->call);
    } else if (http_call_status(f->call) < 400) {
        return false;
    } else if (peek_starts_with(answer, BYTES_LIT("{\"errorCode\":300,"))) { /* API 2, from Raft */
        text = peek_after(answer, "\"cause\":\"");
    } else {
        text = peek_after(answer, "\"message\":\"");
    }
    if (refusal_is_of_learner(text) && endpoint_is_learner(f->at))
        return false; /* it was chosen because there are only learners */
    return f->kind.reads ? refusal_is_temporary(code, text) : refusal_is_harmless(text);
}

/* Both return true if the request is to be sent again; otherwise they have ended the answer. */
static bool take_answer(struct forward *f)
{
    if (endpoint_leads_back(f->at, f->call))
        return true;
    if ((!f->begun || f->waits) && is_refused_for_now(f) && has_patience(f))
        return true;
    if (!keep_order(f))
        return true;
    if (f->waits && f->begun && http_call_status(f->call) != 200)
        fail(f, 502, "httpproxy: no member can continue the wait");
    else
        end_answer(f);
    return false;
}

static bool take_loss(struct forward *f)
{
    if (f->position.is_complete)
        end_answer(f);
    else if (f->begun && f->kind.grpc && http_call_reset_code(f->call) == HTTP_RESET_REFUSED_STREAM)
        http_req_reset(f->req, HTTP_RESET_REFUSED_STREAM); /* the member canceled a slow read */
    else if (f->begun && !f->waits)
        fail(f, 502, "httpproxy: the member was lost");
    else if (!f->kind.reads && http_call_reset_code(f->call) != HTTP_RESET_REFUSED_STREAM)
        fail(f, 502, "httpproxy: unable to get response from 1 endpoint(s)");
    else
        return true;
    return false;
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct forward *f = user;
    bool again;

    if (error == -ECANCELED)
        return;
    again = error == 0 ? take_answer(f) : take_loss(f);
    f->call = NULL;
    if (!again)
        return;
    f->unconsumed = 0;
    buf_clear(&f->answer);
    buf_clear(&f->coming);
    send_on(f);
}

static bool call_member(struct forward *f)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    struct bytes body = f->named.len != 0 ? buf_bytes(&f->named) : f->body;
    struct bytes path =
        f->asks_proxies ? BYTES_LIT("/etcdserverpb.KV/Range") : own_path_at_member(f->req);
    CLEANUP(buf_fini) struct buf resumed = BUF_INIT;
    struct forward_headers headers;

    if (f->waits && f->begun) {
        v2_position_put_path(&f->position, path, &resumed);
        path = buf_bytes(&resumed);
    }
    forward_headers_of_request(f->p, f->req, &f->kind, has_named_answer(f) || is_ordered(f),
                               &headers);
    f->call = http_call_start(
        endpoint_client(f->at),
        &(struct http_call_args){
            .method = f->websocket != NULL ? BYTES_LIT("POST") : http_req_method(f->req),
            .path = path,
            .headers = headers.list,
            .header_count = headers.count,
            .body = &body,
            .body_count = body.len != 0,
            .paced = true,
            .secret = f->kind.has_password,
            .repeatable = f->kind.reads,
            .handler = &handler,
            .user = f,
        });
    return f->call != NULL;
}

/* To the next member; or waits for a connection, or gives up. */
static void send_on(struct forward *f)
{
    struct members *m = f->p->members;
    bool is_v2 = peek_starts_with(http_req_path(f->req), BYTES_LIT("/v2/"));

    list_remove(&f->waiting);
    while ((f->at = is_v2 ? members_pick_steady(m, f->tried) : members_pick(m, f->tried)) != NULL) {
        f->tried |= UINT64_C(1) << endpoint_number(f->at);
        if (call_member(f))
            return;
    }
    if ((f->tried != 0 || members_may_connect(m)) && has_patience(f)) {
        f->tried = 0;
        list_push_back(&f->p->waiting, &f->waiting);
        if (!loop_timer_active(f->p->again))
            loop_timer_start(f->p->again, AGAIN_MS, 0);
    } else if (f->tried != 0) {
        fail(f, 502, "httpproxy: unable to get response from any endpoint");
    } else {
        fail(f, 503, "httpproxy: zero endpoints currently available");
    }
}

void forward_waiting(void *proxyd)
{
    struct proxyd *p = proxyd;
    struct list now;

    list_init(&now);
    while (!list_empty(&p->waiting))
        list_push_back(&now, list_pop_front(&p->waiting));
    while (!list_empty(&now))
        send_on(LIST_ENTRY(list_pop_front(&now), struct forward, waiting));
}

/* ---- the client's request ---- */

static bool asks_for_members(const struct forward *f)
{
    return f->kind.grpc && *f->p->conf->advertise != '\0' &&
           bytes_eq(http_req_path(f->req), BYTES_LIT("/etcdserverpb.Cluster/MemberList"));
}

static void tell_of_proxies(struct forward *f)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    if (f->p->registration == NULL) {
        own_tell_members(f->p, f->req);
        return;
    }
    f->asks_proxies = true;
    registration_put_request(f->p, &request);
    grpc_frame_put(&f->named, buf_bytes(&request));
    send_on(f);
}

/* The keys of a request get the prefix. False: it is answered. */
static bool translate_request(struct forward *f)
{
    struct bytes in = f->body;

    if (f->method == NULL || f->method->request == NULL)
        return true;
    if (in.len != 0 && in.data[0] != 0) {
        own_respond_grpc(f->req, GRPC_UNIMPLEMENTED,
                         "httpproxy: a compressed request to a proxy with a namespace");
        return false;
    }
    if (namespace_translate_frames(f->method->request, bytes_str(f->p->conf->namespace), &in,
                                   &f->named) &&
        in.len == 0 && f->named.len != 0)
        return true;
    own_respond_grpc(f->req, GRPC_INVALID_ARGUMENT, "httpproxy: malformed request");
    return false;
}

struct forward *forward_start(struct proxyd *p, const struct forward_args *args)
{
    struct forward *f = http_req_memory(args->req, sizeof(*f));

    f->p = p;
    f->req = args->req;
    f->kind = args->kind;
    f->body = args->body;
    f->websocket = args->websocket;
    f->method = args->method;
    f->revision_min = p->revision_seen;
    f->waits = bytes_eq(http_req_method(f->req), BYTES_LIT("GET")) &&
               v2_position_init(&f->position, http_req_path(f->req));
    list_init(&f->waiting);
    if (asks_for_members(f))
        tell_of_proxies(f);
    else if (translate_request(f))
        send_on(f);
    return f;
}

void forward_end(struct forward *f)
{
    if (f == NULL)
        return;
    list_remove(&f->waiting);
    if (f->call != NULL)
        http_call_cancel(f->call);
    buf_fini(&f->answer);
    buf_fini(&f->named);
    buf_fini(&f->coming);
}
