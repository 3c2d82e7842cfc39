/* See endpoints_route.h. The first member to respond decides, by a MemberList call in the client's name. */
#include "proxyd/endpoints_route.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/api/errors.h"
#include "lib/http/http_path.h"
#include "lib/proto/outcome.h"
#include "lib/server/client.h"
#include "lib/server/passive.h"
#include "lib/util/xmalloc.h"
#include "proxyd/forward/forward_headers.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/own_call.h"

enum { QUESTIONS_MAX = 8 };

struct question {
    struct listing *listing;
    struct own_call *call; /* NULL: it is over */
};

struct listing {
    struct proxyd *p;
    struct caller caller;
    struct question questions[QUESTIONS_MAX];
    size_t open_count;
    struct http_call *json_call;
};

static void forget_questions(struct listing *l)
{
    for (size_t i = 0; i < QUESTIONS_MAX; i++)
        own_call_forget(TAKE(l->questions[i].call));
}

static void respond(struct listing *l, bool is_permitted)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct http_req *req = l->caller.request->http;

    if (!is_permitted && members_pick(l->p->members, 0) != NULL) {
        server_respond_text(req, 503, BYTES_LIT("No member responded to the permission check.\n"));
        return;
    }
    members_json(l->p->members, &body); /* An empty list reveals nothing. */
    server_respond_text(req, 200, buf_bytes(&body));
}

static void refuse(struct listing *l)
{
    server_respond_text(l->caller.request->http, 401,
                        BYTES_LIT("Authentication is enabled: send a valid token.\n"));
}

static void on_json_response(void *user, struct http_call *call, int error)
{
    struct listing *l = user;
    int status = http_call_status(call);

    if (error == -ECANCELED)
        return;
    l->json_call = NULL;
    if (status == 400 || status == 401)
        refuse(l);
    else
        respond(l, status == 200);
}

/* The endpoints may be ports without gRPC (listen-client-http-urls). */
static void ask_with_json(struct listing *l)
{
    static const struct http_call_handler handler = {.on_closed = on_json_response};
    const struct bytes body = BYTES_LIT("{}");
    struct endpoint *e = members_pick(l->p->members, 0);
    struct http_header headers[5] = {
        HTTP_HEADER("grpcgateway-accept", "application/json"), /* See grpc_call_start. */
        HTTP_HEADER(SERVER_PASSIVE_FIELD, "1"),
        {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(l->p->id)},
    };
    size_t count = 3;

    if (l->caller.forwarded_for != NULL)
        headers[count++] = (struct http_header){BYTES_LIT(SERVER_FORWARDED_FIELD),
                                                bytes_str(l->caller.forwarded_for)};
    if (l->caller.token != NULL)
        headers[count++] =
            (struct http_header){BYTES_LIT("authorization"), bytes_str(l->caller.token)};
    if (e != NULL)
        l->json_call =
            http_call_start(endpoint_client(e), &(struct http_call_args){
                                                    .method = BYTES_LIT("POST"),
                                                    .path = BYTES_LIT("/v3/cluster/member/list"),
                                                    .headers = headers,
                                                    .header_count = count,
                                                    .body = &body,
                                                    .body_count = 1,
                                                    .repeatable = true,
                                                    .handler = &handler,
                                                    .user = l,
                                                });
    if (l->json_call == NULL)
        respond(l, false);
}

static void on_response(void *user, int code, struct bytes message)
{
    struct question *q = user;
    struct listing *l = q->listing;
    bool is_refused = code == GRPC_UNAUTHENTICATED || code == GRPC_PERMISSION_DENIED ||
                      (code != GRPC_OK && grpc_outcome_of_text(message) == OUT_USER_EMPTY);

    q->call = NULL;
    if (--l->open_count > 0 && code != GRPC_OK && !is_refused)
        return;
    forget_questions(l);
    if (is_refused)
        refuse(l);
    else if (code == GRPC_OK)
        respond(l, true);
    else
        ask_with_json(l);
}

/* The list is wanted most when a member is silent, so all are asked at once. */
static void ask(struct listing *l)
{
    uint64_t tried = 0;

    for (; l->open_count < QUESTIONS_MAX; l->open_count++) {
        struct question *q = &l->questions[l->open_count];

        q->listing = l;
        q->call = own_call_start(l->p,
                                 &(struct own_call_args){.path = etcd_method_member_list.path,
                                                         .caller = &l->caller,
                                                         .repeatable = true,
                                                         .done = on_response,
                                                         .user = q},
                                 &tried);
        if (q->call == NULL)
            break;
    }
    if (l->open_count == 0)
        respond(l, false);
}

static bool owns(void *backend, struct server_request *r)
{
    return bytes_eq(http_path_only(http_req_path(r->http)), BYTES_LIT("/v2/config/local/proxy"));
}

static void on_request(void *backend, struct server_request *r)
{
    struct bytes token = server_bearer_token(http_req_header(r->http, "authorization"));
    struct listing *l;

    /* Other origins may not read it, whatever the members' cors says. */
    r->hides_response = true;
    if (!server_request_verb_is(r, "GET")) {
        server_respond_text(r->http, 405, BYTES_LIT("Method Not Allowed\n"));
        return;
    }
    l = xcalloc(1, sizeof(*l));
    l->p = backend;
    l->caller = (struct caller){
        .token = token.len > 0 ? xstrndup((const char *)token.data, token.len) : NULL,
        .forwarded_for = forward_chain_of(r),
        .is_passive = server_request_is_passive(r),
        .request = r,
    };
    r->state = l;
    ask(l);
}

static void on_closed(void *backend, struct server_request *r)
{
    struct listing *l = r->state;

    forget_questions(l);
    if (l->json_call != NULL)
        http_call_cancel(l->json_call);
    caller_fini(&l->caller);
    free(l);
}

const struct server_front endpoints_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP | SERVER_PORT_METRICS,
    .owns = owns,
    .on_request = on_request,
    .on_closed = on_closed,
};
