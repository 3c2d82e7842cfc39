/*
 * Every member with the setting acts on its own usage, because the leader may lack the setting. It
 * proposes ordinary COMPACT and ALARM entries, which are harmless when they arrive twice. The
 * revision comes from the index, so a restart or an election loses nothing.
 */
#include "stored/upkeep/quota_compact.h"

#include <inttypes.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/kv/disk/kv_forecast.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/quota_policy.h"
#include "stored/upkeep/space.h"

enum {
    TICK_MS = 250,
    STEP_VERSIONS = 8192,    /* per turn: some tenths of a millisecond */
    PROPOSE_AGAIN_MS = 1000, /* the entry may have been lost */
    CLEAR_AFTER_MS = 500,
    CLEAR_AFTER_MS_MAX = 600000,
    FOLLOWER_DELAY_MS = 1000,
    SETTLED_MS = 2000, /* a member that is still full raises its alarm again well within this */
};

struct stored_quota_compact {
    struct stored_quota_compact_args args;
    struct loop_timer *timer;
    struct kv_forecast *forecast; /* NULL: none is in progress */
    int64_t compact_revision;     /* that the forecast and the proposal are based on */
    uint64_t propose_after_ms;
    struct log_pace log_pace;
    uint64_t clearable_since_ms; /* 0: no alarm, or no room */
    uint64_t alarm_seen_ms;
    uint64_t clear_after_ms;
};

static struct kv *kv_of(const struct stored_quota_compact *qc)
{
    return stored_state_kv(qc->args.state);
}

static bool is_leader(const struct stored_quota_compact *qc)
{
    return stored_raftd_role(qc->args.raftd)->state == PROTO_RAFT_LEADER;
}

/* ---- compaction ---- */

static void propose_compaction(struct stored_quota_compact *qc, const struct quota_usage *usage,
                               int64_t revision)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT; /* a CompactionRequest */
    uint64_t others;

    if (log_pace_allows(&qc->log_pace, loop_now_ms(qc->args.loop), &others))
        log_info("compacting history at revision %" PRId64 " (quota-auto-compaction): %" PRIu64
                 " of %" PRIu64 " bytes are in use; %" PRIu64 " more since the last such line",
                 revision, usage->used, usage->quota, others);
    pb_put_i64(&body, PB_COMPACTION_REQUEST__REVISION, revision);
    stored_raftd_propose_own(qc->args.raftd, 0, PROTO_KIND_COMPACT, buf_bytes(&body));
}

static uint64_t bytes_to_compact(const struct stored_quota_compact *qc,
                                 const struct quota_usage *usage)
{
    const struct store_alarms *alarms = kv_alarms(kv_of(qc));
    uint64_t free_bytes = stored_space_awaited_bytes(qc->args.space);

    /* CORRUPT rejects compactions. During a removal the usage is about to fall. */
    if (store_alarms_is_active(alarms, STORE_ALARM_CORRUPT) ||
        kv_compact_finished_revision(kv_of(qc)) < qc->compact_revision)
        return 0;
    if (store_alarms_is_active(alarms, STORE_ALARM_NOSPACE))
        free_bytes = quota_room_bytes(usage);
    return quota_bytes_to_compact(usage, free_bytes, is_leader(qc));
}

static void compact_early(struct stored_quota_compact *qc, const struct quota_usage *usage)
{
    uint64_t now_ms = loop_now_ms(qc->args.loop), bytes;
    struct kv_state state;
    int64_t revision;

    kv_get_state(kv_of(qc), &state);
    if (state.compact_revision != qc->compact_revision) {
        qc->compact_revision = state.compact_revision;
        qc->propose_after_ms = 0;
        kv_forecast_free(TAKE(qc->forecast));
    }
    bytes = now_ms >= qc->propose_after_ms ? bytes_to_compact(qc, usage) : 0;
    if (bytes == 0) {
        kv_forecast_free(TAKE(qc->forecast));
        return;
    }
    if (qc->forecast == NULL)
        qc->forecast = kv_forecast_new(kv_of(qc));
    if (kv_forecast_step(qc->forecast, kv_of(qc), STEP_VERSIONS)) {
        stored_turn_request(qc->args.turn);
        return;
    }
    revision = kv_forecast_revision(qc->forecast, bytes);
    kv_forecast_free(TAKE(qc->forecast));
    qc->propose_after_ms = now_ms + PROPOSE_AGAIN_MS;
    if (revision != 0)
        propose_compaction(qc, usage, revision);
}

