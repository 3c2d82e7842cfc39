/*
 * See ctl_watch.h.
 *
 * The last revision of a quiet key is soon compacted, and no watch could resume there. So this can
 * poll for progress, and keeps the responses to itself.
 *
 * Older releases of etcd report progress regardless of undelivered events. They are recognized by
 * their response to a progress request on a stream that has no watch yet, and are not polled.
 */
#include "lib/client/ctl_watch.h"

#include <stdlib.h>
#include <string.h>
#include "lib/api/errors.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { AGAIN_MS = 200, POLL_MS = 10000, LOGINS_MAX = 10, NO_WATCH_ID = -1 };

struct ctl_watch {
    struct loop *loop;
    struct grpc_channel *client;
    struct ctl_watch_args args;
    struct grpc_rpc *call;
    struct loop_timer *timer, *poll;
    int64_t next_revision;                   /* 0: not known yet */
    unsigned logins;                         /* since the watch was last accepted */
    unsigned owed_progress;                  /* responses that the owner has requested */
    bool is_created, is_progress_unreliable; /* on this stream */
    bool ended, in_callback, freed;
};

static void watch_create(void *user);

char *ctl_watch_reason(const Etcdserverpb__WatchResponse *response)
{
    if (response->compact_revision != 0)
        return xstrdup(grpc_status_of_outcome(OUT_COMPACTED).text);
    if (response->cancel_reason != NULL && *response->cancel_reason != '\0')
        return strncmp(response->cancel_reason, "rpc error: ", 11) == 0
                   ? xstrdup(response->cancel_reason) /* it is a whole error already */
                   : grpc_error_text(GRPC_FAILED_PRECONDITION, response->cancel_reason);
    return xstrdup(grpc_status_of_outcome(OUT_FUTURE_REVISION).text);
}

static void note_revision(struct ctl_watch *w, const Etcdserverpb__WatchResponse *r)
{
    int64_t header = r->header != NULL ? r->header->revision : 0;

    if (r->n_events > 0 && r->events[r->n_events - 1]->kv != NULL)
        w->next_revision = r->events[r->n_events - 1]->kv->mod_revision + 1;
    else if (r->created ? w->next_revision == 0 : !r->canceled)
        w->next_revision = MAX(w->next_revision, header + 1);
}

static void send_progress_request(struct ctl_watch *w)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchProgressRequest progress = ETCDSERVERPB__WATCH_PROGRESS_REQUEST__INIT;

    request.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST;
    request.progress_request = &progress;
    grpc_rpc_send(w->call, &request.base);
}

static void poll_progress(void *user)
{
    struct ctl_watch *w = user;

    if (w->call != NULL && w->is_created && !w->is_progress_unreliable && !w->ended)
        send_progress_request(w);
}

/* Returns false if the owner has not requested this response. */
static bool take_progress(struct ctl_watch *w, const Etcdserverpb__WatchResponse *r)
{
    if (!w->is_created) {
        w->is_progress_unreliable = true;
        return false;
    }
    if (!w->is_progress_unreliable)
        note_revision(w, r);
    if (w->owed_progress == 0)
        return false;
    w->owed_progress--;
    return true;
}

static bool login_helps(struct ctl_watch *w, const char *error)
{
    return w->logins++ < LOGINS_MAX && grpc_channel_expire_token(w->client, error);
}

static void on_message(void *user, struct bytes message)
{
    struct ctl_watch *w = user;
    Etcdserverpb__WatchResponse *r =
        etcdserverpb__watch_response__unpack(NULL, message.len, message.data);
    bool is_for_owner;

    if (r == NULL)
        return;
    if (r->canceled && !w->ended && login_helps(w, r->cancel_reason)) {
        etcdserverpb__watch_response__free_unpacked(r, NULL);
        grpc_rpc_free(w->call);
        w->call = NULL;
        loop_timer_start(w->timer, AGAIN_MS, 0);
        return;
    }
    if (r->watch_id == NO_WATCH_ID && !r->created && !r->canceled) {
        is_for_owner = take_progress(w, r);
    } else {
        w->logins = 0;
        w->is_created = true;
        note_revision(w, r);
        is_for_owner = !r->created || r->canceled;
    }
    if (is_for_owner && !w->ended) {
        w->in_callback = true;
        w->args.on_response(w->args.user, r);
        w->in_callback = false;
    }
    if (r->canceled && !w->ended && !w->freed) {
        CLEANUP(freep) char *why = ctl_watch_reason(r);

        w->ended = true;
        w->in_callback = true;
        w->args.on_ended(w->args.user, why);
        w->in_callback = false;
    }
    etcdserverpb__watch_response__free_unpacked(r, NULL);
    if (w->freed)
        ctl_watch_free(w);
}

static void on_done(void *user, int code, const char *message)
{
    struct ctl_watch *w = user;

    w->call = NULL;
    if (w->ended)
        return;
    if (code == 0 || code == GRPC_UNAVAILABLE || code == GRPC_INTERNAL || code == GRPC_CANCELED ||
        code == GRPC_UNKNOWN || login_helps(w, message)) {
        loop_timer_start(w->timer, AGAIN_MS, 0);
        return;
    }
    w->ended = true;
    w->args.on_ended(w->args.user, message);
}

static void watch_create(void *user)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};
    struct ctl_watch *w = user;
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;

    create.key = w->args.key;
    create.range_end = w->args.range_end;
    create.start_revision = w->next_revision;
    create.prev_kv = w->args.prev_kv;
    create.progress_notify = w->args.progress_notify;
    request.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    request.create_request = &create;
    w->call = grpc_rpc_start(w->client, &(struct grpc_rpc_args){.method = &etcd_method_watch,
                                                                .stream = true,
                                                                .require_leader = true,
                                                                .handler = &handler,
                                                                .user = w});
    w->is_created = w->is_progress_unreliable = false;
    if (w->args.polls_progress)
        send_progress_request(w);
    grpc_rpc_send(w->call, &request.base);
}

struct ctl_watch *ctl_watch_new(struct loop *loop, struct grpc_channel *client,
                                const struct ctl_watch_args *args)
{
    struct ctl_watch *w = xcalloc(1, sizeof(*w));

    w->loop = loop;
    w->client = client;
    w->args = *args;
    w->next_revision = args->revision;
    w->timer = loop_timer_new(loop, "watch", watch_create, w);
    w->poll = loop_timer_new(loop, "watch progress", poll_progress, w);
    if (args->polls_progress)
        loop_timer_start(w->poll, POLL_MS, POLL_MS);
    watch_create(w);
    return w;
}

void ctl_watch_free(struct ctl_watch *w)
{
    if (w == NULL)
        return;
    if (w->in_callback) {
        w->freed = w->ended = true;
        return;
    }
    grpc_rpc_free(w->call);
    loop_timer_free(w->timer);
    loop_timer_free(w->poll);
    free(w);
}

void ctl_watch_request_progress(struct ctl_watch *w)
{
    if (w->call == NULL)
        return;
    w->owed_progress++;
    send_progress_request(w);
}
