/* See call.h and call_private.h. */
#include "lib/server/call.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "lib/http/websocket_server.h"
#include "lib/loop/loop.h"
#include "lib/server/call_private.h"
#include "lib/server/server_private.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"

enum {
    RECEIVE_OVERHEAD_BYTES = 512 << 10, /* etcd: grpcOverheadBytes */
    HELD_BYTES_MAX = 4 << 20,
    FIELD_NAME_BYTES_MAX = 64,
};
#define MS UINT64_C(1000000) /* in ns */

static struct server *server_of(const struct server_call *call)
{
    return call->request->server;
}

/* ---- statistics ---- */

void server_call_stats_init(struct server_call_stats *stats)
{
    /* prometheus.DefBuckets, which grpc-prometheus uses. */
    static const uint64_t bounds_ns[] = {
        5 * MS,   10 * MS,   25 * MS,   50 * MS,   100 * MS,   250 * MS,
        500 * MS, 1000 * MS, 2500 * MS, 5000 * MS, 10000 * MS,
    };

    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++) {
        stats->methods[i].handling.bounds_ns = bounds_ns;
        stats->methods[i].handling.buckets = ARRAY_LEN(bounds_ns);
    }
}

const struct server_call_stats *server_call_stats(const struct server *s)
{
    return &s->stats;
}

static struct server_method_stats *stats_of(const struct server_call *call)
{
    return &server_of(call)->stats.methods[call->method->index];
}

static void count_received(const struct server_call *call, size_t len)
{
    stats_of(call)->messages_received++;
    server_of(call)->stats.bytes_received += len;
}

static void count_sent(const struct server_call *call, size_t message_count, size_t len)
{
    stats_of(call)->messages_sent += message_count;
    server_of(call)->stats.bytes_sent += len;
    server_request_count_sent(call->request, len);
}

/* ---- the request ---- */

size_t call_own_bytes_max(const struct server *s)
{
    return s->conf->max_request_bytes + RECEIVE_OVERHEAD_BYTES;
}

size_t call_message_bytes_max(const struct server *s, const struct etcd_method *method)
{
    if (s->ops->request_bytes_max != 0 && (method == NULL || method->type != GRPC_BIDI_STREAM))
        return s->ops->request_bytes_max;
    return call_own_bytes_max(s);
}

struct server_call *call_new(struct server_request *r, const struct server_call_writer *writer,
                             size_t state_size)
{
    struct server_call *call = http_req_memory(r->http, r->server->ops->calls.size);

    call->request = r;
    call->method = r->method;
    call->writer = writer;
    call->writer_state = http_req_memory(r->http, state_size);
    list_init(&call->waiting);
    stats_of(call)->started++;
    r->state = call;
    return call;
}

const char *server_call_metadata_prefix(const struct server_call *call)
{
    return call->writer->metadata_prefix;
}

struct bytes server_call_metadata(const struct server_call *call, const char *name)
{
    char field[FIELD_NAME_BYTES_MAX];

    if (call->writer->metadata_prefix[0] == '\0')
        return http_req_header(call->request->http, name);
    snprintf(field, sizeof(field), "%s%s", call->writer->metadata_prefix, name);
    return http_req_header(call->request->http, field);
}

/* etcd's clients send "token", and its gateway passes Authorization on. */
static struct bytes token_of(const struct server_call *call)
{
    const struct server_request *r = call->request;
    struct bytes token = server_call_metadata(call, "token");

    if (token.data == NULL && r->protocol == SERVER_WEBSOCKET) {
        /* Cookies ignore ports, so the console could get that of any program on the same host. */
        struct bytes own =
            r->is_console ? websocket_protocol_token(r->http) : websocket_token(r->http);

        if (own.len != 0)
            return own;
    }
    if (token.data == NULL)
        token = http_req_header(r->http, "authorization");
    return server_bearer_token(token);
}

void call_run(struct server_call *call, struct bytes message)
{
    if (server_call_is_late(call)) {
        server_call_fail(call, OUT_TIMEOUT);
        return;
    }
    call->message = message;
    if (call->token.data == NULL)
        call->token = token_of(call);
    if (UNLIKELY(call->request->refuses_writes) && !etcd_request_reads(call->method, message)) {
        server_call_end(call, GRPC_PERMISSION_DENIED, SERVER_READ_ONLY_TEXT);
        return;
    }
    call->requires_leader = bytes_eq(server_call_metadata(call, "hasleader"), BYTES_LIT("true"));
    call->has_run = true;
    if (call->method->type == GRPC_BIDI_STREAM)
        server_call_waits(call);
    else
        count_received(call, message.len);
    schedule_call(call);
}

