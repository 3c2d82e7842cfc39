/* Gathers the facts that return_next needs, and performs the action that it chooses. */
#include "admin/adopt/return_loop.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include "admin/adopt/members.h"
#include "admin/adopt/return_check.h"
#include "admin/adopt/return_data.h"
#include "admin/adopt/return_job.h"
#include "admin/adopt/return_next.h"
#include "admin/adopt/standby.h"
#include "admin/adopt/steps.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    FROZEN_POLL_MS = 20,
    /* Asking the peers may block for seconds, so a frozen host does it rarely. */
    PEERS_POLL_MS = 2000,
    /* The time for the other hosts' exports doubles whenever it has ended a pause of writes. After so
     * many pauses, the return is canceled. */
    LATE_ROUNDS_MAX = 4,
    /* A member that restarts during an export is no reason to cancel. */
    EXPORT_ATTEMPTS = 3,
    EXPORT_RETRY_MS = 1000,
};

/* What follows an action. The first two equal the results of functions that return int. */
enum outcome {
    EXIT_WITH_ERROR = -1,
    EXIT_WITH_RESULT = 0,
    SAME_PASS, /* Decide again, with what the action has added to the view. */
    NEXT_PASS, /* Sleep briefly, and begin with an empty view. */
    NEXT_PASS_LATER,
};

struct loop {
    struct return_job *job;
    struct adoption *a;           /* job->a */
    struct return_record *record; /* job->record */
    struct vote *vote;            /* job->vote */
    struct return_view view;
    struct adopt_members pending; /* The members that the last action found missing or foreign. */
    unsigned int export_failures;
    uint64_t served_ms;      /* When the member last gave rows that could be trusted. */
    uint64_t exported_ms;    /* Since when this host has waited for the others' exports, or 0. */
    uint64_t peers_asked_ms; /* When it last asked whether those hosts are down. */
};

static void loop_fini(struct loop *l)
{
    adopt_members_fini(&l->pending);
}

static enum outcome fail_action(struct loop *l)
{
    l->view.has_failed = true;
    return SAME_PASS;
}

/* ---- the view ---- */

static enum return_export export_of(const struct loop *l)
{
    uint64_t receipt = l->record->receipt, frozen_index = vote_number(l->vote, FREEZE_FROZEN);

    if (l->record->cluster_id == 0)
        return EXPORT_NONE;
    return receipt != 0 && receipt == freeze_receipt(frozen_index, (uint32_t)receipt)
               ? EXPORT_CURRENT
               : EXPORT_OTHER;
}

/* Only one host withdraws a slow host, so the others infer that from how long they have waited. */
static bool was_pause_long(const struct loop *l)
{
    return l->exported_ms != 0 &&
           clock_monotonic_ms() > l->exported_ms + l->record->export_timeout_ms / 2;
}

/* Brings the view up to date with the rows and the record, without any request. */
static void update_view(struct loop *l)
{
    const struct vote *vote = l->vote;
    uint64_t obstacle = vote_number(vote, FREEZE_OBSTACLE);
    struct return_view *v = &l->view;

    v->phase = vote_has_any(vote, FREEZE_FINAL)    ? PHASE_FINAL
               : vote_has_any(vote, FREEZE_FROZEN) ? PHASE_FROZEN
                                                   : PHASE_OPEN;
    v->ready = vote_has_own(vote, FREEZE_READY)   ? READY_THIS_HOST
               : vote_has_any(vote, FREEZE_READY) ? READY_ONLY_OTHERS
                                                  : READY_NOBODY;
    /* A member that is down is no obstacle here, because return_quorum_of waits for it. */
    v->has_obstacle = obstacle != FREEZE_OBSTACLE_NONE && obstacle != FREEZE_OBSTACLE_UNSEEN;
    v->has_other_receipt =
        vote_has_any(vote, FREEZE_RECEIPT) && !vote_has(vote, FREEZE_RECEIPT, l->record->receipt);
    v->has_voted = vote_has_own(vote, FREEZE_EXPORTED);
    v->export = export_of(l);
    v->is_paused_too_often = was_pause_long(l) && l->record->late_rounds + 1 >= LATE_ROUNDS_MAX;
}

