/* Checks and keeps stored's HELLO, and passes on the events of an accepted link. */
#include "raftd/links/stored_link.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "raftd/links/link.h"
#include "raftd/self.h"

struct stored_link {
    struct stored_link_args args;
    struct ipc_link *link;
    struct proto_hello hello; /* the newest one; its conf_state points into hello_conf */
    struct buf hello_conf, hello_corruption;
    bool up, repairing;
};

struct stored_link *stored_link_new(const struct stored_link_args *args)
{
    struct stored_link *l = xcalloc(1, sizeof(*l));

    l->args = *args;
    return l;
}

void stored_link_free(struct stored_link *l)
{
    if (l == NULL)
        return;
    ipc_link_stop(l->link, LINK_DRAIN_MS);
    buf_fini(&l->hello_conf);
    buf_fini(&l->hello_corruption);
    free(l);
}

static void fill_hello(void *user, struct buf *body)
{
    const struct stored_link *l = user;

    link_fill_hello(l->args.self, body);
}

static int on_hello(void *user, struct bytes body)
{
    struct stored_link *l = user;
    struct proto_hello h;
    int e = proto_hello_decode(body, &h);

    if (e != 0)
        return e;
    if (h.daemon != PROTO_DAEMON_STORED)
        return -EPERM;
    if ((h.cluster_id != 0 && h.cluster_id != l->args.self->cluster_id) ||
        (h.member_id != 0 && h.member_id != l->args.self->member_id)) {
        log_error("the keyspace belongs to member %016" PRIx64 " of cluster %016" PRIx64
                  ", the log to member %016" PRIx64 " of cluster %016" PRIx64,
                  h.member_id, h.cluster_id, l->args.self->member_id, l->args.self->cluster_id);
        return -EPERM;
    }
    buf_clear(&l->hello_conf);
    buf_append_bytes(&l->hello_conf, h.conf_state);
    buf_clear(&l->hello_corruption);
    buf_append_bytes(&l->hello_corruption, h.corruption);
    l->hello = h;
    l->hello.corruption = buf_bytes(&l->hello_corruption);
    l->hello.conf_state = buf_bytes(&l->hello_conf);
    return 0;
}

static void on_up(void *user)
{
    struct stored_link *l = user;

    l->args.ops->on_hello(l->args.user, &l->hello);
}

static void on_down(void *user)
{
    struct stored_link *l = user;

    if (!l->up && !l->repairing)
        return;
    l->up = l->repairing = false;
    l->args.ops->on_down(l->args.user);
}

static void on_frame(void *user, const struct ipc_frame *f)
{
    struct stored_link *l = user;

    if (l->up || l->repairing)
        l->args.ops->on_frame(l->args.user, f);
}

static void on_writable(void *user)
{
    struct stored_link *l = user;

    if (l->up)
        l->args.ops->on_writable(l->args.user);
}

void stored_link_start(struct stored_link *l)
{
    static const struct ipc_link_ops ops = {
        .fill_hello = fill_hello,
        .on_hello = on_hello,
        .on_up = on_up,
        .on_down = on_down,
        .on_frame = on_frame,
        .on_writable = on_writable,
    };
    const struct ipc_link_args args = {.name = "link raftd-stored", .ops = &ops, .user = l};

    l->link = link_listen(l->args.self, "raftd.stored", &args);
}

void stored_link_accept(struct stored_link *l)
{
    l->up = true;
}

void stored_link_accept_repair(struct stored_link *l)
{
    l->repairing = true;
}

bool stored_link_is_repairing(const struct stored_link *l)
{
    return l->repairing;
}

bool stored_link_is_up(const struct stored_link *l)
{
    return l->up;
}

struct buf *stored_link_begin(struct stored_link *l, uint16_t type, uint64_t id)
{
    return ipc_link_begin(l->link, type, id);
}

void stored_link_end(struct stored_link *l)
{
    ipc_link_end(l->link);
}

bool stored_link_send(struct stored_link *l, uint16_t type, uint64_t id, struct bytes body)
{
    return ipc_link_send(l->link, type, id, body);
}

bool stored_link_writable(struct stored_link *l)
{
    return ipc_link_writable(l->link);
}
