/*
 * Tells the gatewayds how full the keyspace is. A gatewayd asks (ADMIT) before it proposes a write
 * that may not fit. A write that does not fit waits while a compaction is about to make room.
 * Otherwise it raises the alarm, by an ordinary entry, and is refused once the alarm is active.
 * From then on all members refuse writes that need space, until the alarm is disarmed.
 * stored/README.md, "Quota", gives the reasons.
 */
#include "stored/upkeep/space.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/kv/disk/kv_forecast.h"
#include "stored/kv/apply/kv_orphans.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/quota_notice.h"

enum {
    /* SPACE is sent again when the usage moved by an eighth of the free space. */
    TOLD_AGAIN_SHARE = 8,
    RAISE_AGAIN_MS = 500,  /* the entry may have been lost */
    RELIEF_MS_MAX = 30000, /* for a compaction to make room; then the alarm is raised anyway */
    WAITING_MAX = 65536,
};

/* A write that waits for room or for the alarm. */
struct waiting_write {
    struct list node;
    uint64_t gateway_generation, id, cost;
};

struct stored_space {
    struct stored_space_args args;
    uint64_t quota_bytes;   /* 0: no limit */
    uint64_t told_bytes;    /* the usage in the last SPACE message */
    bool admits_all_grants; /* likewise */
    struct list waiting;    /* oldest first */
    size_t waiting_count;
    uint64_t short_since_ms;  /* since when no write was admitted for lack of room; 0: not so */
    uint64_t raise_after_ms;  /* the alarm was proposed shortly before */
    struct loop_timer *timer; /* runs while room is short */
    struct quota_notice notice;
};

static struct kv *kv_of(const struct stored_space *space)
{
    return stored_state_kv(space->args.state);
}

static uint64_t used_bytes(const struct stored_space *space)
{
    struct kv_stats stats;

    kv_get_stats(kv_of(space), &stats);
    return stats.record_bytes;
}

struct quota_usage stored_space_usage(const struct stored_space *space)
{
    return (struct quota_usage){.quota = space->quota_bytes,
                                .used = used_bytes(space),
                                .live = kv_live_bytes(kv_of(space))};
}

/* Keys that are being deleted in steps still count as live, which is no reason to refuse a write. */
static struct quota_usage best_usage(const struct stored_space *space)
{
    struct quota_usage usage = stored_space_usage(space);

    if (kv_is_ending(kv_of(space)))
        usage.live = 0;
    return usage;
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
                                                .quota_bytes = space->quota_bytes,
                                                .admits_all_grants = space->admits_all_grants});
    ipc_link_end(gw->link);
}

static void tell_all(struct stored_space *space)
{
    space->told_bytes = used_bytes(space);
    space->admits_all_grants = kv_orphans_are_ruled_out(kv_of(space));
    for (uint64_t i = 0; i < space->args.gateways->count; i++)
        if (space->args.gateways->items[i].generation != 0)
            tell(space, &space->args.gateways->items[i]);
}

void stored_space_gateway_up(struct stored_space *space)
{
    if (kv_of(space) != NULL)
        tell_all(space);
}

void stored_space_report(struct stored_space *space)
{
    struct quota_usage usage = stored_space_usage(space);
    const char *status = quota_notice_alarms(&space->notice, kv_alarms(kv_of(space)));

    quota_notice_usage(&space->notice, &usage, loop_now_ms(space->args.loop));
    if (status != NULL && space->args.status != NULL)
        space->args.status(space->args.user, status);
}

/* ---- the alarm ---- */

static void raise_alarm(struct stored_space *space)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT; /* an AlarmRequest */

    if (loop_now_ms(space->args.loop) < space->raise_after_ms)
        return;
    space->raise_after_ms = loop_now_ms(space->args.loop) + RAISE_AGAIN_MS;
    log_warn("the keyspace needs %" PRIu64 " of %" PRIu64 " bytes: raising the NOSPACE alarm",
             used_bytes(space), space->quota_bytes);
    pb_put_u64(&body, PB_ALARM_REQUEST__ACTION,
               ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE);
    pb_put_u64(&body, PB_ALARM_REQUEST__MEMBER_ID, stored_state_member_id(space->args.state));
    pb_put_u64(&body, PB_ALARM_REQUEST__ALARM, STORE_ALARM_NOSPACE);
    stored_raftd_propose_own(space->args.raftd, 0, PROTO_KIND_ALARM, buf_bytes(&body));
}

/* ---- writes that do not fit ---- */

static struct waiting_write *first_waiting(const struct stored_space *space)
{
    return list_empty(&space->waiting)
               ? NULL
               : LIST_ENTRY(space->waiting.next, struct waiting_write, node);
}

static void answer_first(struct stored_space *space, int outcome)
{
    struct waiting_write *w = first_waiting(space);
    struct stored_gateway *gw = stored_gateways_find(space->args.gateways, w->gateway_generation);

    if (gw != NULL)
        stored_gateway_send_result(gw, w->id, outcome, BYTES_EMPTY);
    list_remove(&w->node);
    space->waiting_count--;
    free(w);
}

