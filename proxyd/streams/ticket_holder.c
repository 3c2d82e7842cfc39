/* See ticket_holder.h. */
#include "proxyd/streams/ticket_holder.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/proto/ticket.h"
#include "lib/server/client.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"

enum {
    AGAIN_MS = 100,
    NO_TICKET_MS = 60000, /* The members may have been upgraded by then. */
    BODY_BYTES_MAX = 32 << 10,
};

struct ticket_holder {
    struct proxyd *p;
    struct caller *caller;
    char *ticket;
    uint64_t pause_ms, tried;
    struct loop_timer *timer;
    struct http_call *call;
    struct buf body;
};

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct ticket_holder *h = user;

    if (h->body.len < BODY_BYTES_MAX)
        buf_append_bytes(&h->body, data);
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct ticket_holder *h = user;
    int status = http_call_status(call);
    bool is_temporary = error != 0 || status >= 500 || status == 429;

    if (error == -ECANCELED)
        return; /* the holder is freed */
    h->call = NULL;
    if (error == 0 && status == 200 &&
        bytes_eq(ticket_token(buf_bytes(&h->body)), bytes_str(h->caller->token)))
        h->caller->ticket = h->ticket = xstrndup((const char *)h->body.data, h->body.len);
    buf_fini(&h->body);
    if (h->ticket != NULL)
        return;
    /* The pause grows, because etcd without TLS resets every stream that is not gRPC. */
    h->pause_ms = MIN(is_temporary ? 2 * h->pause_ms + AGAIN_MS : 0, (uint64_t)NO_TICKET_MS);
    loop_timer_start(h->timer, is_temporary ? h->pause_ms : NO_TICKET_MS, 0);
    if (!is_temporary)
        h->tried = 0;
}

static void ask(void *user)
{
    static const struct http_call_handler handler = {.on_data = on_data, .on_closed = on_closed};
    struct ticket_holder *h = user;
    struct endpoint *at = members_next(h->p->members, &h->tried);
    struct http_header headers[] = {
        {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(h->p->id)},
        {BYTES_LIT("authorization"), bytes_str(h->caller->token)},
    };

    if (at != NULL)
        h->call = http_call_start(endpoint_client(at), &(struct http_call_args){
                                                           .method = BYTES_LIT("POST"),
                                                           .path = BYTES_LIT(TICKET_PATH),
                                                           .headers = headers,
                                                           .header_count = ARRAY_LEN(headers),
                                                           .repeatable = true,
                                                           .handler = &handler,
                                                           .user = h,
                                                       });
    if (h->call == NULL)
        loop_timer_start(h->timer, AGAIN_MS, 0);
}

struct ticket_holder *ticket_holder_new(struct proxyd *p, struct caller *caller)
{
    struct ticket_holder *h;

    if (caller->token == NULL)
        return NULL;
    h = xcalloc(1, sizeof(*h));
    h->p = p;
    h->caller = caller;
    h->timer = loop_timer_new(p->loop, "ticket", ask, h);
    ask(h);
    return h;
}

void ticket_holder_free(struct ticket_holder *h)
{
    if (h == NULL)
        return;
    if (h->call != NULL)
        http_call_cancel(h->call);
    loop_timer_free(h->timer);
    h->caller->ticket = NULL;
    free(h->ticket);
    buf_fini(&h->body);
    free(h);
}
