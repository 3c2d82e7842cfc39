/*
 * `conclave rescue`: after a lost quorum, makes this member a cluster of its own by one start with
 * force-new-cluster. The setting stays in the file until the former members are
 * revoked, which is how a repeated command recognizes an interrupted one. In a pod, the supervisor
 * makes that start.
 */
#include <inttypes.h>
#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/removal.h"
#include "admin/membership/managed.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/pod/request.h"
#include "admin/recovery/guard.h"
#include "admin/recovery/revocations.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "lib/datadir/rescue_request.h"
#include "lib/util/clock.h"
#include "lib/trust/presence.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

#define FORCE "force-new-cluster"
#define KEEP_OFF_MANAGED                                                                           \
    "Keep the former members off, and start one at a time to join it again: a majority of them would be a second cluster."
#define KEEP_OFF "Keep the other members stopped: a majority of them would be a second cluster."

#define KEEP_OFF_AUTOMATIC                                                                         \
    "Members without data join by themselves. Keep each other one stopped until you have emptied it: a majority of them would be a second cluster."
#define KEEP_OFF_POD                                                                               \
    "Members with empty volumes join by themselves. For each other one, run " POD_REPLACE          \
    ": a majority of them would be a second cluster."

/* Several election timeouts: time for a member that has just started to find its leader. */
enum { ELECTION_TIMEOUT_MS = 5000 };

/* What a member says of itself. Raft ranks logs by the term, then the index, of the last entry. */
struct survivor {
    const char *name;
    bool responds, is_learner;
    bool lacks_wal, lacks_keyspace; /* It is under repair. */
    uint64_t term, index;
};

struct ranking {
    struct survivor self, newest, newest_corrupt; /* The last two are among the others. */
    int survivors, electors;                      /* A survivor without a WAL cannot vote. */
    bool has_unranked; /* Another member shows a sign of life, but not its log. */
    const char *lines;
};

static const char *advise_on_others(const struct managed *m)
{
    if (m->settings.is_managed)
        return KEEP_OFF_MANAGED;
    return host_or_pod(admin_setting_is_on(&m->settings, "auto-membership") ? KEEP_OFF_AUTOMATIC
                                                                            : KEEP_OFF,
                       KEEP_OFF_POD);
}

/* ---- the survivors ---- */

/* A member whose client port refuses this host still names the end of its log at its peer port. */
static struct survivor describe(const struct survey_member *m)
{
    const struct source *peer = m->ports[PORT_PEER], *failed = survey_failure_of(m);
    const struct facts *f = m->facts != NULL || failed == NULL ? m->facts : failed->unverified;
    struct survivor s = {.name = m->name, .is_learner = m->listed->is_learner};

    if (fact_is(f, M_ID)) {
        s.responds = true;
        s.lacks_wal = facts_have_state(f, "repairing-wal");
        s.term = (uint64_t)MAX(fact_count(f, M_LAST_LOG_TERM), 0);
        s.index = (uint64_t)MAX(fact_count(f, M_LAST_LOG_INDEX), 0);
        /* The state names only one of the two losses. */
        s.lacks_keyspace =
            facts_have_state(f, "repairing-keyspace") || (s.lacks_wal && s.index == 0);
    } else if (peer != NULL && peer->peer.last_log_index != 0 && !m->is_displaced) {
        s.responds = true;
        s.term = peer->peer.last_log_term;
        s.index = peer->peer.last_log_index;
    }
    return s;
}

static bool is_newer(const struct survivor *a, const struct survivor *b)
{
    return a->term != b->term && a->term != 0 && b->term != 0 ? a->term > b->term
                                                              : a->index > b->index;
}

/* Equal logs are ranked by name, so that all survivors choose the same one. */
static bool is_preferred(const struct survivor *a, const struct survivor *b)
{
    if (is_newer(a, b) || is_newer(b, a))
        return is_newer(a, b);
    if (a->lacks_wal != b->lacks_wal)
        return b->lacks_wal;
    return a->is_learner != b->is_learner ? b->is_learner : strcmp(a->name, b->name) < 0;
}

static struct ranking rank(struct guard *g)
{
    struct survey *survey = &g->host.cluster;
    struct ranking s = {.lines = "", .has_unranked = g->former.count > 0};

