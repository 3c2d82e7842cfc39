/* The start of the way back: its checks, the rehearsal, the dry run and --from. */
#include "admin/adopt/return.h"

#include <unistd.h>
#include "admin/adopt/members.h"
#include "admin/adopt/return_check.h"
#include "admin/adopt/return_data.h"
#include "admin/adopt/return_job.h"
#include "admin/adopt/return_loop.h"
#include "admin/adopt/standby.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"

#define PAUSE_FORECAST                                                                             \
    "The rehearsal took %.1f s. Writes pause for about as long as the slowest host needs, "        \
    "and then no client is served until etcd has started."

enum {
    /* The others may take this long for their exports, or a multiple of this host's rehearsal. */
    EXPORT_TIMEOUT_MS = 30000,
    EXPORT_TIMEOUT_REHEARSALS = 3,
};

static int check_cluster(struct return_job *j, enum adopt_wait wait)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    CLEANUP(adopt_members_fini) struct adopt_members down = {0};
    struct etcd_members members = {0};
    uint64_t obstacle;

    if (vote_read(&j->vote))
        members = vote_list_members(&j->vote, &pool);
    if (members.count == 0)
        return adopt_check_not_left_behind(j->a) < 0
                   ? -1
                   : admin_fail("the way back needs this host's member: %s", j->vote.error.text);
    if (vote_has_any(&j->vote, FREEZE_FINAL))
        return 0;
    if (!adopt_has_leader(j->vote.socket))
        return adopt_check_not_left_behind(j->a) < 0
                   ? -1
                   : admin_fail("this host's member has no leader, so the last writes are unknown");
    obstacle = vote_number(&j->vote, FREEZE_OBSTACLE);
    if (obstacle != FREEZE_OBSTACLE_NONE && obstacle != FREEZE_OBSTACLE_UNSEEN)
        return return_refuse((enum freeze_obstacle)obstacle);
    if (return_check_members(j->a, members) < 0)
        return -1;
    if (obstacle == FREEZE_OBSTACLE_NONE)
        return 0;
    down = adopt_members_in(j->a, MEMBER_DOWN);
    return wait == ADOPT_WAIT_NOT && down.count > 0 ? 0 : return_refuse(FREEZE_OBSTACLE_UNSEEN);
}

/* Only an export and a restore show that both work, and how large etcd's database is. */
static int rehearse(struct return_job *j)
{
    struct etcd_status status;
    bool has_status = vote_get_status(&j->vote, &status);
    uint64_t began_ms = clock_monotonic_ms(), took_ms;
    struct return_data data;
    int r;

    return_data_discard(j->a);
    if (!has_status)
        return admin_fail("the way back needs this host's member: %s", j->vote.error.text);
    if (return_data_check(j->a, status.db_bytes_in_use) < 0)
        return -1;
    admin_progress("Rehearsing the export and the restore.");
    r = return_data_build(j->a, j->vote.socket, "", &data);
    took_ms = clock_monotonic_ms() - began_ms;
    return_data_discard(j->a);
    j->record->rehearsal_ms = took_ms;
    j->record->export_timeout_ms =
        MAX((uint64_t)EXPORT_TIMEOUT_MS, EXPORT_TIMEOUT_REHEARSALS * took_ms);
    return r;
}

static int show_plan(const struct return_job *j)
{
    return admin_result(
        json_pack("{s:s, s:s, s:b, s:s, s:I, s:o}", "state", "planned", "unit", j->a->unit,
                  "loses_writes", false, "restore_tool", j->record->tool, "rehearsal_ms",
                  (json_int_t)j->record->rehearsal_ms, "members",
                  adopt_members_encode_names(&j->a->members)),
        "This host can return to %s with all writes.\n" PAUSE_FORECAST "\nNothing was changed.",
        j->a->unit, return_rehearsal_s(j));
}

/* The cluster ID derives from the state, so it proves that the others started from the same one. */
static int follow_others(struct return_job *j, const struct return_request *request)
{
    struct adoption *a = j->a;
    CLEANUP(adopt_members_fini) struct adopt_members returned = adopt_members_in(a, MEMBER_FOREIGN);
    uint64_t began_ms = clock_monotonic_ms();
    struct return_data data;
    int r;

    if (returned.count == 0)
        return admin_fail(
            "--from is for a host that was left behind, and no member runs etcd in a new cluster");
    if (return_drop_export(j) < 0 || return_data_check(a, 0) < 0)
        return -1;
    r = return_data_build(a, j->vote.socket, request->from, &data);
    if (r == 0 && !adopt_members_have_formed(a, data.cluster_id))
        r = admin_fail("no member runs an etcd that was restored from %s", request->from);
    if (r < 0 || request->is_dry) {
        return_data_discard_restored(a);
        j->record->rehearsal_ms = clock_monotonic_ms() - began_ms;
        return r < 0 ? -1 : show_plan(j);
    }
    if (admin_systemctl("enable", UNIT_ADOPT) < 0 || return_save_export(j, &data) < 0 ||
        standby_start() < 0 || return_save_decision(j) < 0)
        return -1;
    return return_loop(j, request->wait == ADOPT_WAIT_HERE);
}

/* The operator's command overrides a cancellation that the cluster has not heard of yet. */
static int record_request(struct return_job *j, enum adopt_wait wait)
{
    (void)unlink(admin_path(RETURN_CANCELING_FILE));
    j->record->is_canceling = false;
    j->record->may_skip = wait == ADOPT_WAIT_NOT;
    if (adoption_save(j->a, ADOPT_DONE) < 0 || admin_systemctl("enable", UNIT_ADOPT) < 0)
        return -1;
    return standby_start();
}

int return_continue(struct adoption *a, const struct return_request *request)
{
    enum return_state state = adoption_return_state(a);
    bool is_new = state == RETURN_NONE, is_unit = request->wait == ADOPT_WAIT_HERE;
    CLEANUP(return_job_fini) struct return_job j;

    return_job_init(&j, a);
    if (return_is_decided(state))
        return standby_start() < 0 ? -1 : return_loop(&j, is_unit);
    if (is_new && return_check_etcd(a, j.record) < 0)
        return -1;
    /* A host that has exported for the running etcd needs no file. */
    if (*request->from != '\0' &&
        !(j.record->cluster_id != 0 && adopt_members_have_formed(a, j.record->cluster_id)))
        return follow_others(&j, request);
    /* The cluster is checked again, because a rehearsal can take minutes. */
    if (is_new && (check_cluster(&j, request->wait) < 0 || rehearse(&j) < 0 ||
                   check_cluster(&j, request->wait) < 0))
        return -1;
    if (request->is_dry)
        return show_plan(&j);
    if (is_new)
        admin_progress(PAUSE_FORECAST, return_rehearsal_s(&j));
    if (is_unit && access(admin_path(RETURN_CANCELING_FILE), F_OK) == 0)
        j.record->is_canceling = true;
    if (!is_unit && record_request(&j, request->wait) < 0)
        return -1;
    return return_loop(&j, is_unit);
}
