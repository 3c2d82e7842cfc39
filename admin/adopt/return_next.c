/* The rules that choose the next action on the way back. They perform no I/O. */
#include "admin/adopt/return_next.h"

#include <assert.h>

/* After the decision, nothing that the cluster says matters. The member is stopped again after each
 * interruption, because the record does not say whether that had succeeded. */
static enum return_action next_when_decided(enum return_state state, const struct return_view *v)
{
    if (state == RETURN_INSTALLED)
        return DO_START_ETCD;
    if (!v->is_conclave_stopped)
        return DO_STOP_CONCLAVE;
    return state == RETURN_DECIDED ? DO_SET_ASIDE : DO_INSTALL;
}

/* The other hosts may have stopped Conclave before this member heard that the state is final. */
static enum return_action next_without_member(const struct return_view *v)
{
    if (v->peers == PEERS_NOT_ASKED)
        return DO_ASK_PEERS;
    if (v->peers == PEERS_FORMED && v->export != EXPORT_NONE)
        return DO_DECIDE;
    if (v->peers == PEERS_EARLY)
        return DO_POLL;
    /* The unit keeps waiting, because it may be the other members that were left behind. */
    if (v->peers == PEERS_FOREIGN && !v->is_unit)
        return DO_FAIL_LEFT_BEHIND;
    return DO_AWAIT_LEADER;
}

/* A member that replays its log has outdated rows, while other hosts may count on this host's
 * export. So rows that would end this host's part must come through the log. */
bool return_trusts_rows(const struct return_view *v)
{
    if (v->contact == CONTACT_NOT_ASKED || v->contact == CONTACT_NONE)
        return false;
    if (v->contact != CONTACT_LOCAL || v->phase == PHASE_FINAL)
        return true;
    return v->ready == READY_THIS_HOST && v->export != EXPORT_OTHER;
}

static enum return_action next_after_pause(const struct return_view *v)
{
    return v->is_paused_too_often ? DO_REPORT_SLOW_HOST : DO_DROP_EXPORT;
}

static enum return_action next_when_open(const struct return_view *v)
{
    if (v->export != EXPORT_NONE)
        return next_after_pause(v);
    if (v->has_obstacle)
        return DO_REPORT_OBSTACLE;
    if (v->quorum == QUORUM_NOT_ASKED)
        return DO_LIST_MEMBERS;
    if (v->quorum == QUORUM_UNKNOWN)
        return DO_POLL;
    return v->quorum == QUORUM_READY ? DO_FREEZE : DO_AWAIT_HOSTS;
}

static enum return_action next_when_frozen(const struct return_view *v)
{
    if (v->export == EXPORT_OTHER)
        return next_after_pause(v);
    if (v->export == EXPORT_NONE)
        return DO_EXPORT;
    if (v->has_other_receipt)
        return DO_REPORT_MISMATCH;
    if (v->phase == PHASE_FINAL)
        return DO_DECIDE;
    return v->has_voted ? DO_AWAIT_EXPORTS : DO_VOTE;
}

enum return_action return_next(enum return_state state, const struct return_view *v)
{
    assert(state != RETURN_NONE);
    if (return_is_decided(state))
        return next_when_decided(state, v);
    if (v->contact == CONTACT_NOT_ASKED)
        return DO_READ_ROWS;
    if (v->contact == CONTACT_NONE)
        return next_without_member(v);
    if (v->has_failed)
        return v->phase == PHASE_FINAL ? DO_FAIL_TOO_LATE : DO_BEGIN_CANCELING;
    if (!return_trusts_rows(v))
        return DO_CONFIRM_ROWS;
    /* A final state overrides every wish to cancel. */
    if (v->phase == PHASE_FINAL)
        return next_when_frozen(v);
    if (state == RETURN_CANCELING)
        return v->contact == CONTACT_CANCELED ? DO_FINISH_CANCELING : DO_SEND_CANCELLATION;
    /* Other hosts may have followed this host's mistaken request, so withdrawing is not enough. */
    if (v->intent == INTENT_RETRACT)
        return v->contact == CONTACT_CANCELED ? DO_ACCEPT_CANCELLATION : DO_SEND_CANCELLATION;
    if (v->ready == READY_NOBODY && v->intent == INTENT_FOLLOW)
        return DO_ACCEPT_CANCELLATION;
    if (v->ready != READY_THIS_HOST)
        return DO_JOIN;
    return v->phase == PHASE_FROZEN ? next_when_frozen(v) : next_when_open(v);
}

/* A member whose host is ready runs this release. A member that is left out must not run at all. */
enum return_quorum return_quorum_of(struct return_count count, bool may_skip)
{
    if (count.members == 0)
        return QUORUM_UNKNOWN;
    if (count.missing == 0)
        return QUORUM_READY;
    if (may_skip && count.missing_down == count.missing && 2 * count.missing < count.members)
        return QUORUM_READY;
    return QUORUM_LACKING;
}

enum return_cancellation return_cancellation_of(enum return_state state,
                                                struct return_cancel_view view)
{
    if (return_is_decided(state) || view.is_final)
        return CANCEL_TOO_LATE;
    if (view.is_heard)
        return CANCEL_DONE;
    /* With this host's export, the other hosts may have made the state final. */
    return view.has_export ? CANCEL_NEEDS_QUORUM : CANCEL_LOCALLY;
}
