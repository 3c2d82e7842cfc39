/*
 * Passes the messages of each gatewayd to its hub of watchers, and gives the hubs their time in a
 * turn. One log of recent events serves all hubs.
 */
#include "stored/watch/watch_service_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/watch.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/auth_store/auth_check.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/links/gateways.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/watch/watch.h"
#include "stored/watch/watch_log.h"

enum {
    LOG_BYTES = 8 << 20, /* of recent events, beyond those that must stay */
    WINDOW_UNITS = 512 << 10,
    SMALL_WINDOW_UNITS = 64 << 10, /* replaces the window once ALL_UNITS are unacknowledged */
    ALL_UNITS = 64 << 20,
    TICK_MS = 500,   /* a gatewayd learns the head at least this often */
    DROP_STEP = 256, /* watchers freed between two looks at the clock */
};

static struct buf *link_begin(void *user, uint16_t type, uint64_t id)
{
    struct watch_lane *lane = user;

    return ipc_link_begin(lane->gw->link, type, id);
}

static void link_end(void *user)
{
    struct watch_lane *lane = user;

    ipc_link_end(lane->gw->link);
}

static bool link_writable(void *user)
{
    struct watch_lane *lane = user;

    return ipc_link_writable(lane->gw->link);
}

static const struct watch_sink link_sink = {link_begin, link_end, link_writable};

static struct watch_hub *hub_of(struct watch_lane *lane)
{
    if (lane->hub == NULL)
        lane->hub = watch_hub_new(&(struct watch_hub_args){
            .log = lane->watch->log,
            .sink = &link_sink,
            .user = lane,
            .watchers_max = PROTO_WATCHERS_MAX + PROTO_WATCHERS_RESERVE,
            .window_units = WINDOW_UNITS,
            .all_units = ALL_UNITS,
            .small_window_units = SMALL_WINDOW_UNITS,
            .stall_ms = lane->watch->args.conf->watch_stall_ns != 0
                            ? lane->watch->args.conf->watch_stall_ns / 1000000
                            : UINT64_MAX,
        });
    return lane->hub;
}

static int check_rights(struct stored_watch *watch, const struct proto_watch_create *m)
{
    const struct auth_op op = {AUTH_OP_READ, m->key, m->range_end};

    if (kv_of(watch) == NULL)
        return OUT_STOPPED;
    return (m->flags & PROTO_WATCH_AGAIN) != 0 ? kv_auth_check_again(kv_of(watch), m->identity, &op)
                                               : kv_auth_check(kv_of(watch), m->identity, &op);
}

static int check_again(void *kv, struct bytes identity, struct bytes key, struct bytes range_end)
{
    return kv_auth_check_again(kv, identity, &(struct auth_op){AUTH_OP_READ, key, range_end});
}

/* Runs before the events of the same entries are sent, so none follows the loss of a permission.
 * An anonymous watcher loses its permission with `auth enable`. */
static void end_unpermitted_watchers(struct stored_watch *watch)
{
    if (LIKELY(watch->auth_generation == kv_auth_generation(kv_of(watch))))
        return;
    watch->auth_generation = kv_auth_generation(kv_of(watch));
    for (uint64_t i = 0; i < watch->args.gateways->count; i++)
        if (watch->lanes[i].hub != NULL)
            watch_hub_cancel_refused(watch->lanes[i].hub, check_again, kv_of(watch));
}

static void create(struct watch_lane *lane, uint32_t id, const struct proto_watch_create *m)
{
    struct stored_watch *watch = lane->watch;
    int outcome = check_rights(watch, m);

    if (outcome == OUT_OK) /* Its identity must not pass for that of older, anonymous watchers. */
        end_unpermitted_watchers(watch);
    if (outcome != OUT_OK)
        watch_hub_refuse(hub_of(lane), id, outcome);
    else
        watch_hub_create(hub_of(lane), id, m);
    stored_turn_request(lane->watch->args.turn);
}

