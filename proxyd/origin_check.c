/* See origin_check.h. */
#include "proxyd/origin_check.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/members.h"
#include "proxyd/proxyd.h"

enum { AGAIN_MS = 50 };

struct origin_check {
    struct proxyd *p;
    struct bytes origin;
    struct http_call *call;
    struct loop_timer *timer;
    uint64_t tried;
    void (*done)(void *user, enum origin_rights rights);
    void *user;
};

static void on_closed(void *user, struct http_call *call, int error)
{
    struct origin_check *c = user;

    if (error == -ECANCELED)
        return; /* the check is freed */
    c->call = NULL;
    if (error != 0 || http_call_status(call) >= 502)
        loop_timer_start(c->timer, AGAIN_MS, 0);
    else if (http_call_status(call) != 200)
        c->done(c->user, ORIGIN_REFUSED);
    else if (http_call_header(call, "access-control-allow-origin").data == NULL)
        c->done(c->user, ORIGIN_MAY_SEND);
    else
        c->done(c->user, ORIGIN_MAY_READ);
}

static void ask(void *user)
{
    static const struct http_call_handler handler = {.on_closed = on_closed};
    struct origin_check *c = user;
    struct endpoint *at = members_next(c->p->members, &c->tried);
    const struct http_header headers[] = {{BYTES_LIT("origin"), c->origin},
                                          {BYTES_LIT("x-conclave-proxy"), bytes_str(c->p->id)}};

    if (at != NULL)
        c->call = http_call_start(endpoint_client(at), &(struct http_call_args){
                                                           .method = BYTES_LIT("OPTIONS"),
                                                           .path = BYTES_LIT("/v3/watch"),
                                                           .headers = headers,
                                                           .header_count = ARRAY_LEN(headers),
                                                           .repeatable = true,
                                                           .handler = &handler,
                                                           .user = c,
                                                       });
    if (c->call == NULL)
        loop_timer_start(c->timer, AGAIN_MS, 0);
}

struct origin_check *origin_check_new(struct proxyd *p, struct bytes origin,
                                      void (*done)(void *user, enum origin_rights rights),
                                      void *user)
{
    struct origin_check *c = xmalloc(sizeof(*c));

    *c = (struct origin_check){.p = p, .origin = origin, .done = done, .user = user};
    c->timer = loop_timer_new(p->loop, "origin check", ask, c);
    ask(c);
    return c;
}

void origin_check_free(struct origin_check *c)
{
    if (c == NULL)
        return;
    if (c->call != NULL)
        http_call_cancel(c->call);
    loop_timer_free(c->timer);
    free(c);
}
