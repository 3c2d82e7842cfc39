/*
 * The calls of a gRPC channel (grpc_channel.h): sending them, reading their responses and status,
 * retrying them, and renewing an expired token. grpc_channel.c keeps the connections to the
 * endpoints.
 */
#include "lib/grpc/grpc_channel_internal.h"

#include "lib/api/errors.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/grpc/grpc_frame.h"
#include "lib/grpc/proxy_error.h"
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    RETRY_MS = 25,  /* between two sendings of one call */
    LOGINS_MAX = 3, /* for one call: a restart or an auth change can also end the new token */
};

/* ---- calls ---- */

static void token_renew(struct grpc_channel *channel);

static void call_wait(struct grpc_rpc *call)
{
    struct grpc_channel *channel = call->channel;
    bool needs_login = channel->token_expired && call->method != &etcd_method_authenticate;

    if (call->deadline_ns == 0)
        grpc_channel_expect_response(channel);
    call->endpoint = NULL;
    list_remove(&call->link);
    list_push_back(needs_login ? &channel->renewal : &channel->waiting, &call->link);
    if (needs_login)
        token_renew(channel);
}

void grpc_call_destroy(struct grpc_rpc *call)
{
    struct http_call *http = call->http;

    call->http = NULL;
    list_remove(&call->link);
    loop_timer_free(call->timer);
    loop_timer_free(call->retry);
    call->timer = call->retry = NULL;
    if (http != NULL) {
        call->handler = NULL; /* its on_closed still comes and frees */
        http_call_cancel(http);
        return;
    }
    buf_fini(&call->requests);
    buf_fini(&call->answer);
    free(call->last_refusal);
    free(call);
}

static bool is_over(const struct grpc_rpc *call)
{
    return call->deadline_ns != 0 && loop_clock_ns() >= call->deadline_ns;
}

/* An answer that comes after the deadline is none, whichever the loop hears of first. */
static void call_done(struct grpc_rpc *call, int code, const char *message)
{
    const struct grpc_rpc_handler *handler = call->handler;
    void *user = call->user;
    CLEANUP(freep) char *text = NULL;

    if (code == 0 && is_over(call))
        code = GRPC_DEADLINE_EXCEEDED;
    if (code == GRPC_DEADLINE_EXCEEDED && call->last_refusal != NULL)
        text = xasprintf("context deadline exceeded: %s", call->last_refusal);
    else
        text = code != 0 ? grpc_error_text(code, message) : xstrdup("");
    grpc_call_destroy(call);
    if (handler != NULL && handler->on_done != NULL)
        handler->on_done(user, code, text);
}

static void on_deadline(void *user)
{
    struct grpc_rpc *call = user;
    struct grpc_channel *channel = call->channel;

    if (call->http == NULL) {
        for (size_t i = 0; i < channel->endpoint_count; i++) {
            const struct endpoint *e = &channel->endpoints[i];

            if (!e->up && e->error != NULL)
                grpc_endpoint_report(e, e->error);
        }
    }
    call_done(call, GRPC_DEADLINE_EXCEEDED, "context deadline exceeded");
}

static void on_outage_limit(void *user)
{
    struct grpc_rpc *call = user;

    if (!call->answered && grpc_channel_report_outage(call->channel))
        call_done(call, GRPC_DEADLINE_EXCEEDED, "context deadline exceeded");
}

static void frame_append(struct buf *out, const ProtobufCMessage *message)
{
    size_t size = protobuf_c_message_get_packed_size(message);
    size_t begin = grpc_frame_begin(out);

    protobuf_c_message_pack(message, buf_reserve(out, size));
    out->len += size;
    grpc_frame_end(out, begin);
}

static void on_http_headers(void *user, struct http_call *http, int status)
{
    struct grpc_rpc *call = user;

    if (call->handler == NULL)
        return;
    call->endpoint->answers = true;
    call->endpoint->pause_ms = PAUSE_MS_MIN;
    if (call->asked_field != NULL)
        call->handler->on_field(call->user, http_call_header(http, call->asked_field));
}

static void on_http_data(void *user, struct http_call *http, struct bytes data)
{
    struct grpc_rpc *call = user;
    struct bytes rest, message;

    if (call->handler == NULL || call->code >= 0)
        return;
    buf_append_bytes(&call->answer, data);
    rest = buf_bytes(&call->answer);
    while (rest.len >= GRPC_PREFIX_BYTES) {
        bool compressed = grpc_frame_is_compressed(rest.data);
        size_t size = grpc_frame_len(rest.data);

        if (compressed || size > call->answer_bytes_max) {
            call->code = compressed ? GRPC_INTERNAL : GRPC_RESOURCE_EXHAUSTED;
            call->too_large = compressed ? 0 : size;
            http_call_cancel(http);
            return;
        }
        if (!grpc_frame_next(&rest, &message))
            break;
        call->answered = true;
        free(TAKE(call->endpoint->refusal));
        if (call->deadline_ns == 0)
            loop_timer_stop(call->channel->outage);
        // cppcheck-suppress nullPointerRedundantCheck ; the callback may clear the handler
        call->handler->on_message(call->user, message);
        if (call->handler == NULL)
            return; /* freed by its owner */
    }
    buf_consume(&call->answer, call->answer.len - rest.len);
}

