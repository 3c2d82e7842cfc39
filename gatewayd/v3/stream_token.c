/* See stream_token.h. */
#include "gatewayd/v3/stream_token.h"

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"

enum { RETRY_MS = 100 };

static void on_looked_up(struct auth_waiter *lookup, int outcome, struct auth_stamp *stamp)
{
    struct stream_token *t = CONTAINER_OF(lookup, struct stream_token, lookup);

    auth_stamp_unref(stamp);
    if (t->call->base.ended)
        return;
    t->is_revoked |= outcome == OUT_INVALID_AUTH_TOKEN;
    if (outcome != OUT_OK && !t->is_revoked) {
        loop_timer_start(t->timer, RETRY_MS, 0);
        return;
    }
    t->is_suspect = false;
    t->on_checked(t->call, t->is_revoked);
}

static void look_up(void *user)
{
    struct stream_token *t = user;
    struct proto_auth_claim claim = {PROTO_AUTH_CLAIM_PASSIVE_TOKEN, t->call->base.token};
    struct auth_stamp *stamp;

    if (t->call->base.ended)
        return;
    t->lookup.done = on_looked_up;
    stamp = auth_cache_find(t->call->gw->auth_cache, &claim, NULL, &t->lookup);
    if (stamp != NULL)
        on_looked_up(&t->lookup, OUT_OK, stamp);
}

static void on_suspect(struct token_holder *holder, bool is_named)
{
    struct stream_token *t = CONTAINER_OF(holder, struct stream_token, holder);

    t->is_revoked |= is_named;
    if (t->is_suspect) /* The pending lookup is answered after this announcement. */
        return;
    t->is_suspect = true;
    if (t->timer == NULL)
        t->timer = loop_timer_new(t->call->gw->loop, "stream token", look_up, t);
    loop_timer_start(t->timer, 0, 0);
}

void stream_token_hold(struct stream_token *t, struct grpc_call *call,
                       void (*on_checked)(struct grpc_call *call, bool is_revoked))
{
    if (t->call != NULL || call->base.token.data == NULL || call->backend.identity.len == 0)
        return;
    t->call = call;
    t->on_checked = on_checked;
    t->holder.on_suspect = on_suspect;
    token_gate_hold(call->gw->token_gate, &t->holder, call->base.token, call->backend.identity);
}

void stream_token_release(struct stream_token *t)
{
    token_gate_release(&t->holder);
    auth_cache_cancel(&t->lookup);
    loop_timer_free(t->timer);
    *t = (struct stream_token){0};
}

/* After UNAVAILABLE, etcd's Go client logs in and resumes its watches. It gives up a canceled one. */
void stream_token_end_call(struct grpc_call *call)
{
    server_call_end(&call->base, GRPC_UNAVAILABLE,
                    "etcdserver: the stream's auth token is no longer valid; log in again");
}
