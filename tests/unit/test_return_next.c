/*
 * The decisions of the way back to etcd. Every state is tried with every combination of facts, also
 * with combinations that no cluster produces, and each decision has to have the properties below.
 */
#include <criterion/criterion.h>
#include <stdint.h>

#include "admin/adopt/return_next.h"

#define DO(action) (UINT64_C(1) << DO_##action)

static const uint64_t reads = DO(READ_ROWS) | DO(CONFIRM_ROWS) | DO(ASK_PEERS) | DO(LIST_MEMBERS);
static const uint64_t waits = DO(AWAIT_LEADER) | DO(AWAIT_HOSTS) | DO(AWAIT_EXPORTS) | DO(POLL);
static const uint64_t switches = DO(STOP_CONCLAVE) | DO(SET_ASIDE) | DO(INSTALL) | DO(START_ETCD);
static const uint64_t forgets = DO(FINISH_CANCELING) | DO(ACCEPT_CANCELLATION);
static const uint64_t advances = DO(JOIN) | DO(FREEZE) | DO(EXPORT) | DO(VOTE);
static const uint64_t reports = DO(REPORT_OBSTACLE) | DO(REPORT_MISMATCH) | DO(REPORT_SLOW_HOST);

static unsigned int take_digit(uint32_t *number, unsigned int base)
{
    unsigned int digit = *number % base;

    *number /= base;
    return digit;
}

/* The view with this number. Returns false if there are fewer views. */
static bool make_view(uint32_t n, struct return_view *v)
{
    v->contact = take_digit(&n, CONTACT_CANCELED + 1);
    v->phase = take_digit(&n, PHASE_FINAL + 1);
    v->ready = take_digit(&n, READY_THIS_HOST + 1);
    v->peers = take_digit(&n, PEERS_FOREIGN + 1);
    v->quorum = take_digit(&n, QUORUM_READY + 1);
    v->export = take_digit(&n, EXPORT_CURRENT + 1);
    v->intent = take_digit(&n, INTENT_RETRACT + 1);
    v->has_obstacle = n & 1;
    v->has_other_receipt = n & 2;
    v->has_voted = n & 4;
    v->is_unit = n & 8;
    v->is_paused_too_often = n & 16;
    v->has_failed = n & 32;
    v->is_conclave_stopped = n & 64;
    return n < 128;
}

/* Each returns the first property that the action violates, or NULL. */
#define MUST(situation, condition, property)                                                       \
    if ((situation) && !(condition))                                                               \
    return property