/* The status the server gave; -1: none. *ret_message: free() */
static int grpc_status(struct http_call *http, char **ret_message)
{
    struct bytes status = http_call_trailer(http, "grpc-status");
    struct bytes message = http_call_trailer(http, "grpc-message");
    int code;

    if (status.data == NULL) {
        status = http_call_header(http, "grpc-status"); /* Trailers-Only */
        message = http_call_header(http, "grpc-message");
    }
    code = grpc_code_parse(status);
    if (code >= 0)
        *ret_message = grpc_message_decode(message);
    return code;
}

/* A request that is too large goes nowhere, not even to the next endpoint. */
static void on_request_too_large(void *user)
{
    struct grpc_rpc *call = user;
    CLEANUP(freep)
    char *message =
        xasprintf("trying to send message larger than max (%zu vs. %" PRIu64 ")",
                  call->requests.len - GRPC_PREFIX_BYTES, call->channel->request_bytes_max);

    call_done(call, GRPC_RESOURCE_EXHAUSTED, message);
}

static void on_retry(void *user)
{
    struct grpc_rpc *call = user;

    call_wait(call);
    grpc_calls_start(call->channel);
}

/* Retries would hide why a member does not serve, or why a proxy has no member. */
static void note_refusal(struct grpc_rpc *call, int code, const char *message)
{
    free(TAKE(call->last_refusal));
    free(TAKE(call->endpoint->refusal));
    if (code != GRPC_UNAVAILABLE || message == NULL)
        return;
    if (call->endpoint->is_ready)
        call->endpoint->refusal = xstrdup(message);
    if (strncmp(message, PROXY_NO_MEMBER_TEXT, strlen(PROXY_NO_MEMBER_TEXT)) == 0)
        call->last_refusal = xstrdup(message);
}

static void call_again(struct grpc_rpc *call)
{
    buf_clear(&call->answer);
    list_remove(&call->link);
    list_push_back(&call->channel->started, &call->link); /* not picked up before the pause ends */
    if (call->retry == NULL)
        call->retry = loop_timer_new(call->channel->loop, "retry", on_retry, call);
    loop_timer_start(call->retry, RETRY_MS, 0);
}

/* "user name is empty" is also the response to adding such a user, so it counts only without a
 * token. */
static bool token_expire(struct grpc_channel *channel, int outcome, bool had_token)
{
    if (channel->user == NULL ||
        (outcome != OUT_INVALID_AUTH_TOKEN && outcome != OUT_AUTH_OLD_REVISION &&
         (outcome != OUT_USER_EMPTY || had_token)))
        return false;
    channel->token_expired = true;
    return true;
}

bool grpc_channel_expire_token(struct grpc_channel *channel, const char *error)
{
    static const char label[] = " desc = ";
    const char *status = strstr(error, label);
    const char *text = status != NULL ? status + strlen(label) : error;

    return token_expire(channel, grpc_outcome_of_text(bytes_str(text)), false);
}

static void on_http_closed(void *user, struct http_call *http, int error)
{
    struct grpc_rpc *call = user;
    CLEANUP(freep) char *message = NULL;
    bool reads = (call->method->flags & METHOD_READS) != 0, may_retry;
    int code, outcome;

    call->http = NULL;
    if (call->handler == NULL) {
        grpc_call_destroy(call);
        return;
    }
    if (call->code >= 0) {
        if (call->too_large != 0)
            message = xasprintf("grpc: received message larger than max (%zu vs. %" PRIu64 ")",
                                call->too_large, call->answer_bytes_max);
        call_done(call, call->code, message != NULL ? message : "malformed answer");
        return;
    }
    code = grpc_status(http, &message);
    if (code < 0 && error == 0) {
        int status = http_call_status(http);

        message = xasprintf("unexpected HTTP status code received from server: %d (%s)", status,
                            http_status_text(status));
        code = status == 404 ? GRPC_UNIMPLEMENTED : GRPC_UNKNOWN;
    } else if (code < 0) {
        uint32_t reset = http_call_reset_code(http);
        bool unsent = error == -ECONNRESET && reset == HTTP_RESET_REFUSED_STREAM;

        if (!call->answered && (call->stream ? unsent && !call->has_sent_more : unsent || reads)) {
            call_again(call);
            return;
        }
        code = GRPC_UNAVAILABLE;
        message =
            xasprintf("error reading from server: EOF%s", grpc_endpoint_tls_hint(call->endpoint));
    }
    outcome = message != NULL ? grpc_outcome_of_text(bytes_str(message)) : -1;
    if (outcome == OUT_NOT_SUPPORTED_FOR_LEARNER)
        may_retry = call->channel->endpoint_count > 1;
    else
        may_retry = code == GRPC_UNAVAILABLE && reads;
    note_refusal(call, code, message);
    if (may_retry && !call->stream && !call->answered) {
        call_again(call);
        return;
    }
    if (call->method != &etcd_method_authenticate &&
        token_expire(call->channel, outcome, call->had_token) && !call->stream && !call->answered &&
        call->logins++ < LOGINS_MAX) {
        call_again(call);
        return;
    }
    call_done(call, code, message);
}