static void begin_pass(struct loop *l)
{
    l->view = (struct return_view){.intent = l->view.intent, .is_unit = l->view.is_unit};
}

static enum outcome note_contact(struct loop *l, enum return_contact contact)
{
    struct return_view *v = &l->view;

    v->contact = contact;
    update_view(l);
    if (!return_trusts_rows(v))
        return SAME_PASS;
    l->served_ms = clock_monotonic_ms();
    if (v->intent == INTENT_BEGIN && (v->phase == PHASE_FINAL || v->ready == READY_THIS_HOST))
        v->intent = INTENT_FOLLOW;
    return SAME_PASS;
}

static enum outcome read_rows(struct loop *l)
{
    bool serves = vote_read(l->vote) &&
                  (vote_has_any(l->vote, FREEZE_FINAL) || adopt_has_leader(l->vote->socket));

    return note_contact(l, serves ? CONTACT_LOCAL : CONTACT_NONE);
}

static enum outcome confirm_rows(struct loop *l)
{
    bool serves = vote_send(l->vote, ALARM_ACTIVATE, FREEZE_STATE, 0);

    return note_contact(l, serves ? CONTACT_CONFIRMED : CONTACT_NONE);
}

static enum outcome ask_peers(struct loop *l)
{
    bool is_late = clock_monotonic_ms() >= l->served_ms + RETURN_MEMBER_TIMEOUT_MS;

    /* This comes first, or an etcd that starts meanwhile would be taken for one of another state. */
    adopt_members_fini(&l->pending);
    if (is_late)
        l->pending = adopt_members_in(l->a, MEMBER_FOREIGN);
    if (l->record->cluster_id != 0 && adopt_members_have_formed(l->a, l->record->cluster_id))
        l->view.peers = PEERS_FORMED;
    else if (!is_late)
        l->view.peers = PEERS_EARLY;
    else
        l->view.peers = l->pending.count > 0 ? PEERS_FOREIGN : PEERS_SILENT;
    return SAME_PASS;
}

/* Sets l->pending to the members that lack the row or are down. */
static struct return_count find_pending(struct loop *l, enum freeze_row row)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = vote_list_members(l->vote, &pool);
    CLEANUP(adopt_members_fini) struct adopt_members peers = adopt_members_in(l->a, ~0U);
    struct return_count count = {.members = members.count};

    adopt_members_fini(&l->pending);
    for (size_t i = 0; i < members.count; i++) {
        const struct etcd_member *m = &members.items[i];
        const struct adopt_member *peer =
            m->peer_urls.count > 0 ? adopt_members_find(&peers, m->peer_urls.items[0]) : NULL;

        if (peer == NULL || (vote_has(l->vote, row, m->id) && !adopt_member_is_down(peer)))
            continue;
        adopt_members_add(&l->pending, peer->name, peer->peer_url, peer->state)->id = m->id;
        count.missing++;
        count.missing_down += adopt_member_is_down(peer);
    }
    return count;
}

static enum outcome list_members(struct loop *l)
{
    l->view.quorum = return_quorum_of(find_pending(l, FREEZE_READY), l->record->may_skip);
    return SAME_PASS;
}

/* ---- waiting ---- */

static enum outcome await_pending(struct loop *l)
{
    CLEANUP(freep) char *names = adopt_members_describe(&l->pending);
    const char *awaited = *names != '\0' ? names : "a leader";