uint64_t stored_space_awaited_bytes(const struct stored_space *space)
{
    const struct waiting_write *w = first_waiting(space);

    if (w != NULL)
        return w->cost + 1;
    return space->quota_bytes != 0 && used_bytes(space) >= space->quota_bytes;
}

/* Whether history is being removed, or is about to be compacted, so that `bytes` may become free. */
static bool expects_room(const struct stored_space *space, const struct quota_usage *usage,
                         uint64_t bytes)
{
    struct kv_state state;

    kv_get_state(kv_of(space), &state);
    if (bytes > left_bytes(space, usage->live) ||
        loop_now_ms(space->args.loop) - space->short_since_ms >= RELIEF_MS_MAX)
        return false;
    return kv_compact_finished_revision(kv_of(space)) < state.compact_revision ||
           (space->args.conf->quota_auto_compaction && quota_compaction_helps(usage, bytes));
}

/* Admits the waiting writes that fit by now. Returns whether there were any. */
static bool admit_waiting(struct stored_space *space, uint64_t used)
{
    uint64_t admitted = 0;
    size_t before = space->waiting_count;
    const struct waiting_write *w;

    while ((w = first_waiting(space)) != NULL && w->cost < left_bytes(space, used + admitted)) {
        admitted += w->cost;
        answer_first(space, OUT_OK);
    }
    return space->waiting_count < before;
}

static void settle_waiting(struct stored_space *space)
{
    struct quota_usage usage = best_usage(space);
    uint64_t awaited;

    while (is_active(space) && !list_empty(&space->waiting))
        answer_first(space, OUT_NO_SPACE);
    if (admit_waiting(space, usage.used))
        space->short_since_ms = 0;
    awaited = stored_space_awaited_bytes(space);
    if (awaited == 0 || is_active(space)) {
        space->short_since_ms = 0;
        return;
    }
    if (space->short_since_ms == 0)
        space->short_since_ms = loop_now_ms(space->args.loop);
    if (!loop_timer_active(space->timer))
        loop_timer_start(space->timer, RAISE_AGAIN_MS, 0);
    /* The first condition holds until the writes that were just admitted have been applied. */
    if (awaited <= left_bytes(space, usage.used) || expects_room(space, &usage, awaited))
        return;
    if (space->args.conf->quota_auto_compaction && quota_has_room(&usage))
        answer_first(space, OUT_NO_SPACE); /* An alarm would be cleared again at once. */
    else
        raise_alarm(space);
}

static void on_space_timer(void *user)
{
    struct stored_space *space = user;

    if (kv_of(space) != NULL)
        settle_waiting(space);
}

/* Sends the usage if it has moved enough, and decides about the writes that wait. */
void stored_space_changed(struct stored_space *space)
{
    uint64_t used, moved;

    if (kv_of(space) == NULL)
        return;
    stored_space_report(space);
    if (space->admits_all_grants != kv_orphans_are_ruled_out(kv_of(space)))
        tell_all(space);
    if (space->quota_bytes == 0)
        return;
    used = used_bytes(space);
    moved = used > space->told_bytes ? used - space->told_bytes : space->told_bytes - used;
    if (moved > 0 && moved >= left_bytes(space, space->told_bytes) / TOLD_AGAIN_SHARE)
        tell_all(space);
    settle_waiting(space);
}

int stored_space_admit(struct stored_space *space, struct stored_gateway *gw, uint64_t id,
                       struct bytes body)
{
    struct proto_u64 cost;
    struct waiting_write *w;

    if (proto_u64_decode(body, &cost) != 0)
        return OUT_MALFORMED;
    if (space->quota_bytes == 0 ||
        (list_empty(&space->waiting) && cost.value < left_bytes(space, used_bytes(space))))
        return OUT_OK;
    if (is_active(space))
        return OUT_NO_SPACE;
    if (space->args.conf->quota_auto_compaction) {
        struct quota_usage usage = best_usage(space);

        /* A write that is too large for any compaction must not hold up the others. */
        if (quota_has_room(&usage) && cost.value >= left_bytes(space, usage.live))
            return OUT_NO_SPACE;
    }
    if (space->waiting_count >= WAITING_MAX) {
        limit_hit(LIMIT_QUOTA_WAITERS, WAITING_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    w = xcalloc(1, sizeof(*w));
    w->gateway_generation = gw->generation;
    w->id = id;
    w->cost = MIN(cost.value, space->quota_bytes);
    list_push_back(&space->waiting, &w->node);
    space->waiting_count++;
    settle_waiting(space);
    stored_turn_request(space->args.turn); /* quota_compact.c may have to make room */
    return -EINPROGRESS;
}

struct stored_space *stored_space_new(const struct stored_space_args *args)
{
    struct stored_space *space = xcalloc(1, sizeof(*space));

    space->args = *args;
    space->quota_bytes = stored_conf_quota_bytes(args->conf);
    list_init(&space->waiting);
    space->timer = loop_timer_new(space->args.loop, "space", on_space_timer, space);
    return space;
}

void stored_space_free(struct stored_space *space)
{
    if (space == NULL)
        return;
    while (!list_empty(&space->waiting))
        free(LIST_ENTRY(list_pop_front(&space->waiting), struct waiting_write, node));
    loop_timer_free(space->timer);
    free(space);
}
