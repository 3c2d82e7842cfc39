/*
 * The leader's stored proposes the compactions that compactor.h schedules. No answer comes; a
 * success shows in the compact revision.
 */
#include "stored/upkeep/auto_compact.h"

#include <inttypes.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"
#include "stored/times/times.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/compactor.h"

enum { SOON_MS = 1000 };

struct stored_auto_compact {
    struct stored_auto_compact_args args;
    struct compactor compactor;
    uint64_t interval_ms;
    struct loop_timer *timer; /* NULL: switched off */
};

/* A member that restarts more often than it ticks has to compact too. */
static void tick_soon(struct stored_auto_compact *ac)
{
    loop_timer_start(ac->timer, MIN(ac->interval_ms, (uint64_t)SOON_MS), ac->interval_ms);
}

static void on_tick(void *user)
{
    struct stored_auto_compact *ac = user;
    CLEANUP(buf_fini) struct buf body = BUF_INIT; /* a CompactionRequest */
    struct kv_state state;
    bool is_leader;
    int64_t revision;

    if (stored_state_kv(ac->args.state) == NULL || stored_turn_has_failed(ac->args.turn) ||
        stored_turn_is_stopping(ac->args.turn))
        return;
    if (ac->compactor.mode == COMPACTOR_PERIODIC && !stored_raftd_has_leader(ac->args.raftd)) {
        tick_soon(ac);
        return;
    }
    kv_get_state(stored_state_kv(ac->args.state), &state);
    is_leader = stored_raftd_has_role(ac->args.raftd) &&
                stored_raftd_role(ac->args.raftd)->state == PROTO_RAFT_LEADER;
    revision = ac->compactor.mode == COMPACTOR_PERIODIC
                   ? stored_times_revision_aged(ac->args.times,
                                                (ac->compactor.period_ns + 999999) / 1000000)
                   : state.revision;
    revision = compactor_tick(&ac->compactor, loop_now_ns(ac->args.loop), revision,
                              state.compact_revision, is_leader);
    if (revision == 0)
        return;
    if (revision <= state.compact_revision)
        return; /* A client has compacted already; the next tick counts that as done. */
    log_info("compacting history at revision %" PRId64 " (auto-compaction)", revision);
    pb_put_i64(&body, PB_COMPACTION_REQUEST__REVISION, revision);
    stored_raftd_propose_own(ac->args.raftd, stored_raftd_role(ac->args.raftd)->term,
                             PROTO_KIND_COMPACT, buf_bytes(&body));
}

int stored_auto_compact_start(struct stored_auto_compact *ac)
{
    int r;

    if (ac->args.conf->auto_compaction_mode == NULL)
        return 0; /* Tests and benchmarks leave the setting out. */
    r = compactor_init(&ac->compactor, ac->args.conf->auto_compaction_mode,
                       ac->args.conf->auto_compaction_retention);
    if (r < 0) {
        log_error("invalid auto-compaction-mode %s or auto-compaction-retention %s",
                  ac->args.conf->auto_compaction_mode, ac->args.conf->auto_compaction_retention);
        return r;
    }
    ac->interval_ms = compactor_interval_ns(&ac->compactor) / 1000000;
    if (ac->interval_ms == 0)
        return 0;
    ac->timer = loop_timer_new(ac->args.loop, "auto compaction", on_tick, ac);
    if (ac->compactor.mode == COMPACTOR_PERIODIC)
        tick_soon(ac);
    else
        loop_timer_start(ac->timer, ac->interval_ms, ac->interval_ms);
    return 0;
}

struct stored_auto_compact *stored_auto_compact_new(const struct stored_auto_compact_args *args)
{
    struct stored_auto_compact *ac = xcalloc(1, sizeof(*ac));

    ac->args = *args;
    return ac;
}

void stored_auto_compact_free(struct stored_auto_compact *ac)
{
    if (ac == NULL)
        return;
    loop_timer_free(ac->timer);
    free(ac);
}