static bool call_send_on(struct grpc_rpc *call, struct endpoint *e)
{
    static const struct http_call_handler handler = {
        .on_headers = on_http_headers, .on_data = on_http_data, .on_closed = on_http_closed};
    struct http_header headers[6] = {
        HTTP_HEADER("content-type", "application/grpc"),
        HTTP_HEADER("te", "trailers"),
        {BYTES_LIT("user-agent"), bytes_str(call->channel->user_agent)}};
    size_t header_count = 3;
    struct bytes body = buf_bytes(&call->requests);

    if (call->require_leader)
        headers[header_count++] = HTTP_HEADER("hasleader", "true");
    if (call->asked_field != NULL)
        headers[header_count++] =
            (struct http_header){bytes_str(call->asked_field), BYTES_LIT("?")};
    call->had_token = call->channel->token != NULL && call->method != &etcd_method_authenticate;
    if (call->had_token) {
        headers[header_count] = HTTP_HEADER("token", "");
        headers[header_count++].value = bytes_str(call->channel->token);
    }
    call->http = http_call_start(e->http, &(struct http_call_args){
                                              .method = BYTES_LIT("POST"),
                                              .path = bytes_str(call->method->path),
                                              .headers = headers,
                                              .header_count = header_count,
                                              .body = &body,
                                              .body_count = body.len > 0 ? 1 : 0,
                                              .body_open = !call->finished,
                                              .handler = &handler,
                                              .user = call,
                                          });
    if (call->http == NULL)
        return false;
    call->endpoint = e;
    list_remove(&call->link);
    list_push_back(&call->channel->started, &call->link);
    return true;
}

/* Starts what waits, as far as there are connections. What is over is not sent any more: its timer
 * ends it. */
void grpc_calls_start(struct grpc_channel *channel)
{
    while (!list_empty(&channel->waiting)) {
        struct grpc_rpc *call = LIST_ENTRY(channel->waiting.next, struct grpc_rpc, link);
        struct endpoint *e;

        if (is_over(call)) {
            list_remove(&call->link);
            list_push_back(&channel->started, &call->link);
            continue;
        }
        e = grpc_endpoint_pick(channel);
        if (e == NULL || !call_send_on(call, e))
            return;
    }
}

struct grpc_rpc *grpc_rpc_start(struct grpc_channel *channel, const struct grpc_rpc_args *args)
{
    struct grpc_rpc *call = xcalloc(1, sizeof(*call));

    call->channel = channel;
    call->method = args->method;
    call->handler = args->handler;
    call->user = args->user;
    call->stream = args->stream;
    call->finished = !args->stream;
    call->require_leader = args->require_leader;
    call->asked_field = args->asked_field;
    call->answer_bytes_max = channel->answer_bytes_max;
    if (args->answer_bytes_max != 0)
        call->answer_bytes_max = MIN(call->answer_bytes_max, args->answer_bytes_max);
    call->code = -1;
    list_init(&call->link);
    if (args->request != NULL)
        frame_append(&call->requests, args->request);
    if (args->timeout_ns != 0) {
        call->deadline_ns = loop_clock_ns() + args->timeout_ns;
        call->timer = loop_timer_new(channel->loop, "deadline", on_deadline, call);
        loop_timer_start(call->timer, loop_ms_from_ns(args->timeout_ns), 0);
    } else if (args->outage_ns != 0) {
        call->timer = loop_timer_new(channel->loop, "outage limit", on_outage_limit, call);
        loop_timer_start(call->timer, loop_ms_from_ns(args->outage_ns),
                         loop_ms_from_ns(args->outage_ns));
    }
    if (call->requests.len > channel->request_bytes_max + GRPC_PREFIX_BYTES) {
        call->retry = loop_timer_new(channel->loop, "too large", on_request_too_large, call);
        list_push_back(&channel->started, &call->link);
        loop_timer_start(call->retry, 0, 0);
        return call;
    }
    call_wait(call);
    grpc_calls_start(channel);
    return call;
}

