#include "admin/adopt/return.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/adopt/members.h"
#include "admin/adopt/record.h"
#include "admin/adopt/return_check.h"
#include "admin/adopt/return_data.h"
#include "admin/adopt/return_vote.h"
#include "admin/adopt/standby.h"
#include "admin/cluster/cluster.h"
#include "admin/host/config.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/datadir/names.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/xmalloc.h"

#define COMMAND "`conclave adopt --undo --keep-writes`"
#define TOO_LATE "Conclave has stopped serving for good: finish the way back with " COMMAND
/* Passes a cancellation on to the unit if the disk has no room for the record. */
#define GIVING_UP "/run/conclave-adopt.canceling"
#define CANCELING "Canceling the way back to etcd."
#define PAUSE_FORECAST                                                                             \
    "The rehearsal took %.1f s. Writes pause for about as long as the slowest host needs, "        \
    "and then no client is served until etcd has started."

enum {
    POLL_MS = 100,
    FROZEN_POLL_MS = 20,
    /* Asking the peers may block for seconds, so a frozen host does it rarely. */
    PEERS_POLL_MS = 2000,
    /* How long the command waits for its own member before it leaves that to the unit. */
    MEMBER_TIMEOUT_MS = 15000,
    /* The others may take this long for their exports, or a multiple of this host's rehearsal. */
    EXPORT_TIMEOUT_MS = 30000,
    EXPORT_TIMEOUT_REHEARSALS = 3,
    /* That limit doubles each time it ends a pause of writes, until the return is canceled. */
    LATE_ROUNDS_MAX = 4,
    /* A member that restarts meanwhile is no reason to give up. */
    EXPORT_ATTEMPTS = 3,
    EXPORT_RETRY_MS = 1000,
};

/* What a step leads to, if it does not fail. */
enum next { NEXT_AGAIN, NEXT_WAIT, NEXT_SWITCH, NEXT_CANCELED };

/*
 * a->keeping has the fields of return_check_etcd, and:
 *   rehearsal_ms, export_timeout_ms, late_rounds, skips, gives_up
 *   receipt, cluster_id   only while etcd's new files are complete
 *   aside                 once the state is known to be final: the name for etcd's old files
 *   is_set_aside
 */
struct job {
    struct adoption *a;
    const struct return_request *request;
    struct admin_settings settings;
    struct vote vote;
    bool must_join;   /* The operator has asked, and the cluster has yet to hear of it. */
    bool has_revived; /* This host's row came after a cancellation, which has to be repeated. */
    json_t *pending;  /* for NEXT_WAIT */
    unsigned int export_failures;
    uint64_t served_ms, exported_ms, peers_asked_ms;
};

static void job_fini(struct job *j)
{
    admin_settings_fini(&j->settings);
    vote_fini(&j->vote);
    json_decref(j->pending);
}

/* A file that does not parse may be the very reason to go back. */
static void job_init(struct job *j, struct adoption *a)
{
    CLEANUP(freep) char *why = NULL;

    *j = (struct job){.a = a, .served_ms = clock_monotonic_ms()};
    j->vote.socket = admin_config_exists() && admin_settings_try(NULL, &j->settings, &why) == 0
                         ? admin_socket(&j->settings)
                         : admin_path(ADMIN_SOCKET);
}

static uint64_t kept(const struct job *j, const char *name)
{
    return vote_field(j->a->keeping, name);
}

static void keep(struct job *j, const char *name, uint64_t value)
{
    json_object_set_new(j->a->keeping, name, json_sprintf("%" PRIu64, value));
}

static double rehearsal_s(const struct job *j)
{
    return (double)kept(j, "rehearsal_ms") / 1000;
}

/* The cluster has yet to hear of a failure. */
static bool is_giving_up(const struct job *j)
{
    return field_flag(j->a->keeping, "gives_up");
}

static bool is_final(const struct job *j)
{
    return vote_has_any(&j->vote, FREEZE_FINAL);
}

static json_t *list_members(struct job *j)
{
    json_auto_t *response = vote_call(&j->vote, "/v3/cluster/member/list");

    return json_incref(json_object_get(response, "members"));
}

/* ---- etcd's new files ---- */

