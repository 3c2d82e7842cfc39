/* Keeps one link per gatewayd, with the generation from its HELLO. */
#include "raftd/links/gateways.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/ipc/ipc.h"
#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/links/link.h"
#include "raftd/self.h"

struct gateway {
    const struct gateways_args *args;
    uint32_t index;
    struct ipc_link *link;
    uint64_t generation;
};

struct gateways {
    struct gateways_args args;
    struct gateway list[RAFTD_GATEWAYS_MAX];
};

struct gateways *gateways_new(const struct gateways_args *args)
{
    struct gateways *gs = xcalloc(1, sizeof(*gs));

    gs->args = *args;
    return gs;
}

void gateways_free(struct gateways *gs)
{
    if (gs == NULL)
        return;
    for (uint32_t i = 0; i < gs->args.self->conf->gateway_count; i++)
        ipc_link_stop(gs->list[i].link, LINK_DRAIN_MS);
    free(gs);
}

static void fill_hello(void *user, struct buf *body)
{
    const struct gateway *g = user;

    link_fill_hello(g->args->self, body);
}

static int on_hello(void *user, struct bytes body)
{
    struct gateway *g = user;
    struct proto_hello h;
    int e = proto_hello_decode(body, &h);

    if (e != 0)
        return e;
    if (h.daemon != PROTO_DAEMON_GATEWAYD || h.gateway_index != g->index)
        return -EPERM;
    g->generation = h.generation;
    return 0;
}

static void on_up(void *user)
{
    const struct gateway *g = user;

    g->args->ops->on_up(g->args->user, g->index);
}

static void on_down(void *user)
{
    const struct gateway *g = user;

    g->args->ops->on_down(g->args->user, g->index);
}

static void on_frame(void *user, const struct ipc_frame *f)
{
    const struct gateway *g = user;
    const struct gateway_call call = {
        .generation = g->generation, .request_id = f->id, .gateway = g->index};

    g->args->ops->on_frame(g->args->user, &call, f);
}

void gateways_start(struct gateways *gs)
{
    static const struct ipc_link_ops ops = {
        .fill_hello = fill_hello,
        .on_hello = on_hello,
        .on_up = on_up,
        .on_down = on_down,
        .on_frame = on_frame,
    };

    for (uint32_t i = 0; i < gs->args.self->conf->gateway_count; i++) {
        CLEANUP(freep) char *name = xasprintf("link raftd-gatewayd %u", i);
        CLEANUP(freep) char *socket = xasprintf("raftd.gw%u", i);
        struct gateway *g = &gs->list[i];
        const struct ipc_link_args args = {.name = name, .ops = &ops, .user = g};

        g->args = &gs->args;
        g->index = i;
        g->link = link_listen(gs->args.self, socket, &args);
    }
}

struct ipc_link *gateways_link(const struct gateways *gs, uint32_t gateway)
{
    return gs->list[gateway].link;
}

void gateways_reply(struct gateways *gs, const struct gateway_call *call, uint16_t type,
                    int outcome)
{
    const struct gateway *g = &gs->list[call->gateway];
    struct buf *b;

    if (g->generation != call->generation)
        return;
    b = ipc_link_begin(g->link, type, call->request_id);
    if (b == NULL)
        return;
    proto_outcome_encode(b, &(struct proto_outcome){.outcome = (uint16_t)outcome});
    ipc_link_end(g->link);
}
