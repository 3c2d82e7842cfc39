/* The life of the process: makes the objects, opens the state, starts, stops and frees them. */
#include "stored/stored.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "stored/apply/apply.h"
#include "stored/apply/report.h"
#include "stored/auth/auth_service.h"
#include "stored/lease/lease_service.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/serve/reads.h"
#include "stored/serve/status.h"
#include "stored/serve/usage.h"
#include "stored/state/anchor.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"
#include "stored/stored_ipc.h"
#include "stored/stored_repair.h"
#include "stored/stored_steps.h"
#include "stored/times/times.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/auto_compact.h"
#include "stored/upkeep/checkpoint.h"
#include "stored/upkeep/compact.h"
#include "stored/upkeep/contents.h"
#include "stored/upkeep/defragment.h"
#include "stored/upkeep/offsite_mark.h"
#include "stored/upkeep/orphans.h"
#include "stored/upkeep/quota_compact.h"
#include "stored/upkeep/reclaim.h"
#include "stored/upkeep/scrub.h"
#include "stored/upkeep/space.h"
#include "stored/serve/v2_service.h"
#include "stored/watch/watch_service.h"

static void work(void *user)
{
    struct stored *s = user;

    if (stored_state_corruption(s->state) != NULL) {
        stored_repair_turn(s);
        return;
    }
    stored_steps_turn(s);
    stored_ipc_admit_gateways(s);
}

static void on_displaced(void *user, const char *path)
{
    struct stored *s = user;

    if (!stored_repair_displaced(s, path))
        s->args.displaced(s->args.user, path);
}

static void respond_with_keys(void *user, struct stored_gateway *gw, uint64_t id,
                              struct kv_range *keys)
{
    struct stored *s = user;

    stored_reads_respond_with_keys(s->reads, gw, id, keys);
}

static void make_base(struct stored *s)
{
    s->work_hook = loop_hook_new(s->args.loop, "stored work", LOOP_PHASE_WORK, work, s);
    s->turn = stored_turn_new(&(struct stored_turn_args){
        .loop = s->args.loop,
        .work_hook = s->work_hook,
        .fatal = s->args.fatal,
        .corrupt = s->args.corrupt,
        .user = s->args.user,
    });
    s->anchor = stored_anchor_new(&(struct stored_anchor_args){
        .loop = s->args.loop,
        .displaced = s->args.displaced != NULL ? on_displaced : NULL,
        .user = s,
    });
    s->state = stored_state_new(&(struct stored_state_args){
        .run_dir = s->run_dir,
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .exits_after_stop = s->args.exits_after_stop,
    });
    s->raftd = stored_raftd_new(&(struct stored_raftd_args){
        .state = s->state,
    });
    s->gateways = stored_gateways_new(s->args.conf->gateway_count);
}

static void make_services(struct stored *s)
{
    s->auth = stored_auth_new(&(struct stored_auth_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .run_dir = s->run_dir,
        .scratch = &s->scratch,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
    });
    s->leases = stored_leases_new(&(struct stored_leases_args){
        .loop = s->args.loop,
        .generation = s->args.generation,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .respond = respond_with_keys,
        .user = s,
    });
    s->watch = stored_watch_new(&(struct stored_watch_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .gateways = s->gateways,
    });
    s->v2 = stored_v2_new(&(struct stored_v2_args){
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
    });
    s->times = stored_times_new(&(struct stored_times_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .generation = s->args.generation,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
    });
}

/* Replaces one of the two parts of the status line. */
static void show_status(struct stored *s, char **part, const char *new_text)
{
    CLEANUP(freep) char *text = NULL;

    free(*part);
    *part = *new_text != '\0' ? xstrdup(new_text) : NULL;
    text = xasprintf("%s%s%s", s->alarms_text != NULL ? s->alarms_text : "",
                     s->alarms_text != NULL && s->progress_text != NULL ? ", " : "",
                     s->progress_text != NULL ? s->progress_text : "");
    if (s->args.status != NULL)
        s->args.status(s->args.user, text);
}

static void on_alarms(void *user, const char *text)
{
    struct stored *s = user;

    show_status(s, &s->alarms_text, text);
}