static int forget_export(struct job *j)
{
    if (kept(j, "cluster_id") == 0)
        return 0;
    keep(j, "receipt", 0);
    keep(j, "cluster_id", 0);
    return adoption_save(j->a, ADOPT_DONE);
}

static int note_export(struct job *j, const struct return_data *data)
{
    keep(j, "receipt", freeze_receipt(data->index, (uint32_t)data->cluster_id));
    keep(j, "cluster_id", data->cluster_id);
    if (adoption_save(j->a, ADOPT_DONE) == 0)
        return 0;
    /* The others must not count on an export that a restart would forget. */
    (void)forget_export(j);
    return -1;
}

static bool has_export(const struct job *j)
{
    uint64_t receipt = kept(j, "receipt");

    return receipt != 0 &&
           receipt == freeze_receipt(vote_number(&j->vote, FREEZE_FROZEN), (uint32_t)receipt);
}

/* If the state thaws meanwhile, the snapshot has another index, and has_export stays false. */
static int export(struct job *j)
{
    uint64_t began_ms = clock_monotonic_ms();
    struct return_data data;

    assert(kept(j, "receipt") == 0);
    admin_progress("Writes are paused. Restoring the last state for %s.", j->a->unit);
    if (return_check_unit(j->a) < 0 || return_data_build(j->a, j->vote.socket, "", &data) < 0)
        return -1;
    admin_progress("The restore took %.1f s, and its rehearsal %.1f s.",
                   (double)(clock_monotonic_ms() - began_ms) / 1000, rehearsal_s(j));
    return note_export(j, &data);
}

/* ---- leaving the agreement ---- */

static int forget(struct job *j)
{
    struct adoption *a = j->a;

    assert(!adoption_return_is_decided(a)); /* The other hosts may run etcd already. */
    (void)forget_export(j);                 /* The record may fit only when the files are gone. */
    return_data_discard(a);
    json_decref(TAKE(a->keeping));
    return adoption_save(a, ADOPT_DONE) < 0 ? -1 : admin_systemctl("disable", UNIT_ADOPT);
}

static int cancel(struct job *j)
{
    bool is_decided = adoption_return_is_decided(j->a);
    bool is_heard = !is_decided && vote_read(&j->vote) &&
                    (is_final(j) || vote_send(&j->vote, VOTE_DEACTIVATE, FREEZE_STATE, 0));

    if (is_decided || is_final(j))
        return admin_fail(TOO_LATE);
    /* Without its receipt, the others cannot have counted on this host. */
    if (!is_heard && kept(j, "receipt") != 0)
        return admin_fail("cannot cancel the way back without a quorum (%s); " COMMAND
                          " continues it",
                          j->vote.error.text);
    if (!is_heard)
        admin_warn(
            "the cluster was not told (%s), and may refuse writes: run `conclave adopt` again when it has a leader, and on the other hosts",
            j->vote.error.text);
    return forget(j);
}

int return_cancel(struct adoption *a)
{
    CLEANUP(job_fini) struct job j;

    job_init(&j, a);
    admin_progress(CANCELING);
    return cancel(&j);
}

/* After a failure that has been reported. The member may not serve until the files are gone, so the
 * host stays in its loop until it can tell the cluster. */
static int give_up(struct job *j)
{
    if (is_final(j))
        return admin_fail(TOO_LATE);
    if (kept(j, "receipt") == 0)
        return_data_discard(j->a);
    admin_progress(CANCELING);
    json_object_set_new(j->a->keeping, "gives_up", json_true());
    if (adoption_save(j->a, ADOPT_DONE) < 0)
        (void)admin_write_file(admin_path(GIVING_UP), BYTES_LIT(""), 0600);
    return NEXT_AGAIN;
}

static int step_giving_up(struct job *j)
{
    if (!vote_send(&j->vote, VOTE_DEACTIVATE, FREEZE_STATE, 0) || is_final(j))
        return NEXT_AGAIN;
    admin_fail("the way back is canceled, and Conclave serves as before");
    return forget(j) < 0 ? admin_fail("remove the cause, and run `conclave adopt`") : -1;
}

/* ---- the agreement ---- */

/* Sets j->pending to the members that lack the row or are down. An entry has its member's ID and
 * these two facts besides the fields of adopt_members_in. Returns the number of members, or 0. */
