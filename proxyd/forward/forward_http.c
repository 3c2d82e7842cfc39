/*
 * See forward_http.h. A short response is collected and leaves in one piece, so that another member
 * can be asked until then. A long one is passed on no faster than the client reads. A v2 wait
 * continues at another member from its last event (v2_position.h).
 */
#include "proxyd/forward/forward_http.h"

#include <assert.h>
#include <errno.h>
#include <string.h>

#include "lib/api/errors.h"
#include "lib/http/http_path.h"
#include "lib/server/slow_line.h"
#include "lib/util/text/go_text.h"
#include "proxyd/forward/attempts.h"
#include "proxyd/forward/forward_headers.h"
#include "proxyd/forward/v2_position.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/peek.h"

/* The length of a response is not announced, so a large one claims this much to begin with. */
enum { CLAIM_BYTES_MIN = 1 << 20 };

struct forward {
    struct attempts attempts;
    struct server_request *request;
    struct http_req *req;
    struct http_call *upstream;  /* NULL between attempts */
    struct buf response;         /* collected */
    size_t unconsumed;           /* bytes from the member that the client has not taken */
    struct buf partial_event;    /* of a wait */
    struct v2_position position; /* of a wait */
    bool reads, waits, begun;
    bool may_be_applied; /* The latest attempt was sent, and is not known to be refused. */
};

/* ---- the response ---- */

static void fail(struct attempts *a, int status, const char *text)
{
    struct forward *f = CONTAINER_OF(a, struct forward, attempts);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (f->begun) {
        http_req_reset(f->req, HTTP_RESET_INTERNAL_ERROR);
        return;
    }
    buf_appendf(&body, "{\"message\":");
    go_text_json(&body, bytes_str(text));
    buf_append_u8(&body, '}');
    server_respond(f->req, status, "application/json", buf_bytes(&body));
}

static void begin(struct forward *f)
{
    struct forward_fields fields =
        forward_fields_of_response(f->attempts.p, f->request, f->upstream);
    struct bytes collected = buf_bytes(&f->response);

    f->begun = true;
    server_request_step_aside(f->request);
    http_call_set_repeatable(f->upstream, f->waits);
    http_respond_begin(f->req, http_call_status(f->upstream), fields.list, fields.count);
    http_respond_data(f->req, &collected, 1);
    buf_clear(&f->response);
    buf_trim(&f->response, 0);
}

/* lib/http derives Content-Length from the body, also for HEAD, where it sends none. */
static struct bytes body_of(struct forward *f)
{
    size_t len;

    if (!server_request_verb_is(f->request, "HEAD"))
        return buf_bytes(&f->response);
    len = MIN(peek_number(http_call_header(f->upstream, "content-length")),
              (uint64_t)FORWARD_BYTES_MAX);
    if (len != 0)
        memset(buf_reserve(&f->response, len), 0, len);
    return bytes_of(f->response.data, len);
}

static void end_response(struct forward *f)
{
    struct forward_fields fields;
    struct bytes body;

    if (f->begun) {
        http_respond_end(f->req, NULL, 0);
        server_request_finish(f->request);
        return;
    }
    body = body_of(f);
    fields = forward_fields_of_response(f->attempts.p, f->request, f->upstream);
    http_respond(f->req, &(struct http_response){.status = http_call_status(f->upstream),
                                                 .headers = fields.list,
                                                 .header_count = fields.count,
                                                 .body = &body,
                                                 .body_count = body.len != 0});
    server_request_finish(f->request);
}

/* The client of a wait learns from the headers that its wait has begun. */
static void on_member_headers(void *user, struct http_call *upstream, int status)
{
    struct forward *f = user;
    enum v2_verdict verdict;

    call_note_user(f->request, upstream);
    if (!f->waits || status != 200)
        return;
    verdict = endpoint_has_moved(f->attempts.at, upstream)
                  ? V2_BEHIND
                  : v2_position_begin(&f->position, http_call_header(upstream, "x-etcd-index"),
                                      http_call_header(upstream, "x-etcd-cluster-id"),
                                      members_epoch(f->attempts.p->members));
    if (verdict == V2_CONTINUES) {
        attempts_reset(&f->attempts);
        if (!f->begun)
            begin(f);
        return;
    }
    http_call_cancel(TAKE(f->upstream));
    if (verdict == V2_BEHIND && attempts_have_time(&f->attempts))
        attempts_next(&f->attempts);
    else
        attempts_fail(&f->attempts, 502, "httpproxy: no member can continue the wait");
}

static void pass_on(struct forward *f, struct bytes data)
{
    if (f->begun && (!f->waits || http_call_status(f->upstream) == 200)) {
        http_respond_data(f->req, &data, 1);
        return;
    }
    buf_append_bytes(&f->response, data);
    if (!f->begun && f->response.len > FORWARD_COLLECTED_BYTES_MAX)
        begin(f);
}

