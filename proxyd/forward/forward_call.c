/*
 * See forward_call.h. A short response is collected and leaves in one piece, so that another member
 * can be asked until then. A long one, or a stream, is passed on no faster than the client reads.
 */
#include "proxyd/forward/forward_call.h"

#include <assert.h>
#include <errno.h>

#include "lib/etcd/fields.h"
#include "lib/server/call.h"
#include "proxyd/forward/attempts.h"
#include "proxyd/forward/forward_headers.h"
#include "proxyd/forward/namespace.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/peek.h"
#include "proxyd/upstream/registration.h"

/* A small call, its forwarding and its response lie one after another in the request's memory. */
enum { HOT_BYTES = 768 };
enum { PIECE_BYTES = 256 << 10 };

struct forward_call {
    struct attempts attempts;
    struct server_call *call;
    const struct etcd_method *method; /* that the member is asked */
    struct bytes request;
    struct buf rewritten;                /* holds the request if it is not the client's */
    const struct shape *response_shape;  /* NULL: no keys to translate */
    struct http_call *upstream;          /* NULL between attempts */
    struct buf response;                 /* framed; what has not been passed on */
    size_t unconsumed;                   /* bytes from the member that the client has not taken */
    uint64_t revision_min;               /* for serializable ordering */
    struct namespace_stream translation; /* of a unary response, into `response` */
    size_t passed_on;                    /* of a large one that is complete; otherwise 0 */
    bool may_be_applied; /* The latest attempt was sent, and is not known to be refused. */
};

static struct proxyd *proxy_of(const struct forward_call *f)
{
    return f->attempts.p;
}

/* A proxy with an advertised URL lists the registered proxies, which it reads with a Range. */
static bool lists_proxies(const struct forward_call *f)
{
    return f->method != f->call->method;
}

static bool reads(const struct forward_call *f)
{
    return etcd_request_reads(f->method, f->request);
}

/* The message of a unary response, as far as it has been collected. */
static struct bytes collected(const struct forward_call *f)
{
    if (f->response.len < GRPC_PREFIX_BYTES)
        return BYTES_EMPTY;
    return bytes_of(f->response.data + GRPC_PREFIX_BYTES, f->response.len - GRPC_PREFIX_BYTES);
}

/* Every response begins with its header. */
static uint64_t header_field(const struct forward_call *f, uint32_t number)
{
    struct pb_reader r = pb_reader(collected(f));
    struct pb_field header;

    if (!pb_next(&r, &header) || header.number != PB_RANGE_RESPONSE__HEADER ||
        header.type != PB_LENGTH)
        return 0;
    return pb_find_u64(header.bytes, number);
}

/* Notes the response's revision. Returns false if a client saw a later one before this read began. */
static bool keep_order(struct forward_call *f)
{
    struct proxyd *p = proxy_of(f);
    uint64_t revision;

    if (!p->conf->serializable_ordering || (f->call->method->flags & METHOD_REVISION) == 0)
        return true;
    revision = header_field(f, PB_RESPONSE_HEADER__REVISION);
    p->revision_seen = MAX(p->revision_seen, revision);
    if (revision == 0 || revision >= f->revision_min)
        return true;
    endpoint_suspect(f->attempts.at);
    return !reads(f);
}

/* ---- the response ---- */

/* Goes on while the client takes everything at once. */
static void pass_on(struct forward_call *f)
{
    do {
        size_t at = f->passed_on, len = MIN(f->response.len - at, (size_t)PIECE_BYTES);

        f->passed_on += len;
        server_call_write(f->call, bytes_of(f->response.data + at, len), at == 0);
        if (f->passed_on == f->response.len)
            server_call_end(f->call, GRPC_OK, "");
    } while (!f->call->ended && server_call_queued(f->call) == 0);
}

void forward_call_drained(struct forward_call *f)
{
    if (f->passed_on != 0)
        pass_on(f);
    if (f->upstream != NULL && f->unconsumed != 0)
        http_call_consumed(f->upstream, f->unconsumed);
    f->unconsumed = 0;
}

static void on_headers(void *user, struct http_call *upstream, int status)
{
    struct forward_call *f = user;

    call_note_user(f->call->request, upstream);
}

static struct bytes namespace_of(const struct forward_call *f)
{
    return bytes_str(proxy_of(f)->conf->namespace);
}

static void fail_translation(struct forward_call *f)
{
    attempts_fail(&f->attempts, 502,
                  "httpproxy: the member's answer has keys outside of the namespace");
}

static bool is_ordered_stream(const struct forward_call *f)
{
    return proxy_of(f)->conf->serializable_ordering && f->method == &etcd_method_range_stream;
}