    FOR_EACH(m, survey->members, survey->member_count) {
        struct survivor one = describe(m);
        struct survivor *best = one.lacks_keyspace ? &s.newest_corrupt : &s.newest;
        bool is_self = guard_is_self(g, m);
        const char *sign = is_self || one.responds ? NULL : guard_sign_of_life(g, m);

        if (one.responds)
            s.lines = pool_printf(
                &survey->pool, "%s  %s%s: log ends at entry %" PRIu64 " of term %" PRIu64 "%s\n",
                s.lines, one.name, is_self ? " (this host)" : "", one.index, one.term,
                one.lacks_wal || one.lacks_keyspace ? "; under repair" : "");
        else if (sign != NULL)
            s.lines = pool_printf(&survey->pool, "%s  %s: does not respond as a member (%s)\n",
                                  s.lines, one.name, sign);
        else
            s.lines = pool_printf(&survey->pool, "%s  %s: %s\n", s.lines, one.name,
                                  m->state == STATE_EMPTY ? "has no data" : "does not respond");
        s.has_unranked |= sign != NULL;
        s.survivors += one.responds && !one.is_learner;
        s.electors += one.responds && !one.is_learner && !one.lacks_wal;
        if (is_self)
            s.self = one;
        else if (one.responds && (!best->responds || is_preferred(&one, best)))
            *best = one;
    }
    return s;
}

static bool is_connected_to_majority(const struct view *view)
{
    int balance = 0;

    FOR_EACH(m, view->members, view->count)
        balance += m->is_learner ? 0 : m->is_connected ? 1 : -1;
    return balance > 0;
}

/* Waits for an election unless too few members are connected for one. Returns whether this member
 * leads a cluster of its own. */
static bool await_election(const struct managed *m, bool has_just_started)
{
    uint64_t until_ms = clock_monotonic_ms() + ELECTION_TIMEOUT_MS;

    for (;;) {
        CLEANUP(local_view_fini) struct local_view local = cluster_view(&m->settings);
        const struct view *view = &local.view;
        bool has_leader = view->leader != 0;

        if (clock_monotonic_ms() >= until_ms ||
            (view->count > 0 && is_connected_to_majority(view) == has_leader &&
             (has_leader || !has_just_started)))
            return view->count == 1 && has_leader;
        admin_sleep_ms(100);
    }
}

static int confirm(const struct managed *m, const struct ctl_args *args, bool asks)
{
    CLEANUP(guard_fini) struct guard g = {0};
    CLEANUP(freep) char *verdict = NULL;
    bool insists = ctl_args_bool(args, "force");
    struct ranking s;
    int voters;

    guard_survey(&g, m, GUARD_RESCUE);
    if (guard_check_removal(&g, m) < 0)
        return -1;
    s = rank(&g);
    voters = g.host.cluster.voters;
    if (g.host.cluster.led != NULL)
        return admin_fail("the cluster has a quorum: %s has a leader. A rescue would split it. To "
                          "%s",
                          g.host.cluster.led,
                          host_or_pod("drop a lost member, see conclave remove --help",
                                      "replace a lost member, run " POD_REPLACE));
    if (!insists && s.self.lacks_keyspace)
        return admin_fail(
            "this member's keyspace is corrupt; run this command on another surviving "
            "member. If there is none, add --force: the member then exits, and its "
            "log says whether the WAL can rebuild the keyspace");
    if (!insists && s.newest.responds && s.self.responds && is_newer(&s.newest, &s.self))
        return admin_fail(
            "%s has the newest data among the members that respond; run this command there, or add --force to lose what only it has",
            s.newest.name);
    if (!insists && s.newest.responds && s.self.responds && is_preferred(&s.newest, &s.self))
        return admin_fail(
            "%s has the same data as this host and takes precedence, since only one member may be rescued; run this command there, or add --force here and do not run it there",
            s.newest.name);
    if (!insists && 2 * s.electors > voters)
        return admin_fail(
            "%d of %d voting members respond, so they may still elect a leader; check that they reach each other, or add --force",
            s.survivors, voters);
    if (!insists && s.newest_corrupt.responds && s.self.responds &&
        is_newer(&s.newest_corrupt, &s.self))
        return admin_fail("%s has a newer WAL, but its keyspace is corrupt; add --force to lose "
                          "what only that WAL has",
                          s.newest_corrupt.name);
    if (guard_check(&g, ctl_args_string(args, "expel"), insists) < 0)
        return -1;
    if (!asks)
        return 0;
    if (!s.newest.responds && s.has_unranked)
        verdict = xstrdup("Other members may be running, and may have newer data.");
    else if (!s.newest.responds)
        verdict = xstrdup(s.newest_corrupt.responds ? "No other member with a keyspace responds."
                                                    : "No other member responds.");
    else if (!s.self.responds || is_newer(&s.newest, &s.self))
        verdict = xasprintf("%s has the newest data among the members that respond: a rescue there "
                            "may lose less.",
                            s.newest.name);
    else if (!is_newer(&s.self, &s.newest))
        verdict =
            xasprintf("%s has the same data as this host. Do not rescue it too.", s.newest.name);
    else
        verdict = xstrdup("This host has the newest data among the members that respond.");
    return admin_confirm(ctl_args_bool(args, "yes"),
                         "The cluster has no leader, and %d of %d voting members respond:\n%s%s\n"
                         "%s will become the only member. Writes that had not reached it are lost, "
                         "acknowledged ones too.\n%s",
                         s.survivors, voters, s.lines, verdict, admin_setting(&m->settings, "name"),
                         advise_on_others(m));
}