int stored_watch_frame(struct stored_watch *watch, struct stored_gateway *gw, uint16_t type,
                       uint64_t id, struct bytes body)
{
    struct watch_lane *lane = &watch->lanes[gw->index];
    struct watch_hub *hub = hub_of(lane);
    struct proto_watch_progress progress;
    struct proto_watch_create m;
    struct proto_u64 units;

    if (id > UINT32_MAX)
        return -EBADMSG;
    switch (type) {
    case PROTO_WATCH_CREATE:
        if (proto_watch_create_decode(body, &m) != 0)
            return -EBADMSG;
        create(lane, (uint32_t)id, &m);
        break;
    case PROTO_WATCH_CANCEL:
        watch_hub_cancel(hub, (uint32_t)id);
        break;
    case PROTO_WATCH_CLOSE:
        watch_hub_close(hub, (uint32_t)id);
        break;
    case PROTO_WATCH_ACK:
        if (proto_u64_decode(body, &units) != 0)
            return -EBADMSG;
        watch_hub_ack(hub, (uint32_t)id, units.value, loop_now_ms(watch->args.loop));
        stored_turn_request(watch->args.turn);
        break;
    case PROTO_WATCH_PROGRESS:
        if (proto_watch_progress_decode(body, &progress) != 0)
            return -EBADMSG;
        watch_hub_progress(hub, (uint32_t)id, progress.whole_stream);
        break;
    default:
        return -EPROTO;
    }
    return 0;
}

void stored_watch_gateway_down(struct stored_watch *watch, struct stored_gateway *gw)
{
    struct watch_lane *lane = &watch->lanes[gw->index];

    /* The gatewayd died twice in a row. The newer hub has fewer watchers, so it goes at once. */
    if (lane->dropped != NULL) {
        watch_hub_free(TAKE(lane->hub));
        return;
    }
    lane->dropped = TAKE(lane->hub);
    stored_turn_request(watch->args.turn);
}

static void drop_some(struct watch_lane *lane, uint64_t deadline)
{
    bool all;

    if (lane->dropped == NULL)
        return;
    do
        all = watch_hub_drop(lane->dropped, DROP_STEP);
    while (!all && loop_clock_ns() < deadline);
    if (all)
        watch_hub_free(TAKE(lane->dropped));
    else
        stored_turn_request(lane->watch->args.turn);
}

static void failed(struct stored_watch *watch, int r)
{
    CLEANUP(freep) char *text = xasprintf("watch: the log cannot be read: %s", strerror(-r));

    stored_turn_fatal(watch->args.turn, text);
}

static uint64_t end_of_slice(struct stored_watch *watch, enum stored_work work)
{
    return loop_clock_ns() + stored_turn_slice_ns(watch->args.turn, work);
}

void stored_watch_applied(struct stored_watch *watch)
{
    uint64_t deadline = end_of_slice(watch, STORED_WORK_WATCH_EVENTS);

    end_unpermitted_watchers(watch);
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        struct watch_hub *hub = watch->lanes[i].hub;
        int r = hub != NULL ? watch_hub_dispatch(hub, deadline, loop_now_ms(watch->args.loop)) : 0;

        if (r < 0) {
            failed(watch, r);
            return;
        }
        if (r > 0)
            stored_turn_defer(watch->args.turn, STORED_WORK_WATCH_EVENTS);
    }
}

static void trim_log(struct stored_watch *watch)
{
    uint64_t needed = UINT64_MAX;

    for (uint64_t i = 0; i < watch->args.gateways->count; i++)
        if (watch->lanes[i].hub != NULL)
            needed = MIN(needed, watch_hub_first_needed(watch->lanes[i].hub));
    watch_log_trim(watch->log, needed);
}