    if (l->view.is_unit) {
        admin_waiting("Waiting for %s%s.", awaited,
                      l->record->is_canceling ? ", to cancel the way back" : "");
        return NEXT_PASS_LATER;
    }
    if (l->record->is_canceling)
        return admin_fail("this host's member does not serve, and " UNIT_ADOPT
                          " cancels the way back as soon as it does. "
                          "The others resume writes without it if they are a majority");
    return admin_result(adopt_result(l->a, "waiting", &l->pending),
                        "This host is ready, and waits for %s.\n"
                        "Run " RETURN_COMMAND " there. " UNIT_ADOPT " then starts etcd here.\n"
                        "Conclave serves until then, and `conclave adopt` cancels.",
                        awaited);
}

static enum outcome await_leader(struct loop *l)
{
    adopt_members_fini(&l->pending);
    l->pending = adopt_members_in(l->a, ~(unsigned int)MEMBER_RUNS_CONCLAVE);
    return await_pending(l);
}

static void withdraw(struct loop *l, const struct adopt_member *member)
{
    if (vote_has(l->vote, FREEZE_READY, member->id))
        (void)vote_send(l->vote, ALARM_DEACTIVATE, FREEZE_READY, member->id);
}

/* Writes must not stay paused for a host that has stopped working. It joins again when it is back. */
static void withdraw_slow_hosts(struct loop *l)
{
    bool is_late = clock_monotonic_ms() > l->exported_ms + l->record->export_timeout_ms;

    find_pending(l, FREEZE_EXPORTED);
    for (size_t i = 0; i < l->pending.count; i++) {
        const struct adopt_member *m = &l->pending.items[i];

        if (!vote_has(l->vote, FREEZE_READY, m->id) || vote_has(l->vote, FREEZE_EXPORTED, m->id) ||
            !(is_late || adopt_member_is_down(m)))
            continue;
        admin_warn(
            "%s has not restored the last state, so this host asks the cluster to resume writes until it is ready again",
            m->name);
        withdraw(l, m);
    }
    l->peers_asked_ms = clock_monotonic_ms();
}

static void start_export_clock(struct loop *l)
{
    if (l->exported_ms == 0)
        l->exported_ms = l->peers_asked_ms = clock_monotonic_ms();
}

static enum outcome await_exports(struct loop *l)
{
    start_export_clock(l);
    if (clock_monotonic_ms() > l->peers_asked_ms + PEERS_POLL_MS)
        withdraw_slow_hosts(l);
    return NEXT_PASS;
}

/* ---- the agreement ---- */

/* A cancellation leaves no row by which to recognize it later. So the response decides, because it
 * has the rows as of this host's entry. */
static enum outcome join(struct loop *l)
{
    if (vote_send(l->vote, ALARM_ACTIVATE, FREEZE_READY, 0) &&
        vote_has_own(l->vote, FREEZE_READY)) {
        bool is_alone = vote_count(l->vote, FREEZE_READY) == 1;

        l->view.intent =
            l->view.intent == INTENT_FOLLOW && is_alone ? INTENT_RETRACT : INTENT_FOLLOW;
    }
    return NEXT_PASS;
}

static enum outcome freeze(struct loop *l)
{
    CLEANUP(freep) char *names = adopt_members_describe(&l->pending);
    bool skips = l->pending.count > 0;

    for (size_t i = 0; i < l->pending.count; i++)
        withdraw(l, &l->pending.items[i]);
    if (skips)
        admin_warn("continuing without %s; that host will need --from", names);
    (void)vote_send(l->vote, ALARM_ACTIVATE, FREEZE_FROZEN, skips ? FREEZE_BY_MAJORITY : 0);
    return NEXT_PASS;
}

/* If writes resume meanwhile, the snapshot has another index, and the export is EXPORT_OTHER. */
static int try_export(struct loop *l)
{
    uint64_t began_ms = clock_monotonic_ms();
    struct return_data data;

    assert(l->record->receipt == 0);
    admin_progress("Writes are paused. Restoring the last state for %s.", l->a->unit);
    if (return_check_unit(l->a) < 0 || return_data_build(l->a, l->vote->socket, "", &data) < 0)
        return -1;
    admin_progress("The restore took %.1f s, and its rehearsal %.1f s.",
                   (double)(clock_monotonic_ms() - began_ms) / 1000, return_rehearsal_s(l->job));
    return return_save_export(l->job, &data);
}

