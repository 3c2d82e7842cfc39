#include "proxyd/streams/now.h"

#include <stdlib.h>

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/own_call.h"
#include "proxyd/upstream/peek.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/watch_message.h"

enum { AGAIN_MS = 50 };

static_assert(PB_RANGE_RESPONSE__HEADER == PB_AUTH_STATUS_RESPONSE__HEADER,
              "one reader serves both");

struct now {
    struct proxyd *p;
    const char *path;
    struct buf request;
    struct caller caller; /* borrows from the asker's */
    struct own_call *call;
    struct loop_timer *timer;
    uint64_t tried;
    void (*done)(void *user, struct bytes header, int64_t revision);
    void *user;
};

void now_forget(struct now *n)
{
    if (n == NULL)
        return;
    own_call_forget(n->call);
    loop_timer_free(n->timer);
    buf_fini(&n->request);
    free(n);
}

static void end(struct now *n, struct bytes header)
{
    void (*done)(void *user, struct bytes header, int64_t revision) = n->done;
    void *user = n->user;

    now_forget(n);
    done(user, header, watch_header_revision(header));
}

/* A watch outlives its token. AuthStatus is linearizable too, and needs no login. */
static void ask_without_token(struct now *n)
{
    n->path = etcd_method_auth_status.path;
    n->caller.token = NULL;
    n->tried = 0;
    buf_clear(&n->request);
    loop_timer_start(n->timer, 0, 0);
}

static void on_answer(void *user, int code, struct bytes message)
{
    struct now *n = user;

    n->call = NULL;
    if (refusal_is_temporary(code, message) || code == GRPC_DEADLINE_EXCEEDED)
        loop_timer_start(n->timer, AGAIN_MS, 0);
    else if (code != GRPC_OK && n->caller.token != NULL)
        ask_without_token(n);
    else
        end(n, code == 0 ? peek_field(message, PB_RANGE_RESPONSE__HEADER) : BYTES_EMPTY);
}

static void on_timer(void *user)
{
    struct now *n = user;

    n->call = own_call_start(n->p,
                             &(struct own_call_args){.path = n->path,
                                                     .message = buf_bytes(&n->request),
                                                     .caller = &n->caller,
                                                     .repeatable = true,
                                                     .done = on_answer,
                                                     .user = n},
                             &n->tried);
    if (n->call == NULL)
        loop_timer_start(n->timer, AGAIN_MS, 0);
}

struct now *now_ask(struct proxyd *p, struct bytes key, const struct caller *caller,
                    void (*done)(void *user, struct bytes header, int64_t revision), void *user)
{
    struct now *n = xcalloc(1, sizeof(*n));

    n->p = p;
    n->path = etcd_method_range.path;
    n->caller = *caller;
    n->caller.is_passive = true;
    n->done = done;
    n->user = user;
    pb_put_bytes(&n->request, PB_RANGE_REQUEST__KEY, key);
    pb_put_bool(&n->request, PB_RANGE_REQUEST__COUNT_ONLY, true);
    n->timer = loop_timer_new(p->loop, "now", on_timer, n);
    loop_timer_start(n->timer, 0, 0);
    return n;
}
