/* See own_hash.h. */
#include "gatewayd/status/own_hash.h"

#include <stdlib.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { IN_FLIGHT_MAX = 4 }; /* Each one reads the whole keyspace. */

struct hashing {
    struct list node;
    struct gatewayd *gw;
    struct gather_job job;
    struct backend_call call;
    struct buf request, identity;
};

static void hashing_free(struct hashing *h)
{
    backend_cancel(h->gw->backend, &h->call);
    list_remove(&h->node);
    buf_fini(&h->request);
    buf_fini(&h->identity);
    free(h);
}

static void respond(struct gatewayd *gw, const struct gather_job *job, int outcome,
                    struct bytes response)
{
    CLEANUP(buf_fini) struct buf part = BUF_INIT;

    wire_put_u16(&part, (uint16_t)outcome);
    wire_put_bytes(&part, response);
    gather_respond(gw, job, buf_bytes(&part));
}

static void on_hash(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct hashing *h = CONTAINER_OF(call, struct hashing, call);

    /* The revision is committed, so a linearizable read waits until it is applied here. */
    if (outcome == OUT_FUTURE_REVISION && !call->linearizable) {
        backend_read(h->gw->backend, call, PROTO_READ_HASH_KV, true);
        return;
    }
    respond(h->gw, &h->job, outcome, part);
    hashing_free(h);
}

static size_t count_in_flight(const struct gatewayd *gw)
{
    size_t count = 0;

    LIST_FOREACH(it, &gw->hashings)
        count++;
    return count;
}

static void begin(struct gatewayd *gw, const struct gather_job *job, int64_t revision,
                  struct bytes identity)
{
    struct hashing *h = xcalloc(1, sizeof(*h));

    h->gw = gw;
    h->job = *job;
    list_push_back(&gw->hashings, &h->node);
    pb_put_i64(&h->request, PB_HASH_KV_REQUEST__REVISION, revision);
    pb_put_bool(&h->request, PROTO_HASH_KV_FIELD_UNCACHED, true);
    buf_append_bytes(&h->identity, identity);
    h->call = (struct backend_call){
        .done = on_hash,
        .body = buf_bytes(&h->request),
        .identity = buf_bytes(&h->identity),
        .deadline_ns = loop_now_ns(gw->loop) + OWN_HASH_MS_MAX * UINT64_C(1000000),
        .patient = true,
    };
    backend_read(gw->backend, &h->call, PROTO_READ_HASH_KV, false);
}

void own_hash_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument)
{
    struct wire_reader r = wire_reader(argument);
    int64_t revision = wire_get_i64(&r);
    struct bytes identity = wire_get_bytes(&r);

    if (!job->is_first)
        gather_respond(gw, job, BYTES_EMPTY);
    else if (r.bad)
        gather_fail(gw, job);
    else if (count_in_flight(gw) >= IN_FLIGHT_MAX)
        respond(gw, job, OUT_TOO_MANY_REQUESTS, BYTES_EMPTY);
    else
        begin(gw, job, revision, identity);
}

void own_hash_abandon(struct gatewayd *gw)
{
    if (gw->hashings.next == NULL) /* The process has ended before gatewayd_init. */
        return;
    while (!list_empty(&gw->hashings))
        hashing_free(LIST_ENTRY(list_pop_front(&gw->hashings), struct hashing, node));
}