static const char *check_safety(enum return_state s, const struct return_view *v, uint64_t action)
{
    bool is_decided = s >= RETURN_DECIDED;
    bool has_rows = v->contact >= CONTACT_LOCAL, has_current_rows = v->contact >= CONTACT_CONFIRMED;
    bool is_final = has_rows && v->phase == PHASE_FINAL;
    bool has_final_state = is_final && v->export == EXPORT_CURRENT && !v->has_other_receipt;
    bool sees_own_etcd = !has_rows && v->peers == PEERS_FORMED && v->export != EXPORT_NONE;

    MUST(is_decided, action & switches, "a decided return is never forgotten or delayed");
    MUST(action & switches, is_decided, "the decision is on disk before anything is replaced");
    MUST(action & (DO(SET_ASIDE) | DO(INSTALL)), v->is_conclave_stopped,
         "files move only after Conclave has stopped");
    MUST(action & DO(SET_ASIDE), s == RETURN_DECIDED, "the new files are never set aside");
    MUST(action & DO(INSTALL), s == RETURN_SET_ASIDE, "the old files are never overwritten");
    MUST(action & DO(START_ETCD), s == RETURN_INSTALLED, "etcd starts only on the new files");
    MUST(action & DO(DECIDE), has_final_state || sees_own_etcd,
         "a host switches only with the files of the final state");

    MUST(is_final, !(action & (forgets | DO(BEGIN_CANCELING) | DO(SEND_CANCELLATION))),
         "nothing cancels a final state");
    MUST(is_final && v->export == EXPORT_CURRENT, !(action & (DO(DROP_EXPORT) | DO(EXPORT))),
         "the files of the final state are kept");
    MUST(action & forgets, has_current_rows, "outdated rows never end the way back");
    MUST(action & forgets, v->contact == CONTACT_CANCELED || v->ready == READY_NOBODY,
         "a host leaves only when no other host can count on it");
    MUST((action & DO(DROP_EXPORT)) && v->export == EXPORT_OTHER, has_current_rows || is_final,
         "outdated rows never void an export");
    MUST(action & DO(EXPORT), v->export == EXPORT_NONE && v->phase != PHASE_OPEN,
         "only a frozen state is exported, and never over files that the record promises");
    MUST(action & DO(VOTE), v->export == EXPORT_CURRENT && !v->has_other_receipt,
         "a host votes only for the state that it has on disk");
    MUST(action & DO(FREEZE),
         v->quorum == QUORUM_READY && v->ready == READY_THIS_HOST && !v->has_obstacle,
         "writes pause only if the way back can succeed");
    MUST(action & DO(JOIN), v->intent == INTENT_BEGIN || v->ready == READY_ONLY_OTHERS,
         "only the operator begins a canceled way back again");
    MUST(action & advances, has_rows && !v->has_failed, "a blind or failed host advances nothing");
    MUST((s == RETURN_CANCELING || v->intent == INTENT_RETRACT) && !is_final, !(action & advances),
         "a host that wants to cancel advances nothing");
    MUST(action & DO(FAIL_LEFT_BEHIND), !v->is_unit, "the unit outwaits a missing leader");
    MUST(action & DO(FAIL_LEFT_BEHIND), v->peers == PEERS_FOREIGN,
         "a host is told that it was left behind only if another cluster runs");
    MUST(!has_rows, !return_trusts_rows(v), "a member that gave no rows does not count as serving");
    return NULL;
}