static void send_message(void *user, struct bytes message)
{
    struct forward_call *f = user;
    CLEANUP(buf_fini) struct buf translated = BUF_INIT;

    if (is_ordered_stream(f)) {
        struct bytes chunk = pb_find_bytes(message, PB_RANGE_STREAM_RESPONSE__RANGE_RESPONSE);
        uint64_t revision = pb_find_u64(pb_find_bytes(chunk, PB_RANGE_RESPONSE__HEADER),
                                        PB_RESPONSE_HEADER__REVISION);

        proxy_of(f)->revision_seen = MAX(proxy_of(f)->revision_seen, revision);
    }
    if (f->response_shape == NULL)
        server_call_send(f->call, message);
    else if (namespace_translate(f->response_shape, namespace_of(f), message, &translated))
        server_call_send(f->call, buf_bytes(&translated));
    else if (!f->call->ended)
        fail_translation(f);
}

static bool is_rewritten(const struct forward_call *f)
{
    return f->response_shape != NULL || lists_proxies(f);
}

static void drop_response(struct forward_call *f)
{
    buf_clear(&f->response);
    buf_trim(&f->response, 0);
    namespace_stream_fini(&f->translation);
}

/* Charges a large response to the budget as soon as its length is known. Without room, it cancels
 * the attempt and returns false. */
static bool admit_response(struct forward_call *f)
{
    size_t len = grpc_frame_len(f->response.data);
    size_t held = is_rewritten(f) ? len : MIN(len, (size_t)FORWARD_COLLECTED_BYTES_MAX);

    if (len <= BUDGET_SMALL_BYTES)
        return true;
    if (reads(f)) {
        if (attempts_claim(&f->attempts, held))
            return true;
        server_call_arm_deadline(f->call);
    } else if (budget_admits_write_response(held, http_req_peer(f->call->request->http))) {
        budget_resize(&f->attempts.claim, held);
        return true;
    } else {
        server_call_fail(f->call, OUT_TIMEOUT_CONN_LOST);
    }
    http_call_cancel(TAKE(f->upstream));
    f->unconsumed = 0;
    drop_response(f);
    return false;
}

static void take_unary(struct forward_call *f, struct bytes data)
{
    size_t missing = GRPC_PREFIX_BYTES - MIN(f->response.len, (size_t)GRPC_PREFIX_BYTES);
    size_t plain = f->response_shape != NULL ? MIN(data.len, missing) : data.len;

    if (f->call->streaming) {
        server_call_write(f->call, data, 0);
        return;
    }
    buf_append(&f->response, data.data, plain);
    if (missing != 0 && f->response.len >= GRPC_PREFIX_BYTES && !admit_response(f))
        return;
    if (plain < data.len &&
        !namespace_feed(&f->translation, f->response_shape, namespace_of(f),
                        bytes_of(data.data + plain, data.len - plain), &f->response))
        fail_translation(f);
    if (f->response.len <= FORWARD_COLLECTED_BYTES_MAX || is_rewritten(f) || !keep_order(f))
        return;
    server_call_write(f->call, buf_bytes(&f->response), 1);
    drop_response(f);
    budget_release(&f->attempts.claim);
}

static void take_messages(struct forward_call *f, struct bytes data)
{
    grpc_frames_feed(&f->response, data, send_message, f);
    budget_resize(&f->attempts.claim, f->response.len);
}

static void on_data(void *user, struct http_call *upstream, struct bytes data)
{
    struct forward_call *f = user;

    if (f->call->ended) {
        http_call_cancel(TAKE(f->upstream));
        return;
    }
    f->unconsumed += data.len;
    if (http_call_status(upstream) != 200)
        buf_append_bytes(&f->response, data);
    else if (f->method->type == GRPC_UNARY)
        take_unary(f, data);
    else
        take_messages(f, data);
    if (f->upstream != NULL && f->call->streaming) /* no other member can continue it */
        http_call_set_repeatable(f->upstream, false);
    if (server_call_queued(f->call) == 0)
        forward_call_drained(f);
    else
        attempts_relay_progress(&f->attempts, &f->upstream);
}

static void reply_with_proxies(struct forward_call *f, struct bytes range_response)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;

    if (registration_put_list(proxy_of(f), range_response, &list))
        server_call_reply(f->call, buf_bytes(&list));
    else
        attempts_fail(&f->attempts, 502, "httpproxy: the member's response is malformed");
}

static bool is_whole(const struct forward_call *f)
{
    size_t len;

    if (f->response.len < GRPC_PREFIX_BYTES || grpc_frame_is_compressed(f->response.data))
        return false;
    len = grpc_frame_len(f->response.data);
    return f->response_shape != NULL ? namespace_stream_is_whole(&f->translation, len)
                                     : len == collected(f).len;
}

