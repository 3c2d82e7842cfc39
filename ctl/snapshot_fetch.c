/* The transfer behind `snapshot save` and `snapshot backup`. */
#include "ctl/snapshot_fetch.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "ctl/ctl.h"
#include "ctl/v2_credentials.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/util/gentle_io.h"
#include "lib/util/go_text.h"
#include "lib/util/snapshot_token.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    /* Synced as it comes: a gigabyte synced at the end would keep the log of a member on the same
     * disk waiting for as long as a quarter of a second. */
    SYNC_BYTES = 4 << 20,
    /* A busy member sends slowly, and its log would notice even that much. */
    WRITE_BACK_NS = 15000000,
};

struct saving {
    const struct snapshot_target *target;
    bool lacks_room;
    uint64_t bytes, synced_bytes, written_back_ns;
    int error; /* of writing */
    char *version;
    bool done;
    int code;
    char *message;
};

/* A pipe cannot be synced. */
static bool is_sync_failure(int r)
{
    return r != 0 && errno != EINVAL;
}

static void sync_some(struct saving *s)
{
    bool is_due = s->bytes - s->synced_bytes >= SYNC_BYTES;

    if (s->error != 0 || (!is_due && loop_clock_ns() - s->written_back_ns < WRITE_BACK_NS))
        return;
    if (is_due) {
        s->error = is_sync_failure(fdatasync(s->target->fd)) ? errno : 0;
        s->synced_bytes = s->bytes;
    } else {
        int r = gentle_write_back_piece(s->target->fd, 0, 0);

        s->error = r == -ESPIPE || r == -EINVAL ? 0 : -r;
    }
    s->written_back_ns = loop_clock_ns();
}

static void check_room(struct saving *s, size_t bytes)
{
    struct statvfs fs;

    /* Some network file systems report no size at all. */
    if (s->target->free_bytes_min == 0 || fstatvfs(s->target->fd, &fs) != 0 || fs.f_blocks == 0)
        return;
    if ((uint64_t)fs.f_bavail * fs.f_frsize < s->target->free_bytes_min + bytes) {
        s->lacks_room = true;
        s->error = ENOSPC;
    }
}

static void on_chunk(void *user, struct bytes message)
{
    struct saving *s = user;
    Etcdserverpb__SnapshotResponse *r =
        etcdserverpb__snapshot_response__unpack(NULL, message.len, message.data);

    if (s->bytes == 0 && pb_find_u64(message, SNAPSHOT_FIELD_LACKS_V2) != 0)
        fputs("Warning: " SNAPSHOT_LACKS_V2_TEXT ".\n", stderr);
    check_room(s, message.len);
    for (size_t at = 0; r != NULL && at < r->blob.len && s->error == 0;) {
        ssize_t n = write(s->target->fd, r->blob.data + at, r->blob.len - at);

        if (n < 0 && errno == EAGAIN) /* an inherited descriptor may be non-blocking */
            poll(&(struct pollfd){.fd = s->target->fd, .events = POLLOUT}, 1, -1);
        else if (n < 0 && errno != EINTR)
            s->error = errno;
        else if (n > 0)
            at += (size_t)n;
    }
    if (r != NULL) {
        s->bytes += r->blob.len;
        sync_some(s);
        if (s->version == NULL && r->version != NULL && *r->version != '\0')
            s->version = xstrdup(r->version);
    } else if (s->error == 0) {
        s->error = EBADMSG;
    }
    etcdserverpb__snapshot_response__free_unpacked(r, NULL);
}

static void on_chunks_done(void *user, int code, const char *message)
{
    struct saving *s = user;

    s->done = true;
    s->code = code;
    s->message = xstrdup(message);
}

static char *finish(struct saving *s)
{
    CLEANUP(freep) char *text = NULL;

    if (s->lacks_room)
        return xasprintf("%s would leave less than %" PRIu64 " MiB free on its disk",
                         s->target->path, s->target->free_bytes_min >> 20);
    if (s->error == 0) {
        if (s->code != 0)
            return xstrdup(s->message);
        if (s->bytes % SNAPSHOT_BLOCK_BYTES != SNAPSHOT_HASH_BYTES)
            return xasprintf("sha256 checksum not found [bytes: %" PRIu64 "]", s->bytes);
        if (!is_sync_failure(fsync(s->target->fd)))
            return NULL;
        s->error = errno;
    }
    text = go_text_errno(s->error);
    return xasprintf("write %s: %s", s->target->path, text);
}

char *snapshot_fetch(struct ctl *c, struct grpc_channel *channel,
                     const struct snapshot_target *target, char **ret_version)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_chunk,
                                                    .on_done = on_chunks_done};
    Etcdserverpb__SnapshotRequest request = ETCDSERVERPB__SNAPSHOT_REQUEST__INIT;
    struct saving s = {.target = target};
    const struct grpc_rpc_args args = {
        .method = &etcd_method_snapshot,
        .request = &request.base,
        .timeout_ns = ctl_args_given(c->args, "command-timeout") ? c->command_ns : 0,
        .handler = &handler,
        .user = &s,
    };
    struct grpc_rpc *call;
    char *why;

    v2_credentials_offer_user(c, channel);
    call = grpc_rpc_start(channel, &args);
    while (!s.done && s.error == 0)
        loop_run_once(c->loop, 1000);
    if (!s.done)
        grpc_rpc_free(call);
    why = finish(&s);
    free(s.message);
    *ret_version = s.version;
    return why;
}