static void on_progress(void *user, const char *text)
{
    struct stored *s = user;

    show_status(s, &s->progress_text, text);
}

static void make_upkeep(struct stored *s)
{
    s->space = stored_space_new(&(struct stored_space_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
        .status = on_alarms,
        .user = s,
    });
    s->offsite_mark = stored_offsite_mark_new(&(struct stored_offsite_mark_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .state = s->state,
        .raftd = s->raftd,
    });
    s->orphans = stored_orphans_new(&(struct stored_orphans_args){
        .loop = s->args.loop,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
    });
    s->quota_compact = stored_quota_compact_new(&(struct stored_quota_compact_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .space = s->space,
    });
    s->compact = stored_compact_new(&(struct stored_compact_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .gateways = s->gateways,
        .space = s->space,
    });
    s->auto_compact = stored_auto_compact_new(&(struct stored_auto_compact_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .times = s->times,
    });
    s->checkpoint = stored_checkpoint_new(&(struct stored_checkpoint_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
    });
    s->reclaim = stored_reclaim_new(&(struct stored_reclaim_args){
        .loop = s->args.loop,
        .turn = s->turn,
        .state = s->state,
        .checkpoint = s->checkpoint,
    });
    s->scrub = stored_scrub_new(&(struct stored_scrub_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .checkpoint = s->checkpoint,
    });
    s->contents = stored_contents_new(&(struct stored_contents_args){
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
    });
    s->defragment = stored_defragment_new(&(struct stored_defragment_args){
        .loop = s->args.loop,
        .turn = s->turn,
        .state = s->state,
        .gateways = s->gateways,
        .reclaim = s->reclaim,
        .contents = s->contents,
    });
}

static void make_transfer(struct stored *s)
{
    s->transfer = stored_transfer_new(&(struct stored_transfer_args){
        .status = on_progress,
        .user = s,
        .loop = s->args.loop,
        .conf = s->args.conf,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
    });
}

static void respond_in_parts(void *user, struct stored_gateway *gw, uint64_t id,
                             struct kv_response *response)
{
    struct stored *s = user;

    stored_reads_respond_to_write(s->reads, gw, id, response);
}

static void make_write_path(struct stored *s)
{
    s->report = stored_report_new(&(struct stored_report_args){
        .loop = s->args.loop,
        .state = s->state,
        .raftd = s->raftd,
    });
    s->apply = stored_apply_new(&(struct stored_apply_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .scratch = &s->scratch,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
        .auth = s->auth,
        .compact = s->compact,
        .contents = s->contents,
        .leases = s->leases,
        .reclaim = s->reclaim,
        .report = s->report,
        .respond = respond_in_parts,
        .user = s,
    });
}

static void make_read_path(struct stored *s)
{
    s->status = stored_status_new(&(struct stored_status_args){
        .conf = s->args.conf,
        .state = s->state,
        .leases = s->leases,
        .watch = s->watch,
        .v2 = s->v2,
        .space = s->space,
        .compact = s->compact,
        .reclaim = s->reclaim,
        .scrub = s->scrub,
        .defragment = s->defragment,
        .transfer = s->transfer,
        .apply = s->apply,
    });
    s->usage = stored_usage_new(&(struct stored_usage_args){
        .turn = s->turn,
        .state = s->state,
        .gateways = s->gateways,
    });
    s->reads = stored_reads_new(&(struct stored_reads_args){
        .loop = s->args.loop,
        .conf = s->args.conf,
        .scratch = &s->scratch,
        .turn = s->turn,
        .state = s->state,
        .raftd = s->raftd,
        .gateways = s->gateways,
        .auth = s->auth,
        .leases = s->leases,
        .v2 = s->v2,
        .space = s->space,
        .orphans = s->orphans,
        .defragment = s->defragment,
        .transfer = s->transfer,
        .status = s->status,
        .usage = s->usage,
        .times = s->times,
    });
}