static enum outcome export_state(struct loop *l)
{
    if (try_export(l) == 0)
        return NEXT_PASS;
    /* Another attempt would fill the disk again, which stops the member. */
    if (++l->export_failures >= EXPORT_ATTEMPTS || return_data_check_room(l->a) < 0)
        return fail_action(l);
    return_data_discard(l->a);
    admin_sleep_ms(EXPORT_RETRY_MS);
    return NEXT_PASS;
}

static enum outcome vote_for_export(struct loop *l)
{
    start_export_clock(l);
    /* This vote can make the state final, and the export may be an earlier process's. */
    if (return_data_check_restored(l->a) < 0)
        return fail_action(l);
    (void)vote_send(l->vote, ALARM_ACTIVATE, FREEZE_EXPORTED, l->record->receipt);
    return NEXT_PASS;
}

static enum outcome drop_export(struct loop *l)
{
    if (was_pause_long(l)) {
        l->record->late_rounds++;
        l->record->export_timeout_ms *= 2;
        admin_warn("another host is slow, so the next pause of writes may be %" PRIu64
                   " s longer than this host's restore",
                   l->record->export_timeout_ms / 1000);
    }
    l->exported_ms = 0;
    return return_drop_export(l->job) < 0 ? fail_action(l) : SAME_PASS;
}

/* ---- canceling ---- */

static enum outcome report_obstacle(struct loop *l)
{
    return_refuse((enum freeze_obstacle)vote_number(l->vote, FREEZE_OBSTACLE));
    return fail_action(l);
}

static enum outcome report_mismatch(struct loop *l)
{
    admin_fail("this member's last state differs from another's: see `conclave doctor`");
    return fail_action(l);
}

static enum outcome report_slow_host(struct loop *l)
{
    l->exported_ms = 0;
    admin_fail(
        "writes were paused %" PRIu64
        " times for a host that did not restore the last state in time: see `journalctl -u conclave-adopt` on each host",
        l->record->late_rounds + 1);
    return fail_action(l);
}

/* On a full disk, the member may not serve until the files are gone. So the host deletes what it can,
 * and stays in the loop until it can tell the cluster. */
static enum outcome begin_canceling(struct loop *l)
{
    if (l->record->receipt == 0)
        return_data_discard(l->a);
    admin_progress(RETURN_CANCELING_TEXT);
    l->record->is_canceling = true;
    if (adoption_save(l->a, ADOPT_DONE) < 0)
        (void)admin_write_file(admin_path(RETURN_CANCELING_FILE), BYTES_LIT(""), 0600);
    return NEXT_PASS;
}

static enum outcome send_cancellation(struct loop *l)
{
    if (!vote_send(l->vote, ALARM_DEACTIVATE, FREEZE_STATE, 0))
        return NEXT_PASS;
    return note_contact(l, CONTACT_CANCELED);
}

static enum outcome finish_canceling(struct loop *l)
{
    admin_fail("the way back is canceled, and Conclave serves as before");
    if (return_forget(l->job) < 0)
        admin_fail("remove the cause, and run `conclave adopt`");
    return EXIT_WITH_ERROR;
}

/* Nothing has gone wrong on this host, so its unit does not fail. */
static enum outcome accept_cancellation(struct loop *l)
{
    static const char text[] =
        "the way back was canceled by another host, an alarm or a change of members, and Conclave serves as before. If a host has failed, `journalctl -u conclave-adopt` there has the reason";

    if (return_forget(l->job) < 0)
        return EXIT_WITH_ERROR;
    return l->view.is_unit ? admin_result(adopt_result(l->a, "adopted", NULL), "%s", text)
                           : admin_fail("%s", text);
}

static enum outcome fail_left_behind(struct loop *l)
{
    CLEANUP(freep) char *advice = adopt_members_advise(&l->pending);

    return admin_fail("%s", advice);
}

