/*
 * See json_check.h. Both questions work with etcd too, and need no login. A GET
 * of a JSON path has the status 404 only if the gateway is off. For an origin, the proxy sends the
 * preflight request that a browser would. A proxy that gets the first question asks it in turn.
 */
#include "proxyd/upstream/json_check.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/http/http_access.h"
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/server/call.h"
#include "lib/server/rebinding.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/status.h"
#include "proxyd/upstream/members.h"

enum { PAUSE_MS = 50, RETRY_MS_MAX = 5000, ALLOWED_MS = 5000, IDS_BYTES_MAX = 512 };

struct json_check {
    struct proxyd *p;
    struct server_call *call;
    bool asks_origin; /* the second question */
    struct http_call *upstream;
    struct loop_timer *timer;
    uint64_t tried, give_up_ms;
    void (*allowed)(void *user);
    void *user;
};

/* The console does not depend on enable-grpc-gateway. A migrated member refuses its calls itself. */
static bool gateway_allows(const struct proxyd *p, const struct server_call *call)
{
    return call->request->is_console || loop_now_ms(p->loop) < p->json_allowed_until_ms;
}

bool json_check_is_needed(const struct proxyd *p, const struct server_call *call)
{
    return call->request->protocol != SERVER_GRPC &&
           (!gateway_allows(p, call) || server_request_origin_is_foreign(call->request));
}

static void take_origin_response(struct json_check *c, const struct http_call *upstream)
{
    struct server_request *r = c->call->request;

    r->hides_response = http_call_header(upstream, "access-control-allow-origin").data == NULL;
    if (http_call_status(upstream) != 200 ||
        (r->hides_response && !r->is_console && http_origin_is_other_site(r->http)))
        server_call_end(c->call, GRPC_PERMISSION_DENIED,
                        "httpproxy: the members refuse a foreign Origin header");
    else if (r->hides_response && rebinding_is_suspected(r))
        server_call_refuse(c->call, 421, GRPC_PERMISSION_DENIED, REBINDING_TEXT);
    else
        c->allowed(c->user);
}

static void take_gateway_response(struct json_check *c, const struct http_call *upstream)
{
    if (http_call_status(upstream) == 404) {
        server_call_refuse(c->call, 404, GRPC_NOT_FOUND, "404 page not found");
        return;
    }
    if (http_call_status(upstream) == 421) {
        server_call_refuse(
            c->call, 421, GRPC_PERMISSION_DENIED,
            "httpproxy: the member's host-whitelist lacks the host of its client URL");
        return;
    }
    c->p->json_allowed_until_ms = loop_now_ms(c->p->loop) + ALLOWED_MS;
    c->asks_origin = server_request_origin_is_foreign(c->call->request);
    if (c->asks_origin)
        loop_timer_start(c->timer, 0, 0);
    else
        c->allowed(c->user);
}

/* Without TLS, etcd hands all HTTP/2 to its gRPC server, which in 3.4 resets other requests. */
static bool is_grpc_only(const struct http_call *upstream)
{
    uint32_t reset = http_call_reset_code(upstream);

    return reset == HTTP_RESET_PROTOCOL_ERROR || reset == HTTP_RESET_INTERNAL_ERROR;
}

/* A proxy queues the question like a call, and may refuse it under load. That is no permission. */
static bool is_undecided(int status)
{
    return status == 429 || status >= 502;
}

static void on_closed(void *user, struct http_call *upstream, int error)
{
    struct json_check *c = user;

    if (error == -ECANCELED)
        return; /* c is gone */
    c->upstream = NULL;
    if (c->call->ended)
        return;
    if ((error != 0 && !is_grpc_only(upstream)) || is_undecided(http_call_status(upstream)))
        loop_timer_start(c->timer, PAUSE_MS, 0);
    else if (c->asks_origin)
        take_origin_response(c, upstream);
    else
        take_gateway_response(c, upstream);
}

/* With the IDs of the proxies before this one, a question that goes in a circle ends. Any client can
 * send that field, and a question that is refused as malformed would pass for a permission. */
static char *ids_of(const struct json_check *c)
{
    struct bytes via = http_req_header(c->call->request->http, SERVER_PROXY_FIELD);
    char ids[IDS_BYTES_MAX];
    int len = 0;

    for (size_t i = 0; via.len <= sizeof(ids) && i < via.len; i++)
        if (isxdigit(via.data[i]) || via.data[i] == ',')
            ids[len++] = (char)via.data[i];
    return len == 0 ? xstrdup(c->p->id) : xasprintf("%.*s,%s", len, ids, c->p->id);
}

static void send_question(struct json_check *c, struct endpoint *at)
{
    static const struct http_call_handler handler = {.on_closed = on_closed};
    CLEANUP(freep) char *ids = ids_of(c);
    const struct http_header fields[] = {
        {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(ids)},
        {BYTES_LIT("origin"), http_req_header(c->call->request->http, "origin")},
    };

    c->upstream = http_call_start(
        endpoint_client(at), &(struct http_call_args){
                                 .method = c->asks_origin ? BYTES_LIT("OPTIONS") : BYTES_LIT("GET"),
                                 .path = BYTES_LIT("/v3/kv/range"),
                                 .headers = fields,
                                 .header_count = c->asks_origin ? 2 : 1,
                                 .repeatable = true,
                                 .handler = &handler,
                                 .user = c,
                             });
}

static void ask(void *user)
{
    struct json_check *c = user;
    struct members *m = c->p->members;
    bool is_hopeless = c->tried == 0 && !members_may_connect(m);
    struct endpoint *at = members_next(m, &c->tried);

    if (c->call->ended)
        return;
    if (at != NULL)
        send_question(c, at);
    if (c->upstream != NULL)
        return;
    if ((is_hopeless && c->call->method->type != GRPC_BIDI_STREAM) ||
        loop_now_ms(c->p->loop) >= c->give_up_ms) {
        status_count_dropped(c->p, c->call->request, DROP_NO_ENDPOINT);
        server_call_end(c->call, GRPC_UNAVAILABLE, members_unavailable_text(m));
    } else {
        loop_timer_start(c->timer, PAUSE_MS, 0);
    }
}

struct json_check *json_check_new(struct proxyd *p, struct server_call *call,
                                  void (*allowed)(void *user), void *user)
{
    struct json_check *c = xmalloc(sizeof(*c));

    *c = (struct json_check){
        .p = p,
        .call = call,
        .asks_origin = gateway_allows(p, call),
        .give_up_ms = loop_now_ms(p->loop) + RETRY_MS_MAX,
        .allowed = allowed,
        .user = user,
    };
    c->timer = loop_timer_new(p->loop, "JSON check", ask, c);
    server_call_arm_deadline(call);
    ask(c);
    return c;
}

void json_check_free(struct json_check *c)
{
    if (c == NULL)
        return;
    if (c->upstream != NULL)
        http_call_cancel(c->upstream);
    loop_timer_free(c->timer);
    free(c);
}
