/* Cancels the way back for the operator, also on a host that takes no part in it. */
#include "admin/adopt/return_cancel.h"

#include "admin/adopt/return_job.h"
#include "admin/adopt/return_next.h"
#include "admin/adopt/steps.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"

/* Whether the cluster has responded. A final state stays, so nothing is sent then. */
static bool send_cancellation(struct vote *vote)
{
    return vote_has_any(vote, FREEZE_FINAL) || vote_send(vote, ALARM_DEACTIVATE, FREEZE_STATE, 0);
}

int return_cancel(struct adoption *a)
{
    enum return_state state = adoption_return_state(a);
    struct return_cancel_view view = {.has_export = a->way_back.receipt != 0};
    CLEANUP(return_job_fini) struct return_job j;

    return_job_init(&j, a);
    admin_progress(RETURN_CANCELING_TEXT);
    view.is_heard = !return_is_decided(state) && vote_read(&j.vote) && send_cancellation(&j.vote);
    view.is_final = vote_has_any(&j.vote, FREEZE_FINAL);
    switch (return_cancellation_of(state, view)) {
    case CANCEL_TOO_LATE:
        return admin_fail(RETURN_TOO_LATE);
    case CANCEL_NEEDS_QUORUM:
        return admin_fail("cannot cancel the way back without a quorum (%s); " RETURN_COMMAND
                          " continues it",
                          j.vote.error.text);
    case CANCEL_LOCALLY:
        admin_warn(
            "the cluster was not told (%s), and may refuse writes: run `conclave adopt` again when it has a leader, and on the other hosts",
            j.vote.error.text);
        break;
    case CANCEL_DONE:
        break;
    }
    return return_forget(&j);
}

int return_thaw(struct adoption *a)
{
    CLEANUP(return_job_fini) struct return_job j;

    return_job_init(&j, a);
    while (!adopt_has_leader(j.vote.socket) && admin_unit_is_running(UNIT_MEMBER) &&
           clock_monotonic_ms() < j.began_ms + RETURN_MEMBER_TIMEOUT_MS)
        admin_sleep_ms(RETURN_POLL_MS);
    if (!vote_read(&j.vote) ||
        !(vote_has_any(&j.vote, FREEZE_FROZEN) || vote_has_own(&j.vote, FREEZE_READY)))
        return 0;
    admin_progress(RETURN_CANCELING_TEXT);
    if (!send_cancellation(&j.vote))
        return admin_fail("cannot cancel the way back without a quorum (%s)", j.vote.error.text);
    return vote_has_any(&j.vote, FREEZE_FINAL) ? admin_fail(RETURN_TOO_LATE) : 0;
}