static size_t find_pending(struct job *j, enum freeze_row row)
{
    json_auto_t *members = list_members(j);
    json_auto_t *peers = adopt_members_in(j->a, ~0U);
    json_t *member, *peer;
    size_t i, k;

    json_decref(j->pending);
    j->pending = json_array();
    json_array_foreach(members, i, member) {
        const json_t *url = json_array_get(json_object_get(member, "peerURLs"), 0);
        bool has_row = vote_has(&j->vote, row, vote_field(member, "ID"));

        json_array_foreach(peers, k, peer) {
            bool is_down = (adopt_member_state(peer) & MEMBER_DOWN) != 0;

            if (!json_equal(url, json_object_get(peer, "peer_url")) || (has_row && !is_down))
                continue;
            json_object_set(peer, "id", json_object_get(member, "ID"));
            json_object_set_new(peer, "is_down", json_boolean(is_down));
            json_array_append(j->pending, peer);
        }
    }
    return json_array_size(members);
}

static void withdraw(struct job *j, const json_t *member)
{
    uint64_t id = vote_field(member, "id");

    if (vote_has(&j->vote, FREEZE_READY, id))
        (void)vote_send(&j->vote, VOTE_DEACTIVATE, FREEZE_READY, id);
}

static size_t count_down(const json_t *pending)
{
    size_t count = 0;

    for (size_t i = 0; i < json_array_size(pending); i++)
        count += field_flag(json_array_get(pending, i), "is_down");
    return count;
}

/* Follows each freeze that has ended without a final state. Only one host withdraws a slow one, so
 * the others tell from how long they have waited. */
static int end_round(struct job *j)
{
    uint64_t timeout_ms = kept(j, "export_timeout_ms"), rounds = kept(j, "late_rounds") + 1;
    bool is_late = j->exported_ms != 0 && clock_monotonic_ms() > j->exported_ms + timeout_ms / 2;

    j->exported_ms = 0;
    if (is_late && rounds >= LATE_ROUNDS_MAX) {
        admin_fail(
            "writes were paused %" PRIu64
            " times for a host that did not restore the last state in time: see `journalctl -u conclave-adopt` on each host",
            rounds);
        return -1;
    }
    if (is_late) {
        admin_warn("another host is slow, so the next pause of writes may be %" PRIu64
                   " s longer than this host's restore",
                   2 * timeout_ms / 1000);
        keep(j, "late_rounds", rounds);
        keep(j, "export_timeout_ms", 2 * timeout_ms);
    }
    return forget_export(j);
}

static int step_open(struct job *j)
{
    uint64_t obstacle = vote_number(&j->vote, FREEZE_OBSTACLE);
    size_t members, missing;

    if (end_round(j) < 0)
        return give_up(j);
    if (obstacle != FREEZE_OBSTACLE_NONE && obstacle != FREEZE_OBSTACLE_RELEASE &&
        obstacle != FREEZE_OBSTACLE_UNSEEN) {
        return_refuse((enum freeze_obstacle)obstacle);
        return give_up(j);
    }
    members = find_pending(j, FREEZE_READY);
    missing = json_array_size(j->pending);
    if (members == 0)
        return NEXT_AGAIN;
    /* A member that is ready runs this release, and one that is left out must not run at all. */
    if (missing > 0 && !(field_flag(j->a->keeping, "skips") && count_down(j->pending) == missing &&
                         2 * missing < members))
        return NEXT_WAIT;
    for (size_t i = 0; i < missing; i++)
        withdraw(j, json_array_get(j->pending, i));
    if (missing > 0) {
        CLEANUP(freep) char *names = adopt_members_describe(j->pending);

        admin_warn("continuing without %s; that host will need --from", names);
    }
    (void)vote_send(&j->vote, VOTE_ACTIVATE, FREEZE_FROZEN, missing > 0 ? FREEZE_BY_MAJORITY : 0);
    return NEXT_AGAIN;
}