static void reply(struct forward_call *f)
{
    struct bytes message = collected(f);

    if (!is_whole(f)) {
        attempts_fail(&f->attempts, 502, "httpproxy: the member's response is malformed");
    } else if (lists_proxies(f)) {
        reply_with_proxies(f, message);
    } else if (message.len <= FORWARD_COLLECTED_BYTES_MAX) {
        server_call_reply(f->call, message);
    } else { /* A reply would copy it. */
        grpc_put_prefix(f->response.data, message.len);
        pass_on(f);
    }
}

/* Whether the end of an attempt proves that its request was not applied. */
static bool was_refused(const struct http_call *upstream, int error)
{
    struct bytes text;

    if (error != 0)
        return http_call_reset_code(upstream) == HTTP_RESET_REFUSED_STREAM;
    text = grpc_message_of_call(upstream);
    return call_came_back(upstream) || refusal_is_harmless(text) ||
           refusal_is_of_one_member(text) || grpc_outcome_of_text(text) == OUT_NOT_LEADER;
}

/* ---- the end of an attempt; these functions return true if another one is to follow ---- */

/* Clients call MoveLeader only at an endpoint whose Status says that it leads. */
static bool status_should_come_from_leader(struct forward_call *f)
{
    uint64_t leader;

    if (f->method != &etcd_method_status)
        return false;
    leader = pb_find_u64(collected(f), PB_STATUS_RESPONSE__LEADER);
    return leader != 0 && leader != header_field(f, PB_RESPONSE_HEADER__MEMBER_ID) &&
           members_pick(proxy_of(f)->members, f->attempts.tried) != NULL;
}

static bool take_success(struct forward_call *f)
{
    if ((f->method->flags & METHOD_REVISION) != 0 && f->method != &etcd_method_range)
        members_note_revision(proxy_of(f)->members, header_field(f, PB_RESPONSE_HEADER__CLUSTER_ID),
                              header_field(f, PB_RESPONSE_HEADER__REVISION));
    if (f->call->streaming || f->method->type != GRPC_UNARY)
        server_call_end(f->call, GRPC_OK, "");
    else if (!keep_order(f) || status_should_come_from_leader(f))
        return true;
    else
        reply(f);
    return false;
}

static bool may_retry(struct forward_call *f, int code, struct bytes text)
{
    int outcome = grpc_outcome_of_text(text);

    if (outcome == OUT_NOT_SUPPORTED_FOR_LEARNER && endpoint_is_learner(f->attempts.at))
        return attempts_await_voter(&f->attempts);
    if (attempts_note_failure(&f->attempts, text))
        return true;
    if (outcome == OUT_NOT_LEADER && (f->method->flags & METHOD_LEADER) != 0)
        return true;
    return reads(f) ? refusal_is_temporary(code, text) : refusal_is_harmless(text);
}

static bool take_response(struct forward_call *f)
{
    int status = http_call_status(f->upstream), code = grpc_status_of_call(f->upstream, 0);
    struct bytes text;

    if (status == 200 && code == GRPC_OK)
        return take_success(f);
    if (endpoint_leads_back(f->attempts.at, f->upstream))
        return true;
    if (status == 431) {
        server_call_refuse(f->call, status, GRPC_INTERNAL, http_status_text(status));
        return false;
    }
    text = grpc_message_of_call(f->upstream);
    if (!f->call->streaming && may_retry(f, code, text) && attempts_have_time(&f->attempts))
        return true;
    server_call_relay_end(f->call, code, text);
    return false;
}

static bool take_loss(struct forward_call *f)
{
    uint32_t reset = http_call_reset_code(f->upstream);

    if (reset == HTTP_RESET_REFUSED_STREAM)
        (void)attempts_note_failure(&f->attempts, REFUSAL_NOT_SENT);
    if (server_call_is_late(f->call))
        server_call_fail(f->call, OUT_TIMEOUT);
    else if (f->call->streaming)
        attempts_fail(&f->attempts, 502, "httpproxy: the member was lost");
    else if (reset != HTTP_RESET_REFUSED_STREAM && !reads(f))
        attempts_fail(&f->attempts, 502, "httpproxy: unable to get response from 1 endpoint(s)");
    else
        return true;
    return false;
}

static void on_closed(void *user, struct http_call *upstream, int error)
{
    struct forward_call *f = user;
    bool again;

    if (error == -ECANCELED)
        return; /* f may be gone */
    again = !f->call->ended && (error == 0 ? take_response(f) : take_loss(f));
    if (again && was_refused(upstream, error))
        f->may_be_applied = false;
    f->upstream = NULL;
    f->unconsumed = 0;
    if (f->passed_on != 0)
        return; /* The response and its claim last as long as the call. */
    drop_response(f);
    budget_release(&f->attempts.claim);
    if (!again)
        return;
    server_call_arm_deadline(f->call); /* no member enforces it between attempts */
    attempts_next(&f->attempts);
}

/* ---- the request ---- */