static const char *check_progress(enum return_state s, const struct return_view *v, uint64_t action)
{
    bool is_open = s < RETURN_DECIDED;
    bool is_informed = is_open && v->contact >= CONTACT_CONFIRMED && !v->has_failed;
    bool takes_part = is_informed && s != RETURN_CANCELING && v->intent != INTENT_RETRACT &&
                      v->ready == READY_THIS_HOST;

    /* These actions continue a pass without sleeping, so none may be chosen twice. */
    MUST(action & DO(READ_ROWS), v->contact == CONTACT_NOT_ASKED, "rows are read once");
    MUST(action & DO(CONFIRM_ROWS), v->contact == CONTACT_LOCAL, "rows are confirmed once");
    MUST(action & DO(ASK_PEERS), v->peers == PEERS_NOT_ASKED, "peers are asked once");
    MUST(action & DO(LIST_MEMBERS), v->quorum == QUORUM_NOT_ASKED, "members are listed once");
    MUST(action & DO(SEND_CANCELLATION), v->contact != CONTACT_CANCELED, "it cancels once");
    MUST(action & DO(DROP_EXPORT), v->export != EXPORT_NONE && !v->has_failed, "it drops once");
    MUST(action & DO(STOP_CONCLAVE), !v->is_conclave_stopped, "Conclave is stopped once");
    MUST(action & reports, !v->has_failed, "a failure is reported once");

    MUST(is_open && v->contact >= CONTACT_LOCAL && !v->has_failed && v->phase == PHASE_FINAL &&
             v->export == EXPORT_CURRENT && !v->has_other_receipt,
         action & DO(DECIDE), "a host with the final state switches, even if it wanted to cancel");
    MUST(is_open && v->contact == CONTACT_NONE && v->peers == PEERS_FORMED &&
             v->export != EXPORT_NONE,
         action & DO(DECIDE), "a host follows the etcd that it has exported for");
    MUST(is_open && v->contact == CONTACT_NONE && v->peers == PEERS_EARLY, action & DO(POLL),
         "the operator's command outlasts a restart of its member");
    MUST(is_open && v->contact == CONTACT_NONE && v->peers == PEERS_FOREIGN && !v->is_unit,
         action & DO(FAIL_LEFT_BEHIND), "the operator learns that the host was left behind");
    MUST(action & DO(AWAIT_HOSTS), v->quorum == QUORUM_LACKING,
         "the command leaves the wait to the unit only if it can name the missing hosts");
    MUST(is_open && v->contact >= CONTACT_LOCAL && v->has_failed && v->phase != PHASE_FINAL,
         action & DO(BEGIN_CANCELING), "every failure before the final state cancels");
    MUST(is_informed && s == RETURN_CANCELING && v->phase != PHASE_FINAL,
         action & (DO(SEND_CANCELLATION) | DO(FINISH_CANCELING)), "a cancellation is passed on");
    MUST(is_informed && v->phase == PHASE_FINAL, !(action & (waits | reads)),
         "nobody waits once the state is final");
    MUST(is_informed && v->phase == PHASE_FROZEN && (action & waits),
         (action & DO(AWAIT_EXPORTS)) && v->has_voted && v->export == EXPORT_CURRENT,
         "while writes are paused, a host waits only after doing its part, and with a limit");
    MUST(takes_part && v->phase == PHASE_OPEN && v->export == EXPORT_NONE && !v->has_obstacle &&
             v->quorum == QUORUM_READY,
         action & DO(FREEZE), "writes pause as soon as all hosts are ready");
    MUST(takes_part && v->export == EXPORT_OTHER && v->is_paused_too_often,
         action & DO(REPORT_SLOW_HOST), "a slow host cannot pause writes again and again");
    MUST(takes_part && v->phase == PHASE_OPEN && v->export == EXPORT_NONE && v->has_obstacle,
         action & DO(REPORT_OBSTACLE), "an obstacle ends the wait");
    MUST(is_informed && v->intent == INTENT_BEGIN, !(action & DO(ACCEPT_CANCELLATION)),
         "the operator's request is not mistaken for a canceled one");
    return NULL;
}

Test(return_next, every_decision_is_safe_and_makes_progress)
{
    uint64_t seen = 0;
    struct return_view v;

    for (uint32_t n = 0; make_view(n, &v); n++)
        for (enum return_state s = RETURN_READY; s <= RETURN_INSTALLED; s++) {
            enum return_action next = return_next(s, &v);
            uint64_t action = UINT64_C(1) << next;
            const char *violated = check_safety(s, &v, action);

            if (violated == NULL)
                violated = check_progress(s, &v, action);
            if (violated != NULL)
                cr_assert_fail("state %d, view %u, action %d: %s", s, n, next, violated);
            seen |= action;
        }
    cr_assert_eq(seen, (DO(START_ETCD) << 1) - 1, "an action is never chosen");
}

Test(return_next, writes_pause_only_without_hosts_that_are_down_and_a_minority)
{
    for (size_t members = 1; members <= 9; members++)
        for (size_t missing = 0; missing <= members; missing++)
            for (size_t down = 0; down <= missing; down++) {
                struct return_count count = {members, missing, down};
                size_t ready = members - missing, running_but_missing = missing - down;

                cr_assert_eq(return_quorum_of(count, false),
                             ready == members ? QUORUM_READY : QUORUM_LACKING);
                cr_assert_eq(return_quorum_of(count, true),
                             ready > missing && running_but_missing == 0 ? QUORUM_READY
                                                                         : QUORUM_LACKING);
            }
    cr_assert_eq(return_quorum_of((struct return_count){0}, false), QUORUM_UNKNOWN);
    cr_assert_eq(return_quorum_of((struct return_count){0}, true), QUORUM_UNKNOWN);
}