/* ---- the switch ---- */

/* A failure here cancels nothing. The next command or the unit repeats the action. */
static enum outcome proceed_if_done(int result)
{
    return result < 0 ? EXIT_WITH_ERROR : SAME_PASS;
}

static int stop_conclave(struct loop *l)
{
    admin_progress("Stopping " UNIT_MEMBER ".");
    if (adopt_kill_conclave() < 0)
        return -1;
    l->view.is_conclave_stopped = true;
    return 0;
}

static int set_aside(struct loop *l)
{
    if (return_data_set_old_aside(l->a, l->record->aside) < 0)
        return -1;
    l->record->is_set_aside = true;
    return adoption_save(l->a, ADOPT_DONE);
}

static int install(struct loop *l)
{
    return return_data_install(l->a) < 0 ? -1 : adoption_save(l->a, ADOPT_RETURN);
}

/* ---- the loop ---- */

static enum outcome perform(struct loop *l, enum return_action action)
{
    switch (action) {
    case DO_READ_ROWS:
        return read_rows(l);
    case DO_CONFIRM_ROWS:
        return confirm_rows(l);
    case DO_ASK_PEERS:
        return ask_peers(l);
    case DO_LIST_MEMBERS:
        return list_members(l);
    case DO_AWAIT_LEADER:
        return await_leader(l);
    case DO_AWAIT_HOSTS:
        return await_pending(l);
    case DO_AWAIT_EXPORTS:
        return await_exports(l);
    case DO_POLL:
        return NEXT_PASS;
    case DO_JOIN:
        return join(l);
    case DO_FREEZE:
        return freeze(l);
    case DO_EXPORT:
        return export_state(l);
    case DO_VOTE:
        return vote_for_export(l);
    case DO_DROP_EXPORT:
        return drop_export(l);
    case DO_REPORT_OBSTACLE:
        return report_obstacle(l);
    case DO_REPORT_MISMATCH:
        return report_mismatch(l);
    case DO_REPORT_SLOW_HOST:
        return report_slow_host(l);
    case DO_BEGIN_CANCELING:
        return begin_canceling(l);
    case DO_SEND_CANCELLATION:
        return send_cancellation(l);
    case DO_FINISH_CANCELING:
        return finish_canceling(l);
    case DO_ACCEPT_CANCELLATION:
        return accept_cancellation(l);
    case DO_FAIL_TOO_LATE:
        return admin_fail(RETURN_TOO_LATE);
    case DO_FAIL_LEFT_BEHIND:
        return fail_left_behind(l);
    case DO_DECIDE:
        return proceed_if_done(return_save_decision(l->job));
    case DO_STOP_CONCLAVE:
        return proceed_if_done(stop_conclave(l));
    case DO_SET_ASIDE:
        return proceed_if_done(set_aside(l));
    case DO_INSTALL:
        return proceed_if_done(install(l));
    case DO_START_ETCD:
        return adopt_finish_undo(l->a) < 0 ? EXIT_WITH_ERROR : EXIT_WITH_RESULT;
    }
    PANIC("unknown action %d", action);
}

int return_loop(struct return_job *job, bool is_unit)
{
    CLEANUP(loop_fini)
    struct loop l = {.job = job,
                     .a = job->a,
                     .record = job->record,
                     .vote = &job->vote,
                     .view = {.intent = is_unit ? INTENT_FOLLOW : INTENT_BEGIN, .is_unit = is_unit},
                     .served_ms = job->began_ms};

    for (;;) {
        enum outcome outcome;

        update_view(&l);
        outcome = perform(&l, return_next(adoption_return_state(l.a), &l.view));
        if (outcome == EXIT_WITH_ERROR || outcome == EXIT_WITH_RESULT)
            return outcome;
        if (outcome == SAME_PASS)
            continue;
        admin_sleep_ms(outcome == NEXT_PASS_LATER ? RETURN_POLL_MS : FROZEN_POLL_MS);
        begin_pass(&l);
    }
}