/* ---- the forced start ---- */

/* The edits cancel out, so they leave no copies of the file. */
static int set_forced(bool forced)
{
    CLEANUP(freep) char *text = NULL;

    if (admin_config_read(&text) < 0 || yaml_edit(&text, FORCE, forced ? "true" : NULL) < 0)
        return -1;
    return admin_config_replace(text, false);
}

/* Returns -1. A setting that was left in the file would split the cluster at some later start. */
static int disarm(void)
{
    (void)set_forced(false);
    return -1;
}

static int restart(const struct managed *m, bool forced)
{
    return set_forced(forced) < 0 ? -1 : managed_start(UNIT_MEMBER, true, m->timeout_ms);
}

/* A command that was killed before its last restart has left the setting only in the running member. */
static bool is_forced(const struct managed *m)
{
    CLEANUP(admin_settings_fini) struct admin_settings started = {0};

    return admin_setting_is_on(&m->settings, FORCE) ||
           (admin_settings_at_start(&started) && admin_setting_is_on(&started, FORCE));
}

static int force(const struct managed *m, const struct ctl_args *args, const char *expelled)
{
    const char *start[] = {
        "systemctl", "start", "--no-block", UNIT_MEMBER, m->settings.is_managed ? UNIT_TRUST : NULL,
        NULL};
    bool is_set = is_forced(m);
    bool is_stopped = !admin_unit_is_running(UNIT_MEMBER);
    int e;

    /* With the setting in place, a start could be the forced one, which nobody has confirmed. */
    if (is_stopped && !is_set) {
        admin_progress("Starting the member, to see whether it finds a quorum.");
        (void)admin_run(&(struct admin_run){.argv = start});
    }
    if (await_election(m, is_stopped) && is_set)
        return 0;
    /* The cluster may change while the question is open. */
    if (confirm(m, args, true) < 0 || (!ctl_args_bool(args, "yes") && confirm(m, args, false) < 0))
        return disarm();
    if (revocations_save(m, expelled) < 0)
        return disarm();
    if ((e = rescue_mark_write(m->data_dir)) < 0) {
        admin_fail_path(m->data_dir, -e);
        return disarm();
    }
    admin_progress("Restarting the member as a cluster of its own.");
    /* A setting that has acted before is armed again by a start without it. */
    if (is_set && restart(m, false) < 0)
        return -1;
    return restart(m, true) < 0 ? disarm() : managed_wait_alone(m, false);
}

static int force_in_pod(const struct managed *m, const struct ctl_args *args)
{
    const char *name = admin_setting(&m->settings, "name");
    struct identity_record member;

    if (request_prepare(m->data_dir, &member) < 0)
        return -1;
    (void)await_election(m, false);
    if (confirm(m, args, true) < 0 ||
        (!ctl_args_bool(args, "yes") && confirm(m, args, false) < 0) ||
        request_rescue(m->data_dir, &member) < 0)
        return -1;
    admin_changed(true);
    if (*ctl_args_string(args, "name") != '\0')
        return admin_result(
            json_pack("{ss}", "name", name),
            "%s becomes the only member if it starts within six minutes. Next, delete its pod and this copy, but not the claim.",
            name);
    return admin_result(
        json_pack("{ss}", "name", name),
        "The container restarts now, with %s as the only member. `kubectl exec %s -- conclave status` shows when it serves.",
        name, name);
}

/* The repetition of an interrupted command asks nothing. A standby that has meanwhile become a member
 * of the former cluster has to be revoked all the same. free() */