Test(return_next, operator_cancels_only_what_no_other_host_has_counted_on)
{
    for (enum return_state s = RETURN_NONE; s <= RETURN_INSTALLED; s++) {
        for (unsigned int n = 0; n < 8; n++) {
            struct return_cancel_view v = {
                .is_final = n & 1, .is_heard = n & 2, .has_export = n & 4};
            enum return_cancellation result = return_cancellation_of(s, v);
            bool is_certain = s >= RETURN_DECIDED || v.is_final;
            bool may_be_final = is_certain || (v.has_export && !v.is_heard);

            cr_assert_eq(result == CANCEL_DONE || result == CANCEL_LOCALLY, !may_be_final);
            cr_assert_eq(result == CANCEL_TOO_LATE, is_certain);
            cr_assert_eq(result == CANCEL_DONE, v.is_heard && !is_certain);
        }
    }
}

static bool is_needed[RETURN_INSTALLED + 1][RETURN_INSTALLED + 1];

/* Notes the states in which return_loop.c and return_job.c save the record for an action. */
static void note_moves(enum return_state s, enum return_action action)
{
    enum return_state without_export = s == RETURN_EXPORTED ? RETURN_READY : s;

    if (action == DO_EXPORT) {
        is_needed[s][s == RETURN_CANCELING ? s : RETURN_EXPORTED] = true;
    } else if (action == DO_DROP_EXPORT) {
        is_needed[s][without_export] = true;
    } else if (action == DO_BEGIN_CANCELING) {
        is_needed[s][RETURN_CANCELING] = true;
    } else if (action == DO_FINISH_CANCELING || action == DO_ACCEPT_CANCELLATION) {
        is_needed[s][without_export] = true;
        is_needed[without_export][RETURN_NONE] = true;
    } else if (action == DO_DECIDE) {
        is_needed[s][RETURN_DECIDED] = true;
    } else if (action == DO_SET_ASIDE) {
        is_needed[s][RETURN_SET_ASIDE] = true;
    } else if (action == DO_INSTALL) {
        is_needed[s][RETURN_INSTALLED] = true;
    }
}

/* A move that the table lacks would abort the command, and the unit each time it starts again. */
Test(return_state, table_has_exactly_the_moves_that_are_made)
{
    struct return_view v;

    /* return.c begins with a rehearsal or with --from, and a repeated command ends CANCELING. */
    is_needed[RETURN_NONE][RETURN_READY] = is_needed[RETURN_NONE][RETURN_EXPORTED] = true;
    is_needed[RETURN_CANCELING][RETURN_READY] = is_needed[RETURN_CANCELING][RETURN_EXPORTED] = true;
    for (uint32_t n = 0; make_view(n, &v); n++)
        for (enum return_state s = RETURN_READY; s <= RETURN_INSTALLED; s++) {
            /* The same field of the record decides between these two states and on the export. */
            if (s <= RETURN_EXPORTED && (s == RETURN_READY) != (v.export == EXPORT_NONE))
                continue;
            note_moves(s, return_next(s, &v));
        }
    for (enum return_state from = RETURN_NONE; from <= RETURN_INSTALLED; from++)
        for (enum return_state to = RETURN_NONE; to <= RETURN_INSTALLED; to++)
            cr_assert_eq(return_may_move(from, to), from == to || is_needed[from][to], "%d to %d",
                         from, to);
}

Test(return_state, moves_never_leave_or_skip_the_switch)
{
    for (enum return_state from = RETURN_NONE; from <= RETURN_INSTALLED; from++) {
        cr_assert(return_may_move(from, from));
        cr_assert_eq(return_is_decided(from), from >= RETURN_DECIDED);
        for (enum return_state to = RETURN_NONE; to <= RETURN_INSTALLED; to++) {
            if (from != to && (from >= RETURN_DECIDED || to > RETURN_DECIDED))
                cr_assert_eq(return_may_move(from, to), to == from + 1, "%d to %d", from, to);
        }
    }
    cr_assert_not(return_may_move(RETURN_NONE, RETURN_DECIDED));
    cr_assert_not(return_may_move(RETURN_READY, RETURN_DECIDED));
    cr_assert_not(return_may_move(RETURN_EXPORTED, RETURN_NONE));
}
