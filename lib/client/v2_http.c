/*
 * See v2_http.h. The loop is turned until the answer is complete, the connection is over, or time is
 * up. Addresses are tried in turn; the first one's failure is told, as it is the one that was meant,
 * unless a server at a later one has refused.
 */
#include "lib/client/v2_http.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/util/text/base64.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

enum { TURN_NS_MAX = 1000000000 };
#define ANSWER_BYTES_MAX ((size_t)INT32_MAX) /* as in API 3 */

struct v2_exchange {
    struct v2_answer answer;
    size_t bytes_max;
    uint64_t connect_until; /* by loop_clock_ns */
    bool secret, connected, head, complete, too_large;
};

void v2_answer_fini(struct v2_answer *answer)
{
    buf_fini(&answer->body);
    *answer = (struct v2_answer){0};
}

void v2_peer_fini(struct v2_peer *peer)
{
    http_client_free(peer->http);
    http_endpoint_fini(&peer->at);
}

static void on_connected(void *user, struct http_client *http)
{
    struct v2_peer *peer = user;

    if (peer->now != NULL)
        peer->now->connected = true;
}

static void on_disconnected(void *user, struct http_client *http, int error)
{
    struct v2_peer *peer = user;

    peer->error = error < 0 ? error : -ECONNRESET;
}

static uint64_t number_in(const struct http_call *call, const char *name, int base)
{
    struct bytes value = http_call_header(call, name);
    CLEANUP(freep) char *text =
        value.len > 0 ? xstrndup((const char *)value.data, value.len) : NULL;

    return text != NULL ? strtoull(text, NULL, base) : 0;
}

static void on_headers(void *user, struct http_call *call, int status)
{
    struct v2_peer *peer = user;

    if (peer->now == NULL)
        return;
    peer->now->head = true;
    peer->now->answer.status = status;
    peer->now->answer.etcd_index = number_in(call, "x-etcd-index", 10);
    peer->now->answer.peer = (struct peer_head){
        .cluster_id = number_in(call, "x-etcd-cluster-id", 16),
        .incarnation = number_in(call, "x-conclave-incarnation", 16),
        .leader = number_in(call, "x-conclave-leader", 16),
        .last_log_term = number_in(call, "x-conclave-last-log-term", 10),
        .last_log_index = number_in(call, "x-conclave-last-log-index", 10),
        .is_conclave = http_call_header(call, "x-conclave-incarnation").len > 0,
    };
}

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct v2_peer *peer = user;

    if (peer->now == NULL || peer->now->too_large)
        return;
    if (data.len > peer->now->bytes_max - peer->now->answer.body.len) {
        peer->now->too_large = true;
        http_call_cancel(call);
        return;
    }
    (peer->now->secret ? buf_append_secret : buf_append)(&peer->now->answer.body, data.data,
                                                         data.len);
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct v2_peer *peer = user;

    if (peer->now != NULL)
        peer->now->complete = error == 0; /* what went wrong is the connection's to tell */
}

static bool call_start(struct v2_http *http, struct v2_peer *peer, const struct v2_call *call)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    struct http_header headers[3 + V2_CALL_HEADERS_MAX] = {
        HTTP_HEADER("user-agent", "conclavectl")};
    size_t count = 1;

    assert(call->header_count <= V2_CALL_HEADERS_MAX);
    for (size_t i = 0; i < call->header_count; i++)
        headers[count++] = call->headers[i];
    if (call->content_type != NULL) {
        headers[count] = HTTP_HEADER("content-type", "");
        headers[count++].value = bytes_str(call->content_type);
    }
    if (http->authorized != NULL) {
        headers[count] = HTTP_HEADER("authorization", "");
        headers[count++].value = bytes_str(http->authorized);
    }
    return http_call_start(peer->http, &(struct http_call_args){
                                           .method = bytes_str(call->method),
                                           .path = call->target,
                                           .headers = headers,
                                           .header_count = count,
                                           .body = &call->body,
                                           .body_count = call->body.len > 0 ? 1 : 0,
                                           .secret = call->secret,
                                           .handler = &handler,
                                           .user = peer,
                                       }) != NULL;
}

static void peer_disconnect(struct v2_peer *peer)
{
    http_client_free(peer->http);
    peer->http = NULL;
}