/* ---- the alarms ---- */

static void propose_clearing(struct stored_quota_compact *qc, const struct quota_usage *usage)
{
    const struct store_alarms *alarms = kv_alarms(kv_of(qc));

    for (size_t i = 0; i < alarms->count; i++) {
        CLEANUP(buf_fini) struct buf body = BUF_INIT; /* an AlarmRequest */

        if (alarms->list[i].type != STORE_ALARM_NOSPACE)
            continue;
        log_info("clearing the NOSPACE alarm of member %016" PRIx64
                 " (quota-auto-compaction): %" PRIu64 " of %" PRIu64 " bytes are in use",
                 alarms->list[i].member_id, usage->used, usage->quota);
        pb_put_u64(&body, PB_ALARM_REQUEST__ACTION,
                   ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE);
        pb_put_u64(&body, PB_ALARM_REQUEST__MEMBER_ID, alarms->list[i].member_id);
        pb_put_u64(&body, PB_ALARM_REQUEST__ALARM, STORE_ALARM_NOSPACE);
        stored_raftd_propose_own(qc->args.raftd, 0, PROTO_KIND_ALARM, buf_bytes(&body));
    }
}

/* A member with a smaller quota raises its alarm again at once, so the attempts back off. */
static void clear_alarms(struct stored_quota_compact *qc, const struct quota_usage *usage)
{
    bool is_active = store_alarms_is_active(kv_alarms(kv_of(qc)), STORE_ALARM_NOSPACE);
    uint64_t now_ms = loop_now_ms(qc->args.loop);

    if (is_active)
        qc->alarm_seen_ms = now_ms;
    else if (now_ms - qc->alarm_seen_ms >= SETTLED_MS)
        qc->clear_after_ms = CLEAR_AFTER_MS;
    if (!is_active || !quota_has_room(usage)) {
        qc->clearable_since_ms = 0;
        return;
    }
    if (qc->clearable_since_ms == 0)
        qc->clearable_since_ms = now_ms;
    if (now_ms - qc->clearable_since_ms <
        qc->clear_after_ms + (is_leader(qc) ? 0 : FOLLOWER_DELAY_MS))
        return;
    propose_clearing(qc, usage);
    qc->clearable_since_ms = now_ms;
    qc->clear_after_ms = MIN(2 * qc->clear_after_ms, (uint64_t)CLEAR_AFTER_MS_MAX);
}

void stored_quota_compact_work(struct stored_quota_compact *qc)
{
    struct quota_usage usage;

    if (!qc->args.conf->quota_auto_compaction || stored_turn_is_stopping(qc->args.turn))
        return;
    usage = stored_space_usage(qc->args.space);
    if (stored_raftd_is_caught_up(qc->args.raftd) && stored_raftd_has_leader(qc->args.raftd)) {
        compact_early(qc, &usage);
        clear_alarms(qc, &usage);
    }
    if (!loop_timer_active(qc->timer))
        loop_timer_start(qc->timer, TICK_MS, 0);
}

static void on_tick(void *user)
{
    struct stored_quota_compact *qc = user;

    stored_turn_request(qc->args.turn);
}

struct stored_quota_compact *stored_quota_compact_new(const struct stored_quota_compact_args *args)
{
    struct stored_quota_compact *qc = xcalloc(1, sizeof(*qc));

    qc->args = *args;
    qc->clear_after_ms = CLEAR_AFTER_MS;
    qc->timer = loop_timer_new(qc->args.loop, "quota compaction", on_tick, qc);
    return qc;
}

void stored_quota_compact_free(struct stored_quota_compact *qc)
{
    if (qc == NULL)
        return;
    kv_forecast_free(qc->forecast);
    loop_timer_free(qc->timer);
    free(qc);
}