/* Half an event is held back, because the next member would send all of it. */
static void pass_on_events(struct forward *f, struct bytes data)
{
    size_t len;

    buf_append_bytes(&f->partial_event, data);
    len = v2_position_advance(&f->position, buf_bytes(&f->partial_event));
    pass_on(f, bytes_of(f->partial_event.data, len));
    buf_consume(&f->partial_event, len);
}

static void on_drained(void *backend, struct server_request *r)
{
    struct forward *f = r->state;

    if (f->upstream != NULL && f->unconsumed != 0)
        http_call_consumed(f->upstream, f->unconsumed);
    f->unconsumed = 0;
}

static void forget_attempt(struct forward *f)
{
    f->upstream = NULL;
    f->unconsumed = 0;
    buf_clear(&f->response);
    buf_trim(&f->response, 0);
    buf_clear(&f->partial_event);
    buf_trim(&f->partial_event, 0);
}

/* Charges what has been collected to the budget. Without room, a read starts again later. */
static void charge(struct forward *f)
{
    size_t held = f->response.len + f->partial_event.len;

    if (held == 0 && f->begun) {
        budget_release(&f->attempts.claim);
        buf_trim(&f->partial_event, 0);
    } else if (held <= BUDGET_SMALL_BYTES) {
        return;
    } else if (!f->reads) {
        budget_resize(&f->attempts.claim, held);
    } else if (!attempts_claim(&f->attempts, MAX(held, (size_t)CLAIM_BYTES_MIN))) {
        http_call_cancel(f->upstream);
        forget_attempt(f);
    }
}

static void on_member_data(void *user, struct http_call *upstream, struct bytes data)
{
    struct forward *f = user;

    if (f->waits && http_call_status(upstream) == 200)
        pass_on_events(f, data);
    else
        pass_on(f, data);
    f->unconsumed += data.len;
    charge(f);
    if (http_req_queued(f->req) == 0)
        on_drained(f->attempts.p, f->request);
    else
        attempts_relay_progress(&f->attempts, &f->upstream);
}

static struct bytes error_text_of(const struct forward *f)
{
    struct bytes body = buf_bytes(&f->response);

    if (peek_starts_with(body, BYTES_LIT("{\"errorCode\":300,"))) /* v2: Raft's error */
        return peek_after(body, "\"cause\":\"");
    if (http_call_status(f->upstream) == 429 && !peek_starts_with(body, BYTES_LIT("{")))
        return body;
    return peek_after(body, "\"message\":\"");
}

/* Whether the end of an attempt proves that its request was not applied. */
static bool was_refused(const struct forward *f, int error)
{
    struct bytes text;

    if (error != 0)
        return http_call_reset_code(f->upstream) == HTTP_RESET_REFUSED_STREAM;
    text = error_text_of(f);
    return call_came_back(f->upstream) || refusal_is_harmless(text) ||
           refusal_is_of_one_member(text);
}

/* ---- the end of an attempt; these functions return true if another one is to follow ---- */

static bool may_retry(struct forward *f)
{
    struct bytes text;

    if (http_call_status(f->upstream) < 400)
        return false;
    text = error_text_of(f);
    if (attempts_note_failure(&f->attempts, text))
        return true;
    if (refusal_is_of_learner(text) && endpoint_is_learner(f->attempts.at))
        return attempts_await_voter(&f->attempts);
    return f->reads ? refusal_is_temporary(GRPC_UNKNOWN, text) : refusal_is_harmless(text);
}

static bool take_response(struct forward *f)
{
    if (endpoint_leads_back(f->attempts.at, f->upstream))
        return true;
    if ((!f->begun || f->waits) && may_retry(f) && attempts_have_time(&f->attempts))
        return true;
    if (f->waits && f->begun && http_call_status(f->upstream) != 200)
        attempts_fail(&f->attempts, 502, "httpproxy: no member can continue the wait");
    else
        end_response(f);
    return false;
}

static bool take_loss(struct forward *f)
{
    if (http_call_reset_code(f->upstream) == HTTP_RESET_REFUSED_STREAM)
        (void)attempts_note_failure(&f->attempts, REFUSAL_NOT_SENT);
    if (f->position.is_complete)
        end_response(f);
    else if (f->begun && !f->waits)
        attempts_fail(&f->attempts, 502, "httpproxy: the member was lost");
    else if (!f->reads && http_call_reset_code(f->upstream) != HTTP_RESET_REFUSED_STREAM)
        attempts_fail(&f->attempts, 502, "httpproxy: unable to get response from 1 endpoint(s)");
    else
        return true;
    return false;
}

static void on_member_closed(void *user, struct http_call *upstream, int error)
{
    struct forward *f = user;
    bool again;

    if (error == -ECANCELED)
        return; /* f may be gone */
    again = error == 0 ? take_response(f) : take_loss(f);
    if (again && was_refused(f, error))
        f->may_be_applied = false;
    forget_attempt(f);
    budget_release(&f->attempts.claim);
    if (again)
        attempts_next(&f->attempts);
}

/* ---- the request ---- */