/* The connection of the last request, unless the server has ended it since. */
static bool peer_is_connected(struct v2_http *http, struct v2_peer *peer)
{
    if (peer->http == NULL)
        return false;
    loop_run_once(http->loop, 0); /* hears of an end that has come */
    if (http_client_connected(peer->http))
        return true;
    peer_disconnect(peer);
    return false;
}

/* 0, or a negative errno that says why there is not even an attempt. */
static int peer_connect(struct v2_http *http, struct v2_peer *peer)
{
    static const struct http_client_handler handler = {.on_connected = on_connected,
                                                       .on_disconnected = on_disconnected};
    struct http_client_options options = {
        .version = HTTP_VERSION_1_1,
        .connect_ms_max = loop_ms_from_ns(http->connect_ns),
        .authority = peer->at.authority,
        .tls = peer->at.tls ? http->tls : NULL,
        .tls_name = http->tls_name != NULL ? http->tls_name
                    : peer->at.local       ? "localhost"
                                           : peer->at.host,
    };

    peer->error = 0;
    peer->http = http_client_connect(http->loop, peer->at.addresses[peer->at.address_next],
                                     peer->at.port, &options, &handler, peer);
    if (peer->http == NULL)
        peer->error = -errno;
    return peer->error;
}

/* Whether time is up at now_ns; then *ret_failure is filled. */
static bool is_late(const struct v2_http *http, const struct v2_peer *peer, uint64_t headers_until,
                    uint64_t now_ns, struct v2_failure *ret_failure)
{
    if (http->deadline_ns != 0 && now_ns >= http->deadline_ns) {
        *ret_failure = (struct v2_failure){
            .text = xstrdup("context deadline exceeded"), .connection = true, .over = true};
        return true;
    }
    if (headers_until != 0 && !peer->now->head && now_ns >= headers_until) {
        ret_failure->text = xasprintf("client: endpoint %s exceeded header timeout", peer->url);
        return true;
    }
    return false;
}

/* False: time is up, and *ret_failure is filled. An answer that is there by then came too late. */
static bool wait_for_answer(struct v2_http *http, struct v2_peer *peer, uint64_t headers_until,
                            struct v2_failure *ret_failure)
{
    for (;;) {
        uint64_t now_ns = loop_clock_ns(), until = now_ns + TURN_NS_MAX;

        if (is_late(http, peer, headers_until, now_ns, ret_failure))
            return false;
        if (!peer->now->connected && peer->error == 0 && now_ns >= peer->now->connect_until)
            peer->error = -ETIMEDOUT;
        if (peer->now->complete || peer->error != 0)
            return true;
        if (!peer->now->connected)
            until = MIN(until, peer->now->connect_until);
        if (http->deadline_ns != 0)
            until = MIN(until, http->deadline_ns);
        if (headers_until != 0 && !peer->now->head)
            until = MIN(until, headers_until);
        loop_run_once(http->loop, loop_ms_from_ns(until - now_ns));
    }
}

static struct v2_failure connection_failure(const struct v2_peer *peer, const struct v2_exchange *x,
                                            int error)
{
    const char *tls_error = peer->http != NULL ? http_client_tls_error(peer->http) : "";
    CLEANUP(freep) char *target = http_endpoint_target(&peer->at);
    CLEANUP(freep) char *why = go_text_errno(-error);

    if (x->too_large)
        return (struct v2_failure){
            .text = x->bytes_max == ANSWER_BYTES_MAX
                        ? xstrdup("the answer is larger than 2 GiB")
                        : xasprintf("the response is larger than %zu bytes", x->bytes_max)};
    if (*tls_error != '\0')
        return (struct v2_failure){.text = xstrdup(tls_error)};
    if (x->connected)
        return (struct v2_failure){
            .text = xstrdup(error == -EPROTO ? "malformed HTTP response" : "EOF")};
    if (error == -ETIMEDOUT)
        return (struct v2_failure){.text = xasprintf("dial %s: i/o timeout", target),
                                   .connection = true};
    return (struct v2_failure){.text = xasprintf("dial %s: connect: %s", target, why),
                               .connection = true};
}

/* Any other error of a connection attempt is about this host or its network, not the other host. */
static bool is_about_other_host(int error)
{
    return error == 0 || error == -ETIMEDOUT || error == -ECONNREFUSED || error == -ECONNRESET ||
           error == -EHOSTUNREACH || error == -EHOSTDOWN;
}