/* Writes must not stay paused for a host that has stopped working. It joins again when it is back. */
static void withdraw_laggards(struct job *j)
{
    bool is_late = clock_monotonic_ms() > j->exported_ms + kept(j, "export_timeout_ms");

    find_pending(j, FREEZE_EXPORTED);
    for (size_t i = 0; i < json_array_size(j->pending); i++) {
        const json_t *member = json_array_get(j->pending, i);
        uint64_t id = vote_field(member, "id");

        if (!vote_has(&j->vote, FREEZE_READY, id) || vote_has(&j->vote, FREEZE_EXPORTED, id) ||
            !(is_late || field_flag(member, "is_down")))
            continue;
        admin_warn(
            "%s has not restored the last state, so this host asks the cluster to resume writes until it is ready again",
            field_text(member, "name"));
        withdraw(j, member);
    }
    j->peers_asked_ms = clock_monotonic_ms();
}

static int step_frozen(struct job *j)
{
    if (!has_export(j)) {
        if (end_round(j) < 0)
            return give_up(j);
        if (export(j) == 0)
            return NEXT_AGAIN;
        /* Another attempt would fill the disk again, which stops the member. */
        if (++j->export_failures >= EXPORT_ATTEMPTS || return_data_check_room(j->a) < 0)
            return give_up(j);
        return_data_discard(j->a);
        admin_sleep_ms(EXPORT_RETRY_MS);
        return NEXT_AGAIN;
    }
    if (vote_has_any(&j->vote, FREEZE_RECEIPT) &&
        !vote_has(&j->vote, FREEZE_RECEIPT, kept(j, "receipt"))) {
        admin_fail("this member's last state differs from another's: see `conclave doctor`");
        return give_up(j);
    }
    if (is_final(j))
        return NEXT_SWITCH;
    if (j->exported_ms == 0)
        j->exported_ms = j->peers_asked_ms = clock_monotonic_ms();
    if (!vote_has(&j->vote, FREEZE_EXPORTED, j->vote.member_id)) {
        /* This vote can make the state final, and the receipt may be an earlier process's. */
        if (return_data_check_restored(j->a) < 0)
            return give_up(j);
        (void)vote_send(&j->vote, VOTE_ACTIVATE, FREEZE_EXPORTED, kept(j, "receipt"));
    } else if (clock_monotonic_ms() > j->peers_asked_ms + PEERS_POLL_MS) {
        withdraw_laggards(j);
    }
    return NEXT_AGAIN;
}

/* The others may have stopped before this member heard that the state is final. */
static int step_without_leader(struct job *j)
{
    uint64_t cluster_id = kept(j, "cluster_id");
    bool is_late = clock_monotonic_ms() >= j->served_ms + MEMBER_TIMEOUT_MS;
    /* This comes first, or an etcd that starts meanwhile would be taken for one of another state. */
    json_auto_t *foreign = is_late ? adopt_members_in(j->a, MEMBER_FOREIGN) : NULL;
    CLEANUP(freep) char *advice = adopt_members_advise(foreign);

    if (cluster_id != 0 && adopt_members_have_formed(j->a, cluster_id))
        return NEXT_SWITCH;
    if (!is_late)
        return NEXT_AGAIN;
    /* The unit stays, because it may be the others that were left behind. */
    if (advice != NULL && j->request->wait != ADOPT_WAIT_HERE)
        return admin_fail("%s", advice);
    json_decref(j->pending);
    j->pending = adopt_members_in(j->a, ~(unsigned int)MEMBER_RUNS_CONCLAVE);
    return NEXT_WAIT;
}

int return_thaw(struct adoption *a)
{
    CLEANUP(job_fini) struct job j;

    job_init(&j, a);
    while (!adopt_has_leader(j.vote.socket) && admin_unit_is_running(UNIT_MEMBER) &&
           clock_monotonic_ms() < j.served_ms + MEMBER_TIMEOUT_MS)
        admin_sleep_ms(POLL_MS);
    if (!vote_read(&j.vote) || !(vote_has_any(&j.vote, FREEZE_FROZEN) ||
                                 vote_has(&j.vote, FREEZE_READY, j.vote.member_id)))
        return 0;
    admin_progress(CANCELING);
    if (!is_final(&j) && !vote_send(&j.vote, VOTE_DEACTIVATE, FREEZE_STATE, 0))
        return admin_fail("cannot cancel the way back without a quorum (%s)", j.vote.error.text);
    return is_final(&j) ? admin_fail(TOO_LATE) : 0;
}