bool stored_watch_work(struct stored_watch *watch)
{
    uint64_t deadline = end_of_slice(watch, STORED_WORK_WATCH_HISTORY);
    bool events_left = false;

    end_unpermitted_watchers(watch);
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        struct watch_hub *hub = watch->lanes[i].hub;
        int r, more;

        drop_some(&watch->lanes[i], deadline);
        if (hub == NULL)
            continue;
        /* The link may be writable again, or the last turn may have left events over. */
        more = watch_hub_dispatch(hub, deadline, loop_now_ms(watch->args.loop));
        r = more >= 0 ? watch_hub_work(hub, deadline, loop_now_ms(watch->args.loop)) : more;
        if (r < 0) {
            failed(watch, r);
            return false;
        }
        if (r > 0 || more > 0)
            stored_turn_defer(watch->args.turn,
                              more > 0 ? STORED_WORK_WATCH_EVENTS : STORED_WORK_WATCH_HISTORY);
        events_left = events_left || more > 0 || watch_hub_reads_history(hub);
    }
    trim_log(watch);
    return events_left;
}

static void on_tick(void *user)
{
    struct stored_watch *watch = user;

    if (kv_of(watch) == NULL || stored_turn_has_failed(watch->args.turn))
        return;
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        if (watch->lanes[i].hub != NULL)
            watch_hub_tick(watch->lanes[i].hub, loop_now_ms(watch->args.loop));
    }
}

void stored_watch_state_open(struct stored_watch *watch)
{
    watch_log_attach(watch->log, kv_of(watch));
    watch->auth_generation = UINT64_MAX; /* Each keyspace counts from zero. */
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        if (watch->lanes[i].hub != NULL)
            watch_hub_restart(watch->lanes[i].hub, loop_now_ms(watch->args.loop));
    }
}

void stored_watch_state_close(struct stored_watch *watch)
{
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        watch_hub_drop_readers(watch->lanes[i].hub);
        watch_hub_drop_readers(watch->lanes[i].dropped);
    }
    watch_log_attach(watch->log, NULL);
}

void stored_watch_metrics(struct stored_watch *watch, struct buf *b)
{
    struct watch_hub_stats sum = {0};

    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        struct watch_hub_stats stats;

        if (watch->lanes[i].hub == NULL)
            continue;
        watch_hub_get_stats(watch->lanes[i].hub, &stats);
        sum.watcher_count += stats.watcher_count;
        sum.stream_count += stats.stream_count;
        sum.behind_count += stats.behind_count;
    }
    metrics_u64(b, "etcd_debugging_mvcc_slow_watcher_total", "gauge",
                "Total number of unsynced slow watchers.", sum.behind_count);
    metrics_u64(b, "etcd_debugging_mvcc_watch_stream_total", "gauge",
                "Total number of watch streams.", sum.stream_count);
    metrics_u64(b, "etcd_debugging_mvcc_watcher_total", "gauge", "Total number of watchers.",
                sum.watcher_count);
}

struct stored_watch *stored_watch_new(const struct stored_watch_args *args)
{
    struct stored_watch *watch = xcalloc(1, sizeof(*watch));

    watch->args = *args;
    watch->lanes = xcalloc(watch->args.gateways->count, sizeof(*watch->lanes));
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        watch->lanes[i].watch = watch;
        watch->lanes[i].gw = &watch->args.gateways->items[i];
    }
    watch->log = watch_log_new(LOG_BYTES);
    watch->timer = loop_timer_new(watch->args.loop, "watch tick", on_tick, watch);
    loop_timer_start_chore(watch->timer, TICK_MS);
    return watch;
}

void stored_watch_free(struct stored_watch *watch)
{
    if (watch == NULL)
        return;
    for (uint64_t i = 0; i < watch->args.gateways->count; i++) {
        watch_hub_free(watch->lanes[i].dropped);
        watch_hub_free(watch->lanes[i].hub);
    }
    free(watch->lanes);
    watch_log_free(watch->log);
    loop_timer_free(watch->timer);
    free(watch);
}
