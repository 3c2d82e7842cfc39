/*
 * Tells the gatewayds how full the keyspace is. A gatewayd asks (ADMIT) before it proposes a write
 * that may not fit. A write that does not fit raises the alarm, by an ordinary entry, and is
 * refused once the alarm is active. From then on all members refuse writes that need space, until
 * an operator disarms the alarm. stored/README.md, "Quota", gives the reasons.
 */
#include "stored/upkeep/space.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/kv/store_alarms.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"

enum {
    /* SPACE is sent again when the usage moved by an eighth of the free space. */
    TOLD_AGAIN_SHARE = 8,
    RAISE_AGAIN_MS = 500, /* the entry may have been lost */
    WAITING_MAX = 65536,
};

static const uint64_t QUOTA_BYTES_DEFAULT = 2ULL << 30;

/* A refused write that waits for the alarm. */
struct refused {
    struct list node;
    uint64_t gateway_generation, id;
};

struct stored_space {
    struct stored_space_args args;
    uint64_t quota_bytes; /* 0: no limit */
    uint64_t told_bytes;  /* the usage in the last SPACE message */
    struct list refused;
    size_t refused_count;
    struct loop_timer *timer; /* runs after the alarm was proposed */
};

static struct kv *kv_of(const struct stored_space *space)
{
    return stored_state_kv(space->args.state);
}

uint64_t stored_space_used_bytes(const struct stored_space *space)
{
    struct kv_stats stats;

    kv_get_stats(kv_of(space), &stats);
    return stats.record_bytes;
}

static uint64_t left_bytes(const struct stored_space *space, uint64_t used)
{
    return used < space->quota_bytes ? space->quota_bytes - used : 0;
}

static bool is_active(const struct stored_space *space)
{
    const struct store_alarms *alarms = kv_alarms(kv_of(space));

    for (size_t i = 0; i < alarms->count; i++)
        if (alarms->list[i].member_id == stored_state_member_id(space->args.state) &&
            alarms->list[i].type == STORE_ALARM_NOSPACE)
            return true;
    return false;
}

/* ---- telling ---- */

static void tell(struct stored_space *space, struct stored_gateway *gw)
{
    struct buf *b = ipc_link_begin(gw->link, PROTO_SPACE, 0);

    if (b == NULL)
        return;
    proto_space_encode(b, &(struct proto_space){.used_bytes = space->told_bytes,
                                                .quota_bytes = space->quota_bytes});
    ipc_link_end(gw->link);
}

void stored_space_gateway_up(struct stored_space *space)
{
    if (kv_of(space) == NULL)
        return;
    space->told_bytes = stored_space_used_bytes(space);
    for (uint64_t i = 0; i < space->args.gateways->count; i++)
        if (space->args.gateways->items[i].generation != 0)
            tell(space, &space->args.gateways->items[i]);
}

/* ---- the alarm ---- */

static void raise_alarm(struct stored_space *space)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT; /* an AlarmRequest */

    if (loop_timer_active(space->timer))
        return;
    loop_timer_start(space->timer, RAISE_AGAIN_MS, 0);
    log_warn("the keyspace needs %" PRIu64 " of %" PRIu64 " bytes: raising the NOSPACE alarm",
             stored_space_used_bytes(space), space->quota_bytes);
    pb_put_u64(&body, PB_ALARM_REQUEST__ACTION, 1); /* ACTIVATE */
    pb_put_u64(&body, PB_ALARM_REQUEST__MEMBER_ID, stored_state_member_id(space->args.state));
    pb_put_u64(&body, PB_ALARM_REQUEST__ALARM, STORE_ALARM_NOSPACE);
    stored_raftd_propose_own(space->args.raftd, 0, PROTO_KIND_ALARM, buf_bytes(&body));
}

static void on_space_timer(void *user)
{
    struct stored_space *space = user;

    if (kv_of(space) != NULL && !list_empty(&space->refused))
        raise_alarm(space);
}

static void answer_refused(struct stored_space *space)
{
    struct list *node;

    while ((node = list_pop_front(&space->refused)) != NULL) {
        struct refused *w = LIST_ENTRY(node, struct refused, node);

        for (uint64_t i = 0; i < space->args.gateways->count; i++)
            if (space->args.gateways->items[i].generation == w->gateway_generation)
                stored_gateway_send_result(&space->args.gateways->items[i], w->id, OUT_NO_SPACE,
                                           BYTES_EMPTY);
        space->refused_count--;
        free(w);
    }
}

/* Sends the usage if it has moved enough, and raises the alarm or answers the refused writes. */
void stored_space_changed(struct stored_space *space)
{
    uint64_t used, moved;

    if (space->quota_bytes == 0 || kv_of(space) == NULL)
        return;
    used = stored_space_used_bytes(space);
    moved = used > space->told_bytes ? used - space->told_bytes : space->told_bytes - used;
    if (moved > 0 && moved >= left_bytes(space, space->told_bytes) / TOLD_AGAIN_SHARE) {
        space->told_bytes = used;
        for (uint64_t i = 0; i < space->args.gateways->count; i++)
            if (space->args.gateways->items[i].generation != 0)
                tell(space, &space->args.gateways->items[i]);
    }
    if (list_empty(&space->refused) && used < space->quota_bytes)
        return;
    if (is_active(space))
        answer_refused(space);
    else
        raise_alarm(space);
}

int stored_space_admit(struct stored_space *space, struct stored_gateway *gw, uint64_t id,
                       struct bytes body)
{
    struct proto_u64 cost;
    struct refused *w;

    if (proto_u64_decode(body, &cost) != 0)
        return OUT_MALFORMED;
    if (space->quota_bytes == 0 || cost.value < left_bytes(space, stored_space_used_bytes(space)))
        return OUT_OK;
    if (is_active(space))
        return OUT_NO_SPACE;
    if (space->refused_count >= WAITING_MAX)
        return OUT_TOO_MANY_REQUESTS;
    w = xcalloc(1, sizeof(*w));
    w->gateway_generation = gw->generation;
    w->id = id;
    list_push_back(&space->refused, &w->node);
    space->refused_count++;
    raise_alarm(space);
    return -EINPROGRESS;
}

uint64_t stored_space_quota_bytes(const struct stored_space *space)
{
    return space->quota_bytes;
}

struct stored_space *stored_space_new(const struct stored_space_args *args)
{
    struct stored_space *space = xcalloc(1, sizeof(*space));

    space->args = *args;
    space->quota_bytes = space->args.conf->quota_backend_bytes == 0
                             ? QUOTA_BYTES_DEFAULT
                             : (uint64_t)MAX(space->args.conf->quota_backend_bytes, 0);
    list_init(&space->refused);
    space->timer = loop_timer_new(space->args.loop, "space", on_space_timer, space);
    return space;
}

void stored_space_free(struct stored_space *space)
{
    if (space == NULL)
        return;
    while (!list_empty(&space->refused))
        free(LIST_ENTRY(list_pop_front(&space->refused), struct refused, node));
    loop_timer_free(space->timer);
    free(space);
}