char *return_describe_outage(const char *socket)
{
    CLEANUP(adoption_fini) struct adoption a = {0};
    CLEANUP(vote_fini) struct vote vote = {.socket = socket};
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *why = NULL;
    json_auto_t *foreign = NULL;

    /* The record outlasts a move to another cluster. */
    if (!adoption_peek(&a) || admin_settings_try(NULL, &settings, &why) < 0 ||
        settings.is_managed || !vote_read(&vote))
        return NULL;
    if (vote_has_any(&vote, FREEZE_FINAL))
        return xstrdup(TOO_LATE);
    foreign = adopt_has_leader(socket) ? NULL : adopt_members_in(&a, MEMBER_FOREIGN);
    if (json_array_size(foreign) > 0 || !vote_has_any(&vote, FREEZE_FROZEN))
        return adopt_members_advise(foreign);
    return xstrdup("writes are paused for the way back to etcd, and `conclave adopt` cancels it");
}

/* The members whose hosts are not ready although this one is, or ""; free(). */
static char *list_awaited(const char *socket)
{
    CLEANUP(vote_fini) struct vote vote = {.socket = socket};
    json_auto_t *list = NULL, *awaited = json_array();
    json_t *member;
    size_t i;

    if (vote_read(&vote) && vote_has(&vote, FREEZE_READY, vote.member_id))
        list = vote_call(&vote, "/v3/cluster/member/list");
    json_array_foreach(json_object_get(list, "members"), i, member) {
        if (!vote_has(&vote, FREEZE_READY, vote_field(member, "ID")))
            json_array_append(awaited, member);
    }
    return cluster_names(awaited);
}

char *return_describe_next(const struct adoption *a, const char *socket)
{
    const char *next = adoption_next_command(a);
    CLEANUP(freep) char *names =
        a->keeping != NULL && !field_flag(a->keeping, "gives_up") ? list_awaited(socket) : NULL;

    if (names != NULL && *names != '\0')
        return xasprintf("%s. This host is ready, and waits for %s: run " COMMAND " there", next,
                         names);
    return next != NULL ? xstrdup(next) : NULL;
}

/* A member that replays its log has outdated rows, and the others may count on this host's export.
 * So rows that would end its part are read again, by a request that goes through the log. */
static bool confirm_rows(struct job *j)
{
    bool is_intact = vote_has(&j->vote, FREEZE_READY, j->vote.member_id) &&
                     (kept(j, "receipt") == 0 || has_export(j));

    return is_intact || vote_send(&j->vote, VOTE_ACTIVATE, FREEZE_STATE, 0);
}

/* A cancellation leaves no row by which to tell it later, so the response decides: it has the rows
 * as of this host's entry. */
static int join(struct job *j)
{
    if (!j->must_join && !vote_has_any(&j->vote, FREEZE_READY))
        return NEXT_CANCELED;
    if (vote_send(&j->vote, VOTE_ACTIVATE, FREEZE_READY, 0) &&
        vote_has(&j->vote, FREEZE_READY, j->vote.member_id)) {
        j->has_revived = !j->must_join && vote_count(&j->vote, FREEZE_READY) == 1;
        j->must_join = false;
    }
    return NEXT_AGAIN;
}

/* Other hosts may have followed this one's row meanwhile. */
static int cancel_again(struct job *j)
{
    return vote_send(&j->vote, VOTE_DEACTIVATE, FREEZE_STATE, 0) && !is_final(j) ? NEXT_CANCELED
                                                                                 : NEXT_AGAIN;
}

static int step(struct job *j)
{
    if (!vote_read(&j->vote) ||
        !(is_final(j) || (adopt_has_leader(j->vote.socket) && confirm_rows(j))))
        return step_without_leader(j);
    j->served_ms = clock_monotonic_ms();
    if (is_giving_up(j) && !is_final(j))
        return step_giving_up(j);
    if (j->has_revived && !is_final(j))
        return cancel_again(j);
    if (!is_final(j) && !vote_has(&j->vote, FREEZE_READY, j->vote.member_id))
        return join(j);
    j->must_join = false;
    return vote_has_any(&j->vote, FREEZE_FROZEN) ? step_frozen(j) : step_open(j);
}

