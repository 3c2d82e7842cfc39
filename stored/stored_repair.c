/* The link to raftd of a stored without a keyspace. raftd/repair/README.md has the procedure. */
#include "stored/stored_repair.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/store_members.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"

static bool has_other_voters(const struct stored_state *state)
{
    const struct store_members *members = kv_members(stored_state_kv(state));

    for (size_t i = 0; i < members->count; i++) {
        const struct store_member *m = &members->list[i];

        if (m->id != stored_state_member_id(state) && !m->removed && !m->is_learner)
            return true;
    }
    return false;
}

bool stored_repair_displaced(struct stored *s, const char *path)
{
    const struct stored_dir *dir = stored_state_dir(s->state);
    CLEANUP(freep) char *text = xasprintf("%s was deleted or replaced", path);

    if (file_is_displaced(dir->fd, dir->path) || !has_other_voters(s->state))
        return false;
    stored_turn_corrupt(s->turn, text);
    return true;
}

static void fill_hello(void *user, struct buf *body)
{
    struct stored *s = user;

    proto_hello_encode(
        body, &(struct proto_hello){.daemon = PROTO_DAEMON_STORED,
                                    .generation = s->args.generation,
                                    .corruption = bytes_str(stored_state_corruption(s->state))});
}

static int on_hello(void *user, struct bytes body)
{
    struct stored *s = user;
    struct proto_hello m;

    if (proto_hello_decode(body, &m) != 0 || m.daemon != PROTO_DAEMON_RAFTD)
        return -EPROTO;
    return stored_state_check_identity(s->state, m.cluster_id, m.member_id);
}

/* The link counts as down for the other objects, which all need a keyspace. */
static void on_up(void *user)
{
}

static void on_down(void *user)
{
    struct stored *s = user;

    stored_transfer_down(s->transfer);
}

static void activate(struct stored *s, uint64_t id, struct bytes why_keep)
{
    CLEANUP(freep) char *text = NULL;
    int r;

    if (!stored_transfer_take_staged(s->transfer, id))
        return;
    r = stored_state_replace_corrupt(s->state, why_keep);
    if (r == 0) {
        s->args.repaired(s->args.user);
        return;
    }
    text = xasprintf("cannot replace the corrupt keyspace: %s", strerror(-r));
    stored_turn_fatal(s->turn, text);
}

static void on_frame(void *user, const struct ipc_frame *f)
{
    struct stored *s = user;

    switch (f->type) {
    case PROTO_DISCARD:
        stored_state_mark_corrupt(s->state);
        break;
    case PROTO_SNAP_RECEIVE:
    case PROTO_SNAP_CHUNK:
    case PROTO_SNAP_CANCEL:
        s->malformed_count += stored_transfer_frame(s->transfer, f->type, f->id, f->body) != 0;
        break;
    case PROTO_SNAP_ACTIVATE:
        activate(s, f->id, f->body);
        break;
    default:
        s->malformed_count++;
    }
}

static void on_writable(void *user)
{
    struct stored *s = user;

    stored_turn_request(s->turn);
}

int stored_repair_start(struct stored *s)
{
    static const struct ipc_link_ops ops = {
        .fill_hello = fill_hello,
        .on_hello = on_hello,
        .on_up = on_up,
        .on_down = on_down,
        .on_frame = on_frame,
        .on_writable = on_writable,
    };
    CLEANUP(freep) char *url = xasprintf("ipc://%s/raftd.stored", s->run_dir);
    int r = stored_raftd_start(
        s->raftd,
        &(struct ipc_link_args){
            .loop = s->args.loop, .name = "link raftd-stored", .url = url, .ops = &ops, .user = s});

    if (r < 0)
        log_error("cannot dial %s: %s", url, strerror(-r));
    return r;
}

void stored_repair_turn(struct stored *s)
{
    stored_transfer_work(s->transfer);
}
