/* See place_watch.h. */
#include "ctl/session/place_watch.h"

#include "ctl/session/ctl_keepalive.h"
#include "lib/client/ctl_watch.h"

#define LOOKUP_NS UINT64_C(1000000000)

static void on_response(void *user, const Etcdserverpb__WatchResponse *r)
{
    struct place_watch *w = user;

    for (size_t i = 0; i < r->n_events; i++)
        w->is_deleted |= r->events[i]->type == MVCCPB__EVENT__EVENT_TYPE__DELETE;
}

static void on_ended(void *user, const char *message)
{
    struct place_watch *w = user;

    w->has_ended = true;
}

static void watch_key(struct place_watch *w, int64_t known_revision)
{
    ctl_watch_free(w->watch);
    w->has_ended = false;
    w->watch = ctl_watch_new(w->c->loop, w->c->client,
                             &(struct ctl_watch_args){.key = ctl_data(w->place->key),
                                                      .revision = known_revision + 1,
                                                      .on_response = on_response,
                                                      .on_ended = on_ended,
                                                      .user = w});
}

/* A compaction ends a watch that reconnects, and hides what it has missed. False: the key may not
 * be read any more, so its deletion would go unnoticed. */
static bool look_key_up(struct place_watch *w, uint64_t timeout_ns)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const Etcdserverpb__RangeResponse *r;
    ProtobufCMessage *answer = NULL;

    request.key = ctl_data(w->place->key);
    if (grpc_channel_unary(w->c->client, &etcd_method_range, &request.base, timeout_ns, &answer,
                           &error) != 0)
        return error.code != GRPC_PERMISSION_DENIED;
    r = (const void *)answer;
    w->is_deleted |= r->n_kvs == 0 || r->kvs[0]->create_revision != w->place->create_revision;
    watch_key(w, r->header != NULL ? r->header->revision : 0);
    ctl_answer_free(answer);
    return true;
}

void place_watch_start(struct place_watch *w, struct ctl *c, const struct ctl_place *place)
{
    *w = (struct place_watch){.c = c, .place = place};
    watch_key(w, place->header_revision);
}

void place_watch_stop(struct place_watch *w)
{
    ctl_watch_free(TAKE(w->watch));
}

const char *place_watch_loss(struct place_watch *w, uint64_t timeout_ns)
{
    uint64_t now = ctl_lease_clock_ns();

    if (w->has_ended && now >= w->next_lookup_ns) {
        w->next_lookup_ns = now + LOOKUP_NS;
        if (!look_key_up(w, MIN(LOOKUP_NS, timeout_ns)))
            return "its key may no longer be read";
    }
    return w->is_deleted ? PLACE_DELETED : NULL;
}