void call_message(struct server_call *call, struct bytes message)
{
    count_received(call, message.len);
    if (!call->is_held) {
        server_of(call)->ops->calls.on_message(call, message);
    } else if (call->held.len + message.len <= HELD_BYTES_MAX) {
        grpc_frame_put(&call->held, message);
    } else {
        server_call_report(call, LIMIT_STREAM_QUEUE, HELD_BYTES_MAX);
        server_call_fail(call, OUT_TOO_MANY_REQUESTS);
    }
}

void call_half_close(struct server_call *call)
{
    call->half_closed = true;
    if (!call->is_held && !call->ended)
        server_of(call)->ops->calls.on_half_closed(call);
}

void server_call_hold(struct server_call *call)
{
    call->is_held = true;
}

void server_call_release(struct server_call *call)
{
    struct bytes rest = buf_bytes(&call->held), message;

    call->is_held = false;
    while (!call->ended && grpc_frame_next(&rest, &message))
        server_of(call)->ops->calls.on_message(call, message);
    buf_clear(&call->held);
    buf_trim(&call->held, 0);
    if (call->half_closed)
        call_half_close(call);
}

/* ---- time ---- */

void call_set_timeout(struct server_call *call, uint64_t timeout_ns)
{
    call->deadline_ns = http_req_start_ms(call->request->http) * MS + timeout_ns;
}

bool server_call_is_late(const struct server_call *call)
{
    return call->deadline_ns != 0 && loop_now_ns(server_of(call)->loop) >= call->deadline_ns;
}

static void on_deadline(void *user)
{
    server_call_end(user, GRPC_DEADLINE_EXCEEDED, "context deadline exceeded");
}

void server_call_arm_deadline(struct server_call *call)
{
    struct loop *loop = server_of(call)->loop;
    uint64_t now_ns = loop_now_ns(loop);

    if (call->deadline_ns == 0 || call->deadline_timer != NULL)
        return;
    call->deadline_timer = loop_timer_new(loop, "call deadline", on_deadline, call);
    loop_timer_start(call->deadline_timer, (MAX(call->deadline_ns, now_ns) - now_ns) / MS + 1, 0);
}

void server_call_waits(struct server_call *call)
{
    if (call->ended)
        return;
    schedule_let_go(call->request);
    list_remove(&call->waiting);
    list_push_back(&server_of(call)->waiting_calls, &call->waiting);
    server_call_arm_deadline(call);
}

void server_call_stops_waiting(struct server_call *call)
{
    if (call->method->type != GRPC_BIDI_STREAM)
        list_remove(&call->waiting);
}

void server_fail_waiting_calls(struct server *s, int outcome,
                               bool (*selects)(const struct server_call *call))
{
    LIST_FOREACH_SAFE(it, next, &s->waiting_calls) {
        struct server_call *call = LIST_ENTRY(it, struct server_call, waiting);

        if (selects == NULL || selects(call))
            server_call_fail(call, outcome);
    }
}

/* ---- the response ---- */

static void mark_ended(struct server_call *call, enum grpc_code code)
{
    struct server_method_stats *stats = stats_of(call);

    assert(!call->ended);
    call->ended = true;
    call->request->code = (int)code;
    list_remove(&call->waiting);
    stats->handled[code]++;
    metrics_histogram_add(&stats->handling,
                          loop_now_ns(server_of(call)->loop) - call->request->started_ns);
}

void server_call_reply(struct server_call *call, struct bytes message)
{
    if (call->ended)
        return;
    mark_ended(call, GRPC_OK);
    count_sent(call, 1, message.len);
    call->audit.reply = message;
    call->writer->reply(call, message);
    server_request_finish(call->request);
}

static void write_pieces(struct server_call *call, const struct bytes *pieces, size_t count)
{
    if (!call->streaming && call->writer->begin != NULL)
        call->writer->begin(call);
    call->streaming = true;
    call->writer->data(call, pieces, count);
}

void server_call_send(struct server_call *call, struct bytes message)
{
    uint8_t prefix[GRPC_PREFIX_BYTES] = {0};
    const struct bytes pieces[] = {bytes_of(prefix, sizeof(prefix)), message};

    if (call->ended)
        return;
    grpc_put_prefix(prefix, message.len);
    count_sent(call, 1, message.len);
    write_pieces(call, pieces, message.len != 0 ? 2 : 1);
}

