/* See ctl_keepalive.h. */
#include "ctl/session/ctl_keepalive.h"

#include <stdlib.h>
#include <time.h>
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { AGAIN_MS = 500 };

struct ctl_keepalive {
    struct loop *loop;
    struct grpc_channel *client;
    const struct ctl_keepalive_handler *handler;
    void *user;
    struct grpc_rpc *call;
    struct loop_timer *timer;  /* the next request, or the next stream */
    struct loop_timer *expiry; /* no answer for too long */
    int64_t lease, ttl;
    uint64_t sent_ns; /* of the one request that awaits its response */
    uint64_t valid_until_ns;
    char *error; /* of the last stream, unless a renewal has succeeded since */
    bool lost, has_ended;
};

uint64_t ctl_lease_clock_ns(void)
{
    return (uint64_t)clock_ns(CLOCK_BOOTTIME);
}

uint64_t ctl_keepalive_valid_until_ns(const struct ctl_keepalive *k)
{
    return k->valid_until_ns;
}

bool ctl_keepalive_has_ended(const struct ctl_keepalive *k)
{
    return k->has_ended;
}

static void keepalive_lost(void *user)
{
    struct ctl_keepalive *k = user;

    if (k->lost)
        return;
    k->lost = true;
    loop_timer_stop(k->timer);
    loop_timer_stop(k->expiry);
    k->handler->on_lost(k->user, k->error);
}

static void on_message(void *user, struct bytes message)
{
    struct ctl_keepalive *k = user;
    Etcdserverpb__LeaseKeepAliveResponse *r =
        etcdserverpb__lease_keep_alive_response__unpack(NULL, message.len, message.data);

    if (r == NULL || k->lost) {
        etcdserverpb__lease_keep_alive_response__free_unpacked(r, NULL);
        return;
    }
    free(k->error);
    k->error = NULL;
    if (r->ttl <= 0) {
        k->has_ended = true;
        keepalive_lost(k);
    } else {
        k->ttl = r->ttl;
        k->valid_until_ns = k->sent_ns + (uint64_t)r->ttl * UINT64_C(1000000000);
        loop_timer_start(k->timer, (uint64_t)r->ttl * 1000 / 3, 0);
        loop_timer_start(k->expiry, (uint64_t)r->ttl * 1000, 0);
        if (k->handler->on_alive != NULL)
            k->handler->on_alive(k->user, r);
    }
    etcdserverpb__lease_keep_alive_response__free_unpacked(r, NULL);
}

static void on_done(void *user, int code, const char *message)
{
    struct ctl_keepalive *k = user;
    bool login_helps = grpc_channel_expire_token(k->client, message);
    bool is_first = k->error == NULL;
    bool is_refusal = code == GRPC_UNAUTHENTICATED || code == GRPC_PERMISSION_DENIED ||
                      code == GRPC_INVALID_ARGUMENT;

    k->call = NULL;
    free(k->error);
    k->error = code != 0 ? xstrdup(message) : NULL;
    if (k->ttl == 0 && is_refusal && !(login_helps && is_first))
        keepalive_lost(k);
    if (!k->lost)
        loop_timer_start(k->timer, login_helps && is_first ? 0 : AGAIN_MS, 0);
}

static void keepalive_send(void *user)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};
    struct ctl_keepalive *k = user;
    Etcdserverpb__LeaseKeepAliveRequest request = ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST__INIT;

    request.id = k->lease;
    k->sent_ns = ctl_lease_clock_ns();
    if (k->call != NULL) {
        grpc_rpc_send(k->call, &request.base);
        return;
    }
    k->call =
        grpc_rpc_start(k->client, &(struct grpc_rpc_args){.method = &etcd_method_lease_keep_alive,
                                                          .request = &request.base,
                                                          .stream = true,
                                                          .require_leader = true,
                                                          .handler = &handler,
                                                          .user = k});
}

struct ctl_keepalive *ctl_keepalive_new(struct loop *loop, struct grpc_channel *client,
                                        int64_t lease, int64_t ttl,
                                        const struct ctl_keepalive_handler *handler, void *user)
{
    struct ctl_keepalive *k = xcalloc(1, sizeof(*k));

    k->loop = loop;
    k->client = client;
    k->handler = handler;
    k->user = user;
    k->lease = lease;
    k->ttl = ttl;
    k->timer = loop_timer_new(loop, "keepalive", keepalive_send, k);
    k->expiry = loop_timer_new(loop, "lease", keepalive_lost, k);
    if (ttl > 0)
        loop_timer_start(k->expiry, (uint64_t)ttl * 1000, 0);
    keepalive_send(k);
    return k;
}

void ctl_keepalive_limit_wait(struct ctl_keepalive *k, uint64_t timeout_ns)
{
    loop_timer_start(k->expiry, loop_ms_from_ns(timeout_ns), 0);
}

void ctl_keepalive_free(struct ctl_keepalive *k)
{
    if (k == NULL)
        return;
    grpc_rpc_free(k->call);
    loop_timer_free(k->timer);
    loop_timer_free(k->expiry);
    free(k->error);
    free(k);
}