void grpc_rpc_send(struct grpc_rpc *call, const ProtobufCMessage *message)
{
    if (call->http == NULL) {
        frame_append(&call->requests, message);
        return;
    }
    /* The first request is kept, in case the stream is refused. */
    call->has_sent_more = call->has_sent_more || call->requests.len != 0;
    buf_clear(&call->requests);
    frame_append(&call->requests, message);
    http_call_data(call->http, buf_bytes(&call->requests));
}

void grpc_rpc_free(struct grpc_rpc *call)
{
    if (call != NULL)
        grpc_call_destroy(call);
}

/* ---- a new token ---- */

static void on_token(void *user, struct bytes message)
{
    struct grpc_channel *channel = user;
    Etcdserverpb__AuthenticateResponse *answer =
        etcdserverpb__authenticate_response__unpack(NULL, message.len, message.data);

    if (answer != NULL)
        grpc_channel_set_token(channel, answer->token);
    etcdserverpb__authenticate_response__free_unpacked(answer, NULL);
}

static void on_token_done(void *user, int code, const char *message)
{
    struct grpc_channel *channel = user;
    int outcome = grpc_outcome_of_text(bytes_str(message));
    bool is_transient = code == GRPC_UNAVAILABLE || code == GRPC_DEADLINE_EXCEEDED ||
                        code == GRPC_RESOURCE_EXHAUSTED || outcome == OUT_AUTH_OLD_REVISION;
    struct list calls; /* A callback may start a call, which waits for the next login. */

    if (outcome == OUT_AUTH_NOT_ENABLED)
        grpc_channel_set_token(channel, NULL);
    channel->renewing = false;
    channel->token_expired = code != 0 && outcome != OUT_AUTH_NOT_ENABLED;
    list_init(&calls);
    while (!list_empty(&channel->renewal)) {
        struct list *link = channel->renewal.next;

        list_remove(link);
        list_push_back(&calls, link);
    }
    while (!list_empty(&calls)) {
        struct grpc_rpc *call = LIST_ENTRY(calls.next, struct grpc_rpc, link);

        if (!channel->token_expired)
            call_wait(call);
        else if (is_transient)
            call_again(call); /* until its own deadline */
        else
            call_done(call, code, message);
    }
    grpc_calls_start(channel);
}

static void token_renew(struct grpc_channel *channel)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_token,
                                                    .on_done = on_token_done};
    Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;

    if (channel->renewing)
        return;
    channel->renewing = true;
    request.name = channel->user;
    request.password = channel->password;
    grpc_rpc_start(channel, &(struct grpc_rpc_args){.method = &etcd_method_authenticate,
                                                    .request = &request.base,
                                                    .timeout_ns = UINT64_C(5000000000),
                                                    .handler = &handler,
                                                    .user = channel});
}

/* ---- waiting for one answer ---- */

struct unary {
    const struct etcd_method *method;
    ProtobufCMessage *answer;
    struct grpc_error error;
    bool done, malformed;
};

static void on_unary_message(void *user, struct bytes message)
{
    struct unary *u = user;

    if (u->answer != NULL)
        return;
    u->answer = protobuf_c_message_unpack(etcd_method_types(u->method)->output, NULL, message.len,
                                          message.data);
    u->malformed = u->answer == NULL;
}

static void on_unary_done(void *user, int code, const char *message)
{
    struct unary *u = user;

    u->done = true;
    if (code == 0 && u->answer == NULL) {
        u->error.code = GRPC_INTERNAL;
        u->error.message = grpc_error_text(GRPC_INTERNAL, "the answer makes no sense");
        return;
    }
    u->error.code = code;
    u->error.message = code != 0 ? xstrdup(message) : NULL;
}

int grpc_channel_unary(struct grpc_channel *channel, const struct etcd_method *method,
                       const ProtobufCMessage *request, uint64_t timeout_ns, ProtobufCMessage **ret,
                       struct grpc_error *ret_error)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_unary_message,
                                                    .on_done = on_unary_done};
    struct unary u = {.method = method};

    grpc_rpc_start(channel, &(struct grpc_rpc_args){.method = method,
                                                    .request = request,
                                                    .timeout_ns = timeout_ns,
                                                    .handler = &handler,
                                                    .user = &u});
    while (!u.done)
        loop_run_once(channel->loop, 1000);
    if (u.error.code != 0) {
        if (u.answer != NULL)
            protobuf_c_message_free_unpacked(u.answer, NULL);
        *ret_error = u.error;
        return u.error.code;
    }
    *ret = u.answer;
    return 0;
}