static char *list_expelled(const struct managed *m, const struct ctl_args *args)
{
    json_auto_t *found =
        m->is_enrolled && is_forced(m) ? trust_find_former_members(m->trust_dir) : NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts former = decode_text_array(&pool, found);
    CLEANUP(freep) char *named = revocations_recall(m, ctl_args_string(args, "expel"));
    struct buf list = BUF_INIT;

    buf_appendf(&list, "%s", named);
    FOR_EACH(name, former.items, former.count)
        buf_appendf(&list, ",%s", *name);
    buf_append_u8(&list, '\0');
    return (char *)list.data;
}

/* The chart derives these variables from the pod's name, and a copy of a pod has another one. */
static int take_name(const char *name)
{
    static const char *const variables[] = {"CONCLAVE_INITIAL_ADVERTISE_PEER_URLS",
                                            "CONCLAVE_ADVERTISE_CLIENT_URLS", "CONCLAVE_NAME"};
    const char *own = getenv("CONCLAVE_NAME");

    if (!in_pod() || own == NULL)
        return admin_fail_usage("--name is only for a copy of a member's pod");
    FOR_EACH(variable, variables, ARRAY_LEN(variables)) {
        const char *old = getenv(*variable), *scheme = old != NULL ? strstr(old, "://") : NULL;
        const char *host = scheme != NULL ? scheme + strlen("://") : old;
        CLEANUP(freep) char *value = NULL;

        if (host == NULL || !starts_with(host, own))
            continue;
        value = xasprintf("%.*s%s%s", (int)(host - old), old, name, host + strlen(own));
        setenv(*variable, value, 1);
    }
    return 0;
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(freep) char *summary = NULL, *expelled = NULL;
    json_auto_t *result = json_object();
    const char *name = ctl_args_string(args, "name");
    bool grows;

    if ((*name != '\0' && take_name(name) < 0) || managed_open(&m, args) < 0)
        return -1;
    if (!m.settings.is_member || !datadir_has_data(m.data_dir, m.wal_dir))
        return admin_fail(
            "this host has no member's data; run this command on a surviving member, "
            "or %s",
            host_or_pod(
                "see conclave restore --help. For a member without a configuration file, see docs/deployments.md#plain-flags",
                "install a release with the Helm value restore.location"));
    if (in_pod())
        return force_in_pod(&m, args);
    if (m.settings.is_managed && m.host.is_removed && is_forced(&m)) {
        (void)managed_give_way(&m);
        return disarm();
    }
    if (m.settings.is_managed && managed_check_authority(&m) < 0)
        return -1;
    expelled = list_expelled(&m, args);
    if (force(&m, args, expelled) < 0)
        return -1;
    if (m.settings.is_managed && revocations_apply(&m, expelled, result) < 0)
        return m.host.is_removed ? disarm() : -1;
    grows = admin_setting_is_on(&m.settings, "auto-membership");
    if (restart(&m, false) < 0 || managed_wait_alone(&m, grows) < 0 || managed_serve(&m, false) < 0)
        return -1;
    summary = xasprintf("%s serves %s.\n%s", admin_setting(&m.settings, "name"),
                        grows                   ? "again"
                        : m.settings.is_managed ? "as the only member"
                                                : "as the only member. Add members again soon",
                        advise_on_others(&m));
    if (m.settings.is_managed) {
        if (managed_invite_members(&m, TAKE(result), summary) < 0)
            return -1;
        fflush(stdout);
        removal_ask_and_mention(m.trust_dir);
        return 0;
    }
    return admin_result(json_pack("{ss}", "name", admin_setting(&m.settings, "name")), "%s",
                        summary);
}

static const struct ctl_flag flags[] = {
    {.name = "force",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "continue even if a majority responds, another member's data is as new or newer, or the keyspace is corrupt"},
    GUARD_FLAG,
    MANAGED_FLAG_TEXT("name",
                      "in a copy of a pod whose member does not start: the name of that pod"),
    ADMIN_FLAG_TIMEOUT("2m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_rescue = {
    .cli =
        {.use = "rescue",
         .summary = "Continue with this member alone after the majority is permanently lost",
         .description =
             "Refuses while the cluster has a quorum, and unless --expel names every other member that may\n"
             "have data. Before it asks for confirmation, it shows which surviving member has the newest data.",
         .flags = flags},
    .run = run,
    .changes_host = true,
};
