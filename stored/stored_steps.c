/*
 * The order in which the objects act in a turn, and when the state opens, closes or is replaced.
 */
#include "stored/stored_steps.h"

#include <string.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/apply/apply.h"
#include "stored/apply/report.h"
#include "stored/auth/auth_service.h"
#include "stored/auth/token_service.h"
#include "stored/lease/lease_service.h"
#include "stored/links/raftd_link.h"
#include "stored/serve/reads.h"
#include "stored/serve/usage.h"
#include "stored/state/anchor.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored.h"
#include "stored/times/times.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/checkpoint.h"
#include "stored/upkeep/compact.h"
#include "stored/upkeep/contents.h"
#include "stored/upkeep/defragment.h"
#include "stored/upkeep/orphans.h"
#include "stored/upkeep/quota_compact.h"
#include "stored/upkeep/reclaim.h"
#include "stored/upkeep/scrub.h"
#include "stored/upkeep/space.h"
#include "stored/serve/v2_service.h"
#include "stored/watch/watch_service.h"

void stored_steps_check_ready(struct stored *s)
{
    if (s->ready || !stored_raftd_is_caught_up(s->raftd))
        return;
    s->ready = true;
    s->args.ready(s->args.user);
}

static void after_apply(struct stored *s)
{
    /* gatewayd hears of a logout before the events that follow it. */
    stored_auth_tell(s->auth, BYTES_EMPTY);
    stored_watch_applied(s->watch);
    stored_auth_propose_key(s->auth);
    stored_report_after_apply(s->report);
    stored_space_changed(s->space);
    stored_orphans_work(s->orphans);
    stored_steps_check_ready(s);
}

void stored_steps_turn(void *user)
{
    struct stored *s = user;
    bool events_left;

    if (stored_state_kv(s->state) == NULL || stored_turn_has_failed(s->turn))
        return;
    /* Entries come first, because watchers, reads and renewals wait for them. */
    if (stored_apply_work(s->apply))
        after_apply(s);
    stored_times_work(s->times);
    stored_apply_delete_keys(s->apply, loop_now_ns(s->args.loop));
    events_left = stored_watch_work(s->watch);
    stored_reads_work(s->reads);
    token_service_work(stored_auth_tokens(s->auth));
    stored_leases_work(s->leases);
    stored_transfer_work(s->transfer);
    stored_v2_work(s->v2);
    stored_checkpoint_work(s->checkpoint);
    if (!events_left) /* The events may need previous values. */
        stored_compact_work(s->compact);
    stored_quota_compact_work(s->quota_compact);
    stored_reclaim_work(s->reclaim);
    stored_scrub_work(s->scrub);
    stored_contents_work(s->contents);
    stored_usage_work(s->usage);
}

int stored_steps_open_state(struct stored *s)
{
    int r = stored_state_open(s->state, stored_auth_token_ttl_ms(s->auth));

    if (r == 0)
        r = stored_anchor_set(s->anchor, stored_state_dir(s->state)->db);
    if (r < 0)
        return r;
    stored_watch_state_open(s->watch);
    stored_v2_state_open(s->v2);
    stored_checkpoint_state_open(s->checkpoint);
    stored_scrub_state_open(s->scrub);
    return 0;
}

void stored_steps_close_state(struct stored *s)
{
    /* Every view of the keyspace must end before the keyspace is freed. */
    if (stored_state_kv(s->state) != NULL) {
        stored_reads_end_active(s->reads);
        stored_leases_state_gone(s->leases);
        stored_transfer_end_sending(s->transfer);
        stored_usage_abandon(s->usage);
        stored_scrub_abandon(s->scrub);
        stored_reclaim_abandon(s->reclaim);
        stored_checkpoint_abandon(s->checkpoint);
        stored_contents_give_up(s->contents);
        stored_compact_drop_held(s->compact);
        stored_apply_reset(s->apply);
    }
    stored_watch_state_close(s->watch);
    stored_state_close(s->state);
    stored_anchor_clear(s->anchor);
    stored_defragment_state_closed(s->defragment);
}

void stored_steps_activate(struct stored *s, uint64_t id, struct bytes why_keep)
{
    struct stored_dir *dir = stored_state_dir(s->state);
    CLEANUP(freep) char *text = NULL, *kept = NULL;
    int r;

    if (stored_turn_has_failed(s->turn) || !stored_transfer_take_staged(s->transfer, id))
        return;
    if (s->args.busy != NULL) /* The new index is built from all records. */
        s->args.busy(s->args.user);
    stored_steps_close_state(s);
    /* Each keyspace counts its changes from zero, so an equal count proves nothing here. */
    stored_auth_state_replaced(s->auth);
    r = why_keep.len != 0 ? stored_dir_activate_keeping(dir, &kept) : stored_dir_activate(dir);
    if (r < 0) {
        text = xasprintf("cannot activate the received state in %s: %s", dir->path, strerror(-r));
        stored_turn_fatal(s->turn, text);
        return;
    }
    if (kept != NULL)
        log_warn("the former keyspace is kept in %s, because %.*s", kept, (int)why_keep.len,
                 (const char *)why_keep.data);
    r = stored_steps_open_state(s);
    if (r < 0) {
        stored_turn_fatal(s->turn, "cannot open the received state");
        return;
    }
    stored_report_state_replaced(s->report);
    stored_transfer_activated(s->transfer, id);
    after_apply(s);
    stored_turn_request(s->turn);
}