static bool send_to_member(struct attempts *a)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    struct forward_call *f = CONTAINER_OF(a, struct forward_call, attempts);
    uint8_t prefix[GRPC_PREFIX_BYTES] = {0};
    const struct bytes body[] = {bytes_of(prefix, sizeof(prefix)), f->request};
    struct forward_fields fields;

    if (server_call_is_late(f->call))
        server_call_fail(f->call, OUT_TIMEOUT);
    if (f->call->ended)
        return true;
    assert(!f->may_be_applied || reads(f)); /* A write must not be applied twice. */
    grpc_put_prefix(prefix, f->request.len);
    prefix[0] = f->call->is_compressed && !lists_proxies(f);
    fields = forward_fields_of_call(a->p, f->call);
    f->upstream = http_call_start(
        attempts_client(a, traffic_of_call(f->method, f->request)),
        &(struct http_call_args){
            .method = BYTES_LIT("POST"),
            .path = bytes_str(f->method->path),
            .headers = fields.list,
            .header_count = fields.count,
            .body = body,
            .body_count = f->request.len != 0 ? 2 : 1,
            .paced = true,
            .secret = (f->method->flags & METHOD_SECRET) != 0,
            .repeatable = reads(f),
            .handler = &handler,
            .user = f,
            .state = {bytes_of(f->call, HOT_BYTES), bytes_of(a->request, sizeof(*a->request)),
                      http_req_extent(a->request->http)},
        });
    f->may_be_applied = f->upstream != NULL;
    return f->upstream != NULL;
}

static void fail(struct attempts *a, int status, const char *text)
{
    server_call_end(CONTAINER_OF(a, struct forward_call, attempts)->call, GRPC_UNAVAILABLE, text);
}

/* Returns false if the call has ended instead. */
static bool rewrite_request(struct forward_call *f)
{
    struct proxyd *p = proxy_of(f);
    const ProtobufCMethodDescriptor *types;
    const struct shape *shape;

    if (f->method == &etcd_method_member_list && *p->conf->advertise != '\0' &&
        f->call->request->protocol == SERVER_GRPC) {
        if (p->registration == NULL) {
            reply_with_proxies(f, BYTES_EMPTY);
            return false;
        }
        f->method = &etcd_method_range;
        registration_put_request(p, &f->rewritten);
        f->request = buf_bytes(&f->rewritten);
        return true;
    }
    if (*p->conf->namespace == '\0')
        return true;
    types = etcd_method_types(f->method);
    f->response_shape = namespace_shape_of(types->output);
    if ((shape = namespace_shape_of(types->input)) == NULL)
        return true;
    if (!namespace_translate(shape, bytes_str(p->conf->namespace), f->request, &f->rewritten))
        server_call_fail(f->call, OUT_MALFORMED);
    f->request = buf_bytes(&f->rewritten);
    return !f->call->ended;
}

/* A stream names its revision last, too late to ask another member. So for serializable ordering it
 * is made linearizable: of a repeated field, the last value counts. */
static void make_linearizable(struct forward_call *f)
{
    if (f->rewritten.len == 0)
        buf_append_bytes(&f->rewritten, f->request);
    pb_put_tag(&f->rewritten, PB_RANGE_REQUEST__SERIALIZABLE, PB_VARINT);
    pb_put_varint(&f->rewritten, 0);
    f->request = buf_bytes(&f->rewritten);
}

struct forward_call *forward_call_new(struct proxyd *p, struct server_call *call)
{
    static const struct attempt_ops ops = {.send = send_to_member, .fail = fail};
    struct forward_call *f = http_req_memory(call->request->http, sizeof(*f));

    f->attempts = (struct attempts){
        .p = p,
        .request = call->request,
        .ops = &ops,
        .order = (call->method->flags & METHOD_LEADER) != 0 ? ATTEMPT_LEADER_FIRST : ATTEMPT_ANY,
    };
    f->call = call;
    f->method = call->method;
    f->request = call->message;
    f->revision_min = p->revision_seen;
    if (rewrite_request(f)) {
        if (is_ordered_stream(f) && !call->is_compressed)
            make_linearizable(f);
        attempts_start(&f->attempts);
    }
    /* A gRPC client also keeps its deadline itself, which saves a timer for each forwarded call. */
    if (f->upstream == NULL || call->request->protocol != SERVER_GRPC)
        server_call_arm_deadline(call);
    return f;
}

void forward_call_explain(const struct forward_call *f, struct slow_line *line)
{
    attempts_explain(&f->attempts, f->upstream != NULL, line);
}

void forward_call_free(struct forward_call *f)
{
    if (f == NULL)
        return;
    attempts_fini(&f->attempts);
    if (f->upstream != NULL)
        http_call_cancel(f->upstream);
    buf_fini(&f->rewritten);
    drop_response(f);
}