void server_call_write(struct server_call *call, struct bytes framed, size_t message_count)
{
    if (call->ended)
        return;
    count_sent(call, message_count, framed.len - message_count * GRPC_PREFIX_BYTES);
    if (call->method->type == GRPC_UNARY)
        audit_call_response(call, framed);
    write_pieces(call, &framed, 1);
}

void server_call_write_shared(struct server_call *call, struct shared_bytes *shared, size_t off,
                              size_t len)
{
    const struct bytes piece = bytes_of(shared->data + off, len);

    if (call->ended)
        return;
    assert(call->streaming);
    count_sent(call, 0, len);
    if (call->writer->data_shared != NULL)
        call->writer->data_shared(call, shared, off, len);
    else
        call->writer->data(call, &piece, 1);
}

size_t server_call_queued(const struct server_call *call)
{
    return http_req_queued(call->request->http) + call->backlog_bytes;
}

void server_call_report(const struct server_call *call, enum limit limit, uint64_t value)
{
    limit_hit(limit, value, http_req_peer(call->request->http));
}

void server_call_end(struct server_call *call, enum grpc_code code, const char *text)
{
    if (call->ended)
        return;
    mark_ended(call, code);
    call->audit.error = text;
    call->writer->end(call, code, text);
    server_request_finish(call->request);
}

/* Clients from 3.6 on retry a learner's refusal only if it has the code FAILED_PRECONDITION, and
 * older ones only with UNAVAILABLE (etcd client/v3 retry_interceptor.go isSafeRetry). */
static enum grpc_code learner_code(const struct server_call *call)
{
    struct bytes version = server_call_metadata(call, "client-api-version");
    CLEANUP(freep)
    char *text = xstrndup(version.len != 0 ? (const char *)version.data : "", version.len);

    return strverscmp(text, "3.6") >= 0 ? GRPC_FAILED_PRECONDITION : GRPC_UNAVAILABLE;
}

void server_call_fail(struct server_call *call, int outcome)
{
    struct grpc_status status = grpc_status_of_outcome(outcome);

    assert(outcome != OUT_OK);
    if (outcome == OUT_REQUEST_TOO_LARGE)
        server_call_report(call, LIMIT_REQUEST_BYTES, server_of(call)->conf->max_request_bytes);
    if (outcome == OUT_TIMEOUT && server_call_is_late(call))
        status = (struct grpc_status){GRPC_DEADLINE_EXCEEDED, "context deadline exceeded"};
    else if (outcome == OUT_NOT_SUPPORTED_FOR_LEARNER)
        status.code = learner_code(call);
    server_call_end(call, status.code, status.text);
}

void server_call_relay_end(struct server_call *call, int code, struct bytes grpc_message)
{
    CLEANUP(freep) char *text = grpc_message_decode(grpc_message);

    if (grpc_outcome_of_text(grpc_message) == OUT_NOT_SUPPORTED_FOR_LEARNER)
        server_call_fail(call, OUT_NOT_SUPPORTED_FOR_LEARNER);
    else
        server_call_end(call, code < GRPC_CODE_COUNT ? (enum grpc_code)code : GRPC_UNKNOWN, text);
}

void server_call_refuse(struct server_call *call, int http_status, enum grpc_code code,
                        const char *text)
{
    CLEANUP(freep) char *line = NULL;

    if (call->ended || call->streaming || call->request->protocol == SERVER_WEBSOCKET) {
        server_call_end(call, code, text);
        return;
    }
    mark_ended(call, code);
    line = xasprintf("%s\n", text);
    server_respond_text(call->request->http, http_status, bytes_str(line));
}

/* ---- the exchange ---- */

void call_on_drained(void *backend, struct server_request *r)
{
    struct server_call *call = r->state;

    if (call->streaming && !call->ended)
        r->server->ops->calls.on_drained(call);
}

void call_on_closed(void *backend, struct server_request *r)
{
    struct server_call *call = r->state;

    if (!call->ended)
        mark_ended(call, GRPC_CANCELED);
    server_request_finish(r);
    if (r->has_started)
        r->server->ops->calls.on_closed(call);
    call->writer->closed(call);
    loop_timer_free(call->deadline_timer);
    buf_fini(&call->held);
}
