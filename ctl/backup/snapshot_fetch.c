/* The transfer behind `snapshot save` and `snapshot backup`. */
#include "ctl/backup/snapshot_fetch.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "ctl/ctl.h"
#include "ctl/print/ctl_progress.h"
#include "ctl/requests/v2_credentials.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/client/incarnation.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/text/go_text.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    /* Synced as it comes: a gigabyte synced at the end would keep the log of a member on the same
     * disk waiting for as long as a quarter of a second. */
    SYNC_BYTES = 4 << 20,
    /* A busy member sends slowly, and its log would notice even that much. */
    WRITE_BACK_NS = 15000000,
    /* For aligned writes of this size, the page cache takes large pages, at a fraction of the CPU. */
    PIECE_BYTES = 128 << 10,
};

struct saving {
    const struct snapshot_target *target;
    bool lacks_room;
    uint64_t bytes, synced_bytes, written_back_ns;
    struct buf pending; /* the last of those bytes, which are not written yet */
    struct ctl_progress progress;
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
        /* The file would displace a member's data from the page cache. */
        (void)posix_fadvise(s->target->fd, 0, 0, POSIX_FADV_DONTNEED);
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

/* Writes all that has arrived, or only the whole pieces of it. */
static void write_pending(struct saving *s, bool is_last)
{
    size_t at = 0, end = s->pending.len - (is_last ? 0 : s->pending.len % PIECE_BYTES);

    if (end == 0 || s->error != 0)
        return;
    check_room(s, end);
    while (at < end && s->error == 0) {
        ssize_t n = write(s->target->fd, s->pending.data + at, end - at);

        if (n < 0 && errno == EAGAIN) /* an inherited descriptor may be non-blocking */
            poll(&(struct pollfd){.fd = s->target->fd, .events = POLLOUT}, 1, -1);
        else if (n < 0 && errno != EINTR)
            s->error = errno;
        else if (n > 0)
            at += (size_t)n;
    }
    buf_consume(&s->pending, end);
    sync_some(s);
}

static void on_chunk(void *user, struct bytes message)
{
    struct saving *s = user;
    Etcdserverpb__SnapshotResponse *r =
        etcdserverpb__snapshot_response__unpack(NULL, message.len, message.data);

    if (r != NULL) {
        if (s->bytes == 0 && r->header != NULL && s->target->on_revision != NULL)
            s->target->on_revision(s->target->user, r->header->revision,
                                   r->blob.len + r->remaining_bytes);
        s->bytes += r->blob.len;
        buf_append(&s->pending, r->blob.data, r->blob.len);
        write_pending(s, false);
        s->progress.total = s->bytes + r->remaining_bytes;
        ctl_progress_show_bytes(&s->progress, s->bytes);
        if (s->version == NULL && r->version != NULL && *r->version != '\0')
            s->version = xstrdup(r->version);
    } else if (s->error == 0) {
        s->error = EBADMSG;
    }
    etcdserverpb__snapshot_response__free_unpacked(r, NULL);
}

static void on_incarnation(void *user, struct bytes value)
{
    const struct saving *s = user;

    if (s->target->ret_incarnation != NULL)
        *s->target->ret_incarnation = incarnation_parse(value);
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

/* Runs one call. With `token`, the member sends only a whole file (SNAPSHOT_FIELD_WHOLE). */
static void transfer(struct ctl *c, struct grpc_channel *channel, const char *token,
                     struct saving *s)
{
    static const struct grpc_rpc_handler handler = {
        .on_message = on_chunk, .on_field = on_incarnation, .on_done = on_chunks_done};
    CLEANUP(buf_fini) struct buf fields = BUF_INIT;
    Etcdserverpb__SnapshotRequest *request;
    struct grpc_rpc *call;

    if (token != NULL)
        pb_put_bytes(&fields, SNAPSHOT_FIELD_WHOLE, bytes_str(token));
    request = etcdserverpb__snapshot_request__unpack(NULL, fields.len, fields.data);
    assert(request != NULL);
    free(s->message);
    *s = (struct saving){.target = s->target,
                         .progress = {.verb = "Fetching", .name = "the snapshot"}};
    call = grpc_rpc_start(
        channel, &(struct grpc_rpc_args){
                     .method = &etcd_method_snapshot,
                     .request = &request->base,
                     .asked_field = SERVER_INCARNATION_FIELD,
                     .timeout_ns = ctl_args_given(c->args, "command-timeout") ? c->command_ns : 0,
                     .outage_ns = MAX(c->command_ns, c->dial_ns),
                     .handler = &handler,
                     .user = s,
                 });
    while (!s->done && s->error == 0)
        loop_run_once(c->loop, 1000);
    write_pending(s, true);
    buf_fini(&s->pending);
    ctl_progress_erase(&s->progress);
    if (!s->done)
        grpc_rpc_free(call);
    etcdserverpb__snapshot_request__free_unpacked(request, NULL);
}

static bool is_v2_withheld(const struct saving *s)
{
    return s->done && s->bytes == 0 && strstr(s->message, SNAPSHOT_LACKS_V2_TEXT) != NULL;
}

/* Status needs no quorum. Returns 0 if it fails. */
static uint64_t ask_cluster_id(struct ctl *c, struct grpc_channel *channel)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const Etcdserverpb__ResponseHeader *header;
    ProtobufCMessage *response;
    uint64_t id;

    if (grpc_channel_unary(channel, &etcd_method_status, &request.base, c->command_ns, &response,
                           &error) != 0) {
        fprintf(stderr, "Warning: cannot choose a local member's token: %s\n", error.message);
        return 0;
    }
    header = ((Etcdserverpb__StatusResponse *)response)->header;
    id = header != NULL ? header->cluster_id : 0;
    ctl_answer_free(response);
    return id;
}

static bool wants_v2_user(const struct ctl *c, const struct saving *s)
{
    return s->target->token_replaces_v2_user && c->user == NULL && s->done && s->bytes == 0 &&
           strstr(s->message, "v2 authentication protects this snapshot") != NULL;
}

/* Tries each, because a killed member leaves its token behind, and other users can plant one. A token
 * in the metadata would displace a certificate's user, so it goes there only in place of a v2 user. */
static void try_local_tokens(struct ctl *c, struct grpc_channel *channel, struct saving *s)
{
    CLEANUP(buf_fini) struct buf tokens = BUF_INIT;

    if (v2_credentials_find_tokens(c, s->target->endpoint, ask_cluster_id(c, channel), &tokens) &&
        tokens.len == 0)
        fprintf(stderr,
                "Warning: the local member's token is not sent to %s, which has no verified "
                "certificate, and does not run on this host as the member's user.\n",
                s->target->endpoint);
    for (size_t at = 0; at < tokens.len && (is_v2_withheld(s) || wants_v2_user(c, s));
         at += strlen((char *)tokens.data + at) + 1) {
        const char *token = (char *)tokens.data + at;

        if (wants_v2_user(c, s))
            grpc_channel_set_token(channel, token);
        transfer(c, channel, token, s);
    }
}

char *snapshot_fetch(struct ctl *c, struct grpc_channel *channel,
                     const struct snapshot_target *target, char **ret_version, bool *ret_lacks_v2)
{
    struct saving s = {.target = target};
    bool lacks_v2;
    char *why;

    v2_credentials_offer_user(c, channel);
    transfer(c, channel, SNAPSHOT_NO_TOKEN, &s);
    if (is_v2_withheld(&s) || wants_v2_user(c, &s))
        try_local_tokens(c, channel, &s);
    lacks_v2 = is_v2_withheld(&s) && ctl_args_bool(c->args, "allow-missing-v2");
    if (lacks_v2) {
        fputs("Warning: " SNAPSHOT_LACKS_V2_TEXT ".\n", stderr);
        transfer(c, channel, NULL, &s);
    }
    why = is_v2_withheld(&s) ? xstrdup(SNAPSHOT_LACKS_V2_TEXT
                                       ". To accept it without them, add --allow-missing-v2")
                             : finish(&s);
    free(s.message);
    *ret_version = s.version;
    if (ret_lacks_v2 != NULL)
        *ret_lacks_v2 = lacks_v2;
    return why;
}
