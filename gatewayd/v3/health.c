#include "gatewayd/v3/health.h"

#include <assert.h>
#include <stdlib.h>

#include "gatewayd/availability.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    MAP_VALUE = 2, /* protobuf writes a map as entries {1: key, 2: value} */
    STATUS_SERVING = 1,
    STATUS_NOT_SERVING = 2,
    STATUS_SERVICE_UNKNOWN = 3,
};

/* A client that is told of every change. */
struct health_watch {
    struct list node; /* in gw->health_watches */
    struct grpc_call *call;
    unsigned int told;
};

static unsigned int status_now(const struct gatewayd *gw)
{
    return gw->defragments != 0 || availability_is_unfit(gw->availability) ? STATUS_NOT_SERVING
                                                                           : STATUS_SERVING;
}

/* 0, or OUT_MALFORMED. */
static int decode_service(struct bytes message, struct bytes *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field field;

    *ret = BYTES_EMPTY;
    while (pb_next(&r, &field))
        if (field.number == PB_HEALTH_CHECK_REQUEST__SERVICE && field.type == PB_LENGTH)
            *ret = field.bytes;
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static void check(struct grpc_call *call)
{
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;
    struct bytes service;

    if (decode_service(call->base.message, &service) != OUT_OK) {
        grpc_fail_outcome(call, OUT_MALFORMED);
    } else if (bytes_eq(service, BYTES_LIT(SERVER_MEMBER_SERVICE))) {
        pb_put_u64(&reply, PB_HEALTH_CHECK_RESPONSE__STATUS,
                   availability_is_proxied(call->gw->availability) ? STATUS_SERVING
                                                                   : STATUS_NOT_SERVING);
        call->base.election_ms = backend_election_ms(call->gw->backend);
        grpc_reply(call, buf_bytes(&reply));
    } else if (service.len != 0) {
        server_call_end(&call->base, GRPC_NOT_FOUND, "unknown service");
    } else {
        pb_put_u64(&reply, PB_HEALTH_CHECK_RESPONSE__STATUS, status_now(call->gw));
        grpc_reply(call, buf_bytes(&reply));
    }
}

static void list(struct grpc_call *call)
{
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;
    CLEANUP(buf_fini) struct buf entry = BUF_INIT;
    CLEANUP(buf_fini) struct buf status = BUF_INIT;

    pb_put_u64(&status, PB_HEALTH_CHECK_RESPONSE__STATUS, status_now(call->gw));
    pb_put_message(&entry, MAP_VALUE, buf_bytes(&status));
    pb_put_message(&reply, PB_HEALTH_LIST_RESPONSE__STATUSES, buf_bytes(&entry));
    grpc_reply(call, buf_bytes(&reply));
}

/* ---- Watch ---- */

static void tell(struct health_watch *w, unsigned int status)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    w->told = status;
    pb_put_u64(&message, PB_HEALTH_CHECK_RESPONSE__STATUS, status);
    server_call_send(&w->call->base, buf_bytes(&message));
}

static void free_watch(struct grpc_call *call)
{
    struct health_watch *w = call->state;

    list_remove(&w->node);
    free(w);
}

/* A service that is not there may come one day, so its watch stays open; here none comes. */
static void watch(struct grpc_call *call)
{
    struct health_watch *w;
    struct bytes service;

    if (decode_service(call->base.message, &service) != OUT_OK) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    w = xcalloc(1, sizeof(*w));
    w->call = call;
    list_init(&w->node);
    call->state = w;
    call->free_state = free_watch;
    server_call_waits(&call->base);
    if (service.len == 0)
        list_push_back(&call->gw->health_watches, &w->node);
    tell(w, service.len == 0 ? status_now(call->gw) : STATUS_SERVICE_UNKNOWN);
}

/* A client that does not read misses what is over by now, not what is. */
static void tell_change(struct health_watch *w)
{
    unsigned int status = status_now(w->call->gw);

    if (!w->call->base.ended && w->told != status && w->told != STATUS_SERVICE_UNKNOWN &&
        server_call_queued(&w->call->base) == 0)
        tell(w, status);
}

static void watch_drained(struct grpc_call *call)
{
    tell_change(call->state);
}

void grpc_health_on_change(struct gatewayd *gw)
{
    LIST_FOREACH(it, &gw->health_watches)
        tell_change(LIST_ENTRY(it, struct health_watch, node));
}

void grpc_health_defragment_begins(struct gatewayd *gw)
{
    if (gw->defragments++ == 0)
        grpc_health_on_change(gw);
}

void grpc_health_defragment_ends(struct gatewayd *gw)
{
    assert(gw->defragments > 0);
    if (--gw->defragments == 0)
        grpc_health_on_change(gw);
}

const struct v3_handler v3_health_check = {.run = check};
const struct v3_handler v3_health_list = {.run = list};
const struct v3_handler v3_health_watch = {.run = watch, .on_drained = watch_drained};
