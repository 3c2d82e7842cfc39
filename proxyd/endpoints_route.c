/* See endpoints_route.h. A member decides, by a MemberList call in the client's name. */
#include "proxyd/endpoints_route.h"

#include <stdlib.h>

#include "lib/api/errors.h"
#include "lib/http/http_path.h"
#include "lib/proto/outcome.h"
#include "lib/server/passive.h"
#include "lib/util/xmalloc.h"
#include "proxyd/forward/forward_headers.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/own_call.h"

struct listing {
    struct proxyd *p;
    struct caller caller;
    struct own_call *call;
    uint64_t tried;
};

static void ask(struct listing *l);

static void respond_with_list(const struct listing *l)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    members_json(l->p->members, &body);
    server_respond_text(l->caller.request->http, 200, buf_bytes(&body));
}

static void on_response(void *user, int code, struct bytes message)
{
    struct listing *l = user;

    l->call = NULL;
    if (code == GRPC_OK)
        respond_with_list(l);
    else if (code == GRPC_UNAUTHENTICATED || code == GRPC_PERMISSION_DENIED ||
             grpc_outcome_of_text(message) == OUT_USER_EMPTY)
        server_respond_text(l->caller.request->http, 401,
                            BYTES_LIT("Authentication is enabled: send a valid token.\n"));
    else
        ask(l);
}

static void ask(struct listing *l)
{
    l->call = own_call_start(l->p,
                             &(struct own_call_args){.path = etcd_method_member_list.path,
                                                     .caller = &l->caller,
                                                     .repeatable = true,
                                                     .done = on_response,
                                                     .user = l},
                             &l->tried);
    if (l->call != NULL)
        return;
    if (members_pick(l->p->members, 0) == NULL)
        respond_with_list(l); /* It is empty. */
    else
        server_respond_text(l->caller.request->http, 503,
                            BYTES_LIT("No member can tell whether you may read this list.\n"));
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

    own_call_forget(l->call);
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