int stored_open(struct stored *s, const struct stored_args *args)
{
    int r;

    s->args = *args;
    s->run_dir = xstrdup(args->run_dir);
    make_base(s);
    make_services(s);
    make_upkeep(s);
    make_transfer(s);
    make_write_path(s);
    make_read_path(s);

    r = stored_auth_configure(s->auth);
    if (r < 0)
        return r;
    r = stored_state_claim_dir(s->state);
    if (r < 0 || stored_state_corruption(s->state) != NULL)
        return r;
    return stored_steps_open_state(s);
}

int stored_start(struct stored *s)
{
    int r;

    if (stored_state_corruption(s->state) != NULL)
        return stored_repair_start(s);
    /* Otherwise the first entry would seem to be several changes, and to revoke any token. The
     * snapshot token that this publishes needs the cluster's ID. */
    if (stored_state_cluster_id(s->state) != 0)
        stored_auth_tell(s->auth, BYTES_EMPTY);
    stored_times_start(s->times);
    r = stored_auto_compact_start(s->auto_compact);
    if (r < 0)
        return r;
    stored_space_report(s->space);
    stored_checkpoint_start(s->checkpoint);
    stored_turn_request(s->turn); /* A stop may have interrupted a compaction. */
    return stored_ipc_start(s);
}

/* A stopped link takes no answers, so the requests are dropped before the state closes. */
static void end_requests(struct stored *s)
{
    stored_ipc_stop(s);
    stored_transfer_down(s->transfer);
    stored_checkpoint_stop(s->checkpoint);
    for (uint64_t i = 0; i < s->gateways->count; i++) {
        stored_reads_gateway_down(s->reads, &s->gateways->items[i]);
        stored_leases_gateway_down(s->leases, &s->gateways->items[i]);
    }
    stored_times_stop(s->times);
}

void stored_stop(struct stored *s)
{
    struct checkpoint_file *checkpoint = NULL;
    int r;

    if (stored_turn_is_stopping(s->turn))
        return;
    stored_anchor_check(s->anchor);
    stored_turn_stop(s->turn);
    end_requests(s);
    if (stored_state_kv(s->state) != NULL && !stored_turn_has_failed(s->turn)) {
        r = stored_checkpoint_final_write(s->checkpoint, &checkpoint);
        if (r < 0 && r != -EALREADY)
            log_warn("no checkpoint at stop: %s", strerror(-r));
    }
    /* Closing syncs the engine. Only then may the checkpoint get its name. */
    stored_steps_close_state(s);
    if (checkpoint != NULL) {
        r = stored_turn_has_failed(s->turn) ? 0 : stored_checkpoint_final_place(checkpoint);
        if (r < 0)
            log_warn("no checkpoint at stop: %s", strerror(-r));
    }
    s->args.stopped(s->args.user);
}

void stored_close(struct stored *s)
{
    if (s->args.loop == NULL)
        return;
    end_requests(s);
    stored_steps_close_state(s);

    stored_reads_free(s->reads);
    stored_usage_free(s->usage);
    stored_status_free(s->status);
    stored_apply_free(s->apply);
    stored_report_free(s->report);
    stored_transfer_free(s->transfer);
    free(TAKE(s->alarms_text));
    free(TAKE(s->progress_text));
    stored_defragment_free(s->defragment);
    stored_contents_free(s->contents);
    stored_scrub_free(s->scrub);
    stored_reclaim_free(s->reclaim);
    stored_checkpoint_free(s->checkpoint);
    stored_auto_compact_free(s->auto_compact);
    stored_compact_free(s->compact);
    stored_quota_compact_free(s->quota_compact);
    stored_orphans_free(s->orphans);
    stored_offsite_mark_free(s->offsite_mark);
    stored_space_free(s->space);
    stored_times_free(s->times);
    stored_v2_free(s->v2);
    stored_watch_free(s->watch);
    stored_leases_free(s->leases);
    stored_auth_free(s->auth);
    stored_gateways_free(s->gateways);
    stored_raftd_free(s->raftd);
    stored_state_free(s->state);
    stored_anchor_free(s->anchor);
    stored_turn_free(s->turn);
    loop_hook_free(s->work_hook);
    buf_fini(&s->scratch);
    free(s->run_dir);
}