static void note_reach(const struct v2_peer *peer, struct v2_failure *failure)
{
    if (peer->http == NULL || !http_client_was_accepted(peer->http)) {
        failure->reach = peer->error == -ECONNREFUSED ? REACH_CLOSED : REACH_NONE;
        failure->error = -peer->error;
        failure->unsent = !is_about_other_host(peer->error);
        return;
    }
    failure->tls = http_client_tls_refusal(peer->http);
    failure->reach = peer->error == 0 || peer->error == -ETIMEDOUT ? REACH_SILENT : REACH_REFUSES;
}

/* One address. 0, or -EIO with *ret_failure; `again` when it was never connected. */
static int exchange(struct v2_http *http, struct v2_peer *peer, const struct v2_call *call,
                    uint64_t headers_until, struct v2_answer *ret, struct v2_failure *ret_failure,
                    bool *again)
{
    size_t shares = http->shares_connect_ns ? peer->at.address_count - peer->at.address_next : 1;
    struct v2_exchange x = {.secret = call->secret,
                            .connected = peer->http != NULL,
                            .bytes_max = http->answer_bytes_max != 0 ? http->answer_bytes_max
                                                                     : ANSWER_BYTES_MAX,
                            .connect_until = loop_clock_ns() + http->connect_ns / shares};
    int r = 0;

    peer->now = &x;
    if (is_late(http, peer, headers_until, loop_clock_ns(), ret_failure)) {
        peer->now = NULL;
        return -EIO; /* nothing is sent, so nothing happens */
    }
    if (peer->http == NULL)
        r = peer_connect(http, peer);
    if (r == 0)
        call_start(http, peer, call); /* else the connection's end comes from the loop */
    if (r == 0 && !wait_for_answer(http, peer, headers_until, ret_failure)) {
        r = -EIO;
    } else if (!x.complete) {
        *ret_failure = connection_failure(peer, &x, r < 0 ? r : peer->error);
        *again = !x.connected;
        r = -EIO;
    }
    peer->now = NULL;
    if (r < 0) {
        note_reach(peer, ret_failure);
        peer_disconnect(peer);
        buf_fini_secret(&x.answer.body);
        return r;
    }
    *ret = x.answer;
    return 0;
}

int v2_http_do(struct v2_http *http, struct v2_peer *peer, const struct v2_call *call,
               struct v2_answer *ret, struct v2_failure *ret_failure)
{
    uint64_t headers_until = http->headers_ns != 0 ? loop_clock_ns() + http->headers_ns : 0;
    struct v2_failure first = {0};
    enum reach reach = REACH_NONE;
    bool unsent = true;

    if (!peer_is_connected(http, peer)) {
        CLEANUP(freep) char *why = http_endpoint_resolve(&peer->at);

        if (why != NULL) {
            *ret_failure = (struct v2_failure){.text = xasprintf("dial tcp: %s", why),
                                               .connection = true,
                                               .lookup = true,
                                               .reach = REACH_NONE};
            return -EIO;
        }
        peer->resolved_ns = loop_clock_ns();
    }
    for (;; peer->at.address_next++) {
        struct v2_failure failure = {0};
        bool again = false;

        if (exchange(http, peer, call, headers_until, ret, &failure, &again) == 0) {
            free(first.text);
            return 0;
        }
        unsent = unsent && failure.unsent;
        if (first.text == NULL || !again ||
            (failure.reach == REACH_REFUSES && reach < REACH_REFUSES)) {
            free(first.text);
            first = failure;
        } else {
            free(failure.text);
        }
        reach = MAX(reach, failure.reach);
        if (!again || peer->at.address_next + 1 >= peer->at.address_count)
            break;
    }
    *ret_failure = first;
    ret_failure->reach = reach;
    ret_failure->unsent = unsent;
    return -EIO;
}

char *v2_http_basic(const char *user, const char *password)
{
    CLEANUP(freep) char *pair = xasprintf("%s:%s", user, password);
    struct buf value = BUF_INIT;

    buf_appendf(&value, "Basic ");
    base64_encode(&value, bytes_str(pair));
    buf_append_u8(&value, 0);
    return (char *)value.data;
}