/* ---- the switch ---- */

static int switch_to_etcd(struct job *j)
{
    struct adoption *a = j->a;

    assert(kept(j, "cluster_id") != 0);
    if (!adoption_return_is_decided(a)) {
        json_object_set_new(a->keeping, "aside",
                            json_sprintf(DATA_SET_ASIDE "%" PRIx64, kept(j, "cluster_id")));
        json_object_del(a->keeping, "gives_up");
        if (adoption_save(a, ADOPT_DONE) < 0)
            return -1;
    }
    admin_progress("Stopping " UNIT_MEMBER ".");
    if (adopt_kill_conclave() < 0)
        return -1;
    if (!field_flag(a->keeping, "is_set_aside")) {
        if (return_data_set_old_aside(a, field_text(a->keeping, "aside")) < 0)
            return -1;
        json_object_set_new(a->keeping, "is_set_aside", json_true());
        if (adoption_save(a, ADOPT_DONE) < 0)
            return -1;
    }
    if (return_data_install(a) < 0 || adoption_save(a, ADOPT_RETURN) < 0)
        return -1;
    return adopt_finish_undo(a);
}

static int leave_to_unit(struct job *j)
{
    CLEANUP(freep) char *names = adopt_members_describe(j->pending);

    if (is_giving_up(j))
        return admin_fail("this host's member does not serve, and " UNIT_ADOPT
                          " cancels the way back as soon as it does. "
                          "The others resume writes without it if they are a majority");
    return admin_result(adopt_result(j->a, "waiting", j->pending),
                        "This host is ready, and waits for %s.\n"
                        "Run " COMMAND " there. " UNIT_ADOPT " then starts etcd here.\n"
                        "Conclave serves until then, and `conclave adopt` cancels.",
                        *names != '\0' ? names : "a leader");
}

/* Nothing has gone wrong on this host, so its unit does not fail. */
static int accept_cancellation(struct job *j)
{
    static const char text[] =
        "the way back was canceled by another host, an alarm or a change of members, and Conclave serves as before. If a host has failed, `journalctl -u conclave-adopt` there has the reason";

    if (forget(j) < 0)
        return -1;
    return j->request->wait == ADOPT_WAIT_HERE
               ? admin_result(adopt_result(j->a, "adopted", NULL), "%s", text)
               : admin_fail("%s", text);
}

static int agree(struct job *j)
{
    for (;;) {
        CLEANUP(freep) char *names = NULL;
        int next = step(j);

        if (next < 0)
            return -1;
        if (next == NEXT_SWITCH)
            return switch_to_etcd(j);
        if (next == NEXT_CANCELED)
            return accept_cancellation(j);
        if (next == NEXT_WAIT && j->request->wait != ADOPT_WAIT_HERE)
            return leave_to_unit(j);
        if (next == NEXT_WAIT) {
            names = adopt_members_describe(j->pending);
            admin_waiting("Waiting for %s%s.", *names != '\0' ? names : "a leader",
                          is_giving_up(j) ? ", to cancel the way back" : "");
        }
        admin_sleep_ms(next == NEXT_WAIT ? POLL_MS : FROZEN_POLL_MS);
    }
}

/* ---- before anything changes ---- */

static int check_cluster(struct job *j)
{
    json_auto_t *members = NULL;
    json_auto_t *down = NULL;
    uint64_t obstacle;

    if (!vote_read(&j->vote) || (members = list_members(j)) == NULL)
        return adopt_check_not_left_behind(j->a) < 0
                   ? -1
                   : admin_fail("the way back needs this host's member: %s", j->vote.error.text);
    if (is_final(j))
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
    return j->request->wait == ADOPT_WAIT_NOT && json_array_size(down) > 0
               ? 0
               : return_refuse(FREEZE_OBSTACLE_UNSEEN);
}

