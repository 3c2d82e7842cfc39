#include "proxyd/upstream/own_call.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/http/http_client.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"
#include "proxyd/proxyd.h"

struct own_call {
    struct members *members;
    struct endpoint *at;
    struct http_client *client;
    uint64_t tried;
    struct http_call *call;
    const struct caller *caller;
    struct buf answer;
    void (*done)(void *user, int code, struct bytes message);
    void *user;
};

void own_call_forget(struct own_call *c)
{
    if (c == NULL)
        return;
    if (c->call != NULL)
        http_call_cancel(c->call);
    buf_fini(&c->answer);
    free(c);
}

static void on_headers(void *user, struct http_call *call, int status)
{
    struct own_call *c = user;

    if (c->caller != NULL)
        call_note_user(c->caller->request, call);
}

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct own_call *c = user;

    buf_append_bytes(&c->answer, data);
}

static struct bytes message_of(struct bytes frame)
{
    struct bytes message;

    return grpc_frame_next(&frame, &message) ? message : BYTES_EMPTY;
}

static void on_closed(void *user, struct http_call *call, int error)
{
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;
    struct own_call *c = user;
    struct own_call own;
    struct bytes result;
    int code;

    if (error == -ECANCELED)
        return; /* it is forgotten */
    (void)endpoint_leads_back(c->at, call);
    code = grpc_status_of_call(call, error);
    result = code == GRPC_OK ? message_of(buf_bytes(&c->answer)) : grpc_message_of_call(call);
    if (code != GRPC_OK) {
        members_note_failure(c->members, c->at, c->client, result);
        if (refusal_is_of_one_member(result) &&
            members_have_alternative(c->members, c->at, c->tried)) {
            code = GRPC_UNAVAILABLE;
            result = REFUSAL_NOT_SENT; /* Every owner tries again after this one. */
        }
    }
    own = *c;
    answer = own.answer;
    free(c);
    own.done(own.user, code, result);
}

struct own_call *own_call_start(struct proxyd *p, const struct own_call_args *args, uint64_t *tried)
{
    static const struct http_call_handler handler = {
        .on_headers = on_headers, .on_data = on_data, .on_closed = on_closed};
    CLEANUP(buf_fini) struct buf request = BUF_INIT;
    struct endpoint *at = members_next(p->members, tried);
    struct own_call *c;

    if (at == NULL)
        return NULL;
    grpc_frame_put(&request, args->message);
    c = xcalloc(1, sizeof(*c));
    c->members = p->members;
    c->at = at;
    c->client = endpoint_client(at);
    c->tried = *tried;
    c->caller = args->caller;
    c->done = args->done;
    c->user = args->user;
    c->call = grpc_call_start(c->client, &(struct grpc_call_args){
                                             .proxy_id = p->id,
                                             .path = args->path,
                                             .caller = args->caller,
                                             .frames = buf_bytes(&request),
                                             .repeatable = args->repeatable,
                                             .handler = &handler,
                                             .user = c,
                                         });
    if (c->call != NULL)
        return c;
    free(c);
    return NULL;
}