static enum traffic traffic_of(const struct forward *f)
{
    if (f->waits)
        return TRAFFIC_WAIT;
    if (http_req_body(f->req).len > TRAFFIC_SHORT_BYTES_MAX)
        return TRAFFIC_UPLOAD;
    if ((f->reads && f->request->protocol == SERVER_V2) ||
        bytes_has_prefix(http_req_path(f->req), BYTES_LIT("/conclave/samples")))
        return TRAFFIC_BULK; /* any key may be a directory */
    return TRAFFIC_SHORT;
}

static bool send_to_member(struct attempts *a)
{
    static const struct http_call_handler handler = {
        .on_headers = on_member_headers, .on_data = on_member_data, .on_closed = on_member_closed};
    struct forward *f = CONTAINER_OF(a, struct forward, attempts);
    struct forward_fields fields = forward_fields_of_request(a->p, f->request, f->waits);
    struct bytes body = http_req_body(f->req), path = http_req_path(f->req);
    CLEANUP(buf_fini) struct buf resumed = BUF_INIT;

    assert(!f->may_be_applied || f->reads); /* A write must not be applied twice. */
    if (bytes_eq(path, BYTES_LIT("/proxy/health")))
        path = BYTES_LIT("/health");
    if (f->waits && f->begun) {
        v2_position_put_path(&f->position, path, &resumed);
        path = buf_bytes(&resumed);
    }
    f->upstream = http_call_start(attempts_client(a, traffic_of(f)),
                                  &(struct http_call_args){
                                      .method = http_req_method(f->req),
                                      .path = path,
                                      .headers = fields.list,
                                      .header_count = fields.count,
                                      .body = &body,
                                      .body_count = body.len != 0,
                                      .paced = true,
                                      .secret = server_request_has_password(f->request),
                                      .repeatable = f->reads,
                                      .handler = &handler,
                                      .user = f,
                                  });
    f->may_be_applied = f->upstream != NULL;
    return f->upstream != NULL;
}

bool forward_http_is_status(const struct server_request *r)
{
    static const char *const paths[] = {"/health",
                                        "/livez",
                                        "/readyz",
                                        "/metrics",
                                        "/proxy/health",
                                        "/version",
                                        "/livez/serializable_read",
                                        "/readyz/data_corruption",
                                        "/readyz/linearizable_read",
                                        "/readyz/non_learner",
                                        "/readyz/serializable_read"};
    struct bytes path = http_path_only(http_req_path(r->http));

    for (size_t i = 0; i < ARRAY_LEN(paths); i++)
        if (bytes_eq(path, bytes_str(paths[i])))
            return true;
    return false;
}

/* v3 never passes as plain HTTP, where the rules of read-only mode and namespaces would miss it.
 * The member is reached over HTTP/2, so it would take gRPC's content type for a call. */
static bool owns(void *backend, struct server_request *r)
{
    if (peek_starts_with(http_req_header(r->http, "content-type"), BYTES_LIT("application/grpc")))
        return false;
    if (http_req_tag(r->http) == SERVER_PORT_METRICS)
        return forward_http_is_status(r) &&
               !bytes_eq(http_path_only(http_req_path(r->http)), BYTES_LIT("/version"));
    return server_request_path_below_v3(r).data == NULL || server_request_verb_is(r, "OPTIONS");
}

static enum http_body_mode on_headers(void *backend, struct server_request *r,
                                      size_t *body_bytes_max)
{
    *body_bytes_max = FORWARD_BYTES_MAX;
    return HTTP_BODY_BUFFER;
}

static void on_request(void *backend, struct server_request *r)
{
    static const struct attempt_ops ops = {.send = send_to_member, .fail = fail};
    struct forward *f = http_req_memory(r->http, sizeof(*f));
    bool is_get = server_request_verb_is(r, "GET");

    r->state = f;
    r->is_forwarded = true;
    f->request = r;
    f->req = r->http;
    f->reads = is_get || server_request_verb_is(r, "HEAD") || server_request_verb_is(r, "OPTIONS");
    f->waits = is_get && v2_position_init(&f->position, http_req_path(r->http));
    f->attempts = (struct attempts){
        .p = backend,
        .request = r,
        .ops = &ops,
        .order = r->protocol == SERVER_V2 ? ATTEMPT_STEADY : ATTEMPT_ANY,
    };
    attempts_start(&f->attempts);
}

static void on_closed(void *backend, struct server_request *r)
{
    struct forward *f = r->state;

    attempts_fini(&f->attempts);
    if (f->upstream != NULL)
        http_call_cancel(f->upstream);
    buf_fini(&f->response);
    buf_fini(&f->partial_event);
}

void forward_http_log_if_slow(const struct server_request *r)
{
    const struct forward *f = r->state;
    struct slow_line *line = f == NULL || !f->waits ? slow_line_new(r) : NULL;

    if (line == NULL)
        return;
    if (f != NULL)
        attempts_explain(&f->attempts, f->upstream != NULL, line);
    else
        slow_line_rest(line, "prepare");
    slow_line_write(line);
}

const struct server_front forward_http_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP | SERVER_PORT_METRICS,
    .owns = owns,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_drained = on_drained,
    .on_closed = on_closed,
};