/* Only an export and a restore show that both work, and how large etcd's database is. */
static int rehearse(struct job *j)
{
    json_auto_t *status = vote_call(&j->vote, "/v3/maintenance/status");
    uint64_t began_ms = clock_monotonic_ms(), took_ms;
    struct return_data data;
    int r;

    return_data_discard(j->a);
    if (status == NULL)
        return admin_fail("the way back needs this host's member: %s", j->vote.error.text);
    if (return_data_check(j->a, vote_field(status, "dbSizeInUse")) < 0)
        return -1;
    admin_progress("Rehearsing the export and the restore.");
    r = return_data_build(j->a, j->vote.socket, "", &data);
    took_ms = clock_monotonic_ms() - began_ms;
    return_data_discard(j->a);
    keep(j, "rehearsal_ms", took_ms);
    keep(j, "export_timeout_ms",
         MAX((uint64_t)EXPORT_TIMEOUT_MS, EXPORT_TIMEOUT_REHEARSALS * took_ms));
    return r;
}

static int show_plan(const struct job *j)
{
    return admin_result(
        json_pack("{s:s, s:s, s:b, s:s, s:I, s:O}", "state", "planned", "unit", j->a->unit,
                  "loses_writes", false, "restore_tool", field_text(j->a->keeping, "tool"),
                  "rehearsal_ms", (json_int_t)kept(j, "rehearsal_ms"), "members", j->a->members),
        "This host can return to %s with all writes.\n" PAUSE_FORECAST "\nNothing was changed.",
        j->a->unit, rehearsal_s(j));
}

/* The cluster ID derives from the state, so it proves that the others started from the same one. */
static int follow_others(struct job *j)
{
    struct adoption *a = j->a;
    json_auto_t *returned = adopt_members_in(a, MEMBER_FOREIGN);
    uint64_t began_ms = clock_monotonic_ms();
    struct return_data data;
    int r;

    if (json_array_size(returned) == 0)
        return admin_fail(
            "--from is for a host that was left behind, and no member runs etcd in a new cluster");
    if (forget_export(j) < 0 || return_data_check(a, 0) < 0)
        return -1;
    r = return_data_build(a, j->vote.socket, j->request->from, &data);
    if (r == 0 && !adopt_members_have_formed(a, data.cluster_id))
        r = admin_fail("no member runs an etcd that was restored from %s", j->request->from);
    if (r < 0 || j->request->is_dry) {
        return_data_discard_restored(a);
        keep(j, "rehearsal_ms", clock_monotonic_ms() - began_ms);
        return r < 0 ? -1 : show_plan(j);
    }
    if (admin_systemctl("enable", UNIT_ADOPT) < 0 || note_export(j, &data) < 0 ||
        standby_start() < 0)
        return -1;
    return switch_to_etcd(j);
}

int return_continue(struct adoption *a, const struct return_request *request)
{
    CLEANUP(job_fini) struct job j;
    bool is_new = a->keeping == NULL;

    job_init(&j, a);
    j.request = request;
    j.must_join = request->wait != ADOPT_WAIT_HERE;
    if (a->step == ADOPT_RETURN)
        return standby_start() < 0 ? -1 : adopt_finish_undo(a);
    if (adoption_return_is_decided(a))
        return standby_start() < 0 ? -1 : switch_to_etcd(&j);
    if (is_new && (a->keeping = return_check_etcd(a)) == NULL)
        return -1;
    /* A host that has exported for the running etcd needs no file. */
    if (*request->from != '\0' &&
        !(kept(&j, "cluster_id") != 0 && adopt_members_have_formed(a, kept(&j, "cluster_id"))))
        return follow_others(&j);
    /* The cluster is checked again, because a rehearsal can take minutes. */
    if (is_new && (check_cluster(&j) < 0 || rehearse(&j) < 0 || check_cluster(&j) < 0))
        return -1;
    if (request->is_dry)
        return show_plan(&j);
    if (is_new)
        admin_progress(PAUSE_FORECAST, rehearsal_s(&j));
    if (request->wait == ADOPT_WAIT_HERE) {
        if (access(admin_path(GIVING_UP), F_OK) == 0)
            json_object_set_new(a->keeping, "gives_up", json_true());
    } else {
        (void)unlink(admin_path(GIVING_UP));
        json_object_del(a->keeping, "gives_up");
        json_object_set_new(a->keeping, "skips", json_boolean(request->wait == ADOPT_WAIT_NOT));
        if (adoption_save(a, ADOPT_DONE) < 0 || admin_systemctl("enable", UNIT_ADOPT) < 0 ||
            standby_start() < 0)
            return -1;
    }
    return agree(&j);
}
