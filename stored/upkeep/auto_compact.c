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

struct stored_auto_compact {
    struct stored_auto_compact_args args;
    struct compactor compactor;
    struct loop_timer *timer; /* NULL: switched off */
};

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
    uint64_t every;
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
    every = compactor_interval_ns(&ac->compactor) / 1000000;
    if (every == 0)
        return 0;
    ac->timer = loop_timer_new(ac->args.loop, "auto compaction", on_tick, ac);
    loop_timer_start(ac->timer, every, every);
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
