/*
 * `conclave rescue`: after a lost quorum, makes this member a cluster of its own by one start with
 * force-new-cluster (docs/identity.md). The setting stays in the file until the former members are
 * revoked, which is how a repeated command recognizes an interrupted one.
 */
#include <inttypes.h>
#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/membership/managed.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "lib/trust/call.h"
#include "lib/trust/fields.h"
#include "lib/trust/host.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"

#define FORCE "force-new-cluster"
#define KEEP_OFF_MANAGED                                                                           \
    "Keep the former members off until they can reach this host, or join them again: until they learn of the rescue, a majority of them can acknowledge writes that will be lost."
#define KEEP_OFF "Keep the other members stopped: a majority of them would be a second cluster."

/* Several election timeouts: time for a member that has just started to find its leader. */
enum { ELECTION_PATIENCE_MS = 5000 };

/* What a member says of itself. Raft ranks logs by the term, then the index, of the last entry. */
struct survivor {
    const char *name;
    bool responds, has_leader, is_learner;
    bool lacks_wal, lacks_keyspace; /* It is under repair. */
    uint64_t term, index;
};

struct survey {
    struct survivor self, newest, newest_corrupt; /* The last two are among the others. */
    size_t voters, survivors, electors;           /* A survivor without a WAL cannot vote. */
    const char *with_leader;
    struct buf lines;
};

static void survey_fini(struct survey *s)
{
    buf_fini(&s->lines);
}

/* ---- the survivors ---- */

static uint64_t metric(const struct buf *page, const char *name)
{
    CLEANUP(freep) char *start = xasprintf("\n%s ", name);
    const char *at = strstr((const char *)page->data, start);

    return at != NULL ? strtoull(at + strlen(start), NULL, 10) : 0;
}

/* Returns NULL if a URL is invalid. */
static char *client_url_like_own(const struct admin_settings *s, const char *peer_url)
{
    const char *own = admin_setting(s, "advertise-client-urls");
    CLEANUP(url_fini) struct url peer = {0}, client = {0};
    CLEANUP(freep) char *why = NULL;

    if (peer_url == NULL ||
        url_parse(bytes_of(peer_url, strcspn(peer_url, ",")), &peer, &why) < 0 ||
        url_parse(bytes_of(own, strcspn(own, ",")), &client, &why) < 0)
        return NULL;
    return host_url(client.scheme, peer.host, strtoull(client.port, NULL, 10));
}

static const char *first_url(const json_t *member, const char *list)
{
    return json_string_value(json_array_get(json_object_get(member, list), 0));
}

/* The metrics need neither a quorum nor a login. A member without a keyspace knows only the peer
 * URLs of the others, and another server may listen at the URL that is derived from them. */
static struct survivor ask(const struct admin_settings *settings, const json_t *member,
                           bool is_self)
{
    const char *url = first_url(member, "client_urls");
    CLEANUP(freep) char *guess =
        client_url_like_own(settings, is_self ? admin_setting(settings, "advertise-client-urls")
                                              : first_url(member, "peer_urls"));
    CLEANUP(freep) char *id =
        xasprintf("etcd_server_id{server_id=\"%s\"}", field_text(member, "id"));
    CLEANUP(buf_fini) struct buf page = BUF_INIT;
    struct survivor s = {.name = cluster_name_of(member)};

    if (url != NULL)
        s.responds = probe_get(settings, url, "/metrics", &page);
    else if (guess != NULL)
        s.responds = probe_get(settings, guess, "/metrics", &page) && metric(&page, id) != 0;
    if (!s.responds)
        return s;
    s.lacks_wal = metric(&page, "conclave_member_state{state=\"repairing-wal\"}") != 0;
    s.lacks_keyspace = metric(&page, "conclave_member_state{state=\"repairing-keyspace\"}") != 0;
    s.has_leader = metric(&page, "etcd_server_has_leader") != 0;
    s.term = metric(&page, "conclave_raftd_last_log_term");
    s.index = metric(&page, "conclave_raftd_last_log_index");
    if (s.index == 0) /* Earlier releases report only the commit index. */
        s.index = metric(&page, "etcd_server_proposals_committed_total");
    if (s.lacks_wal && s.index == 0) /* The state names only one of the two losses. */
        s.lacks_keyspace = true;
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

static void take_survey(const struct admin_settings *settings, const json_t *view, struct survey *s)
{
    const json_t *members = json_object_get(view, "members");

    *s = (struct survey){.voters = cluster_count_voters(view, "").count};
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);
        bool is_self = field_is(m, "id", field_text(view, "id"));
        struct survivor one = ask(settings, m, is_self);
        struct survivor *best = one.lacks_keyspace ? &s->newest_corrupt : &s->newest;

        one.is_learner = field_flag(m, "learner");
        if (one.responds)
            buf_appendf(&s->lines, "  %s%s: log ends at entry %" PRIu64 " of term %" PRIu64 "%s\n",
                        one.name, is_self ? " (this host)" : "", one.index, one.term,
                        one.lacks_wal || one.lacks_keyspace ? "; under repair" : "");
        else
            buf_appendf(&s->lines, "  %s: does not respond\n", one.name);
        s->survivors += one.responds && !one.is_learner;
        s->electors += one.responds && !one.is_learner && !one.lacks_wal;
        if (one.has_leader)
            s->with_leader = one.name;
        if (is_self)
            s->self = one;
        else if (one.responds && (!best->responds || is_preferred(&one, best)))
            *best = one;
    }
}

static void list_member(const struct admin_settings *s, const char *name, const char *peer_url,
                        json_t *view)
{
    CLEANUP(freep) char *url = client_url_like_own(s, peer_url);

    if (url != NULL && cluster_find(view, "name", name) == NULL)
        json_array_append_new(
            json_object_get(view, "members"),
            json_pack("{sssss[s]}", "id", name, "name", name, "client_urls", url));
}

/* A member that exits at its start, as after a rollback of all disks, cannot list its peers. The
 * trust directory or the configuration names them. */
static json_t *view_from_settings(const struct admin_settings *s)
{
    CLEANUP(freep) char *list = xstrdup(admin_setting(s, "initial-cluster"));
    json_auto_t *hosts =
        s->is_managed ? trust_host_members(admin_setting(s, "cluster-trust-dir")) : NULL;
    json_t *view = json_pack("{sss[]}", "id", admin_setting(s, "name"), "members");

    for (void *it = json_object_iter(hosts); it != NULL; it = json_object_iter_next(hosts, it)) {
        CLEANUP(freep) char *url = trust_url(field_text(hosts, json_object_iter_key(it)), 1);

        list_member(s, json_object_iter_key(it), url, view);
    }
    for (char *rest = list, *pair; (pair = strsep(&rest, ",")) != NULL;) {
        const char *name = strsep(&pair, "=");

        list_member(s, name, pair, view);
    }
    return view;
}

/* Waits for an election unless too few members are connected for one. */
static json_t *look(const struct managed *m, bool has_just_started)
{
    uint64_t until_ms = admin_now_ms() + ELECTION_PATIENCE_MS;

    for (;;) {
        json_auto_t *view = NULL;
        struct trust_error e;
        bool responds = cluster_view(&m->settings, &view, &e) == 0 &&
                        json_array_size(json_object_get(view, "members")) > 0;
        struct cluster_voters voters = cluster_count_voters(view, "");
        bool has_majority = 2 * voters.connected > voters.count;
        bool has_leader = !field_is(view, "leader", "");

        if (admin_now_ms() >= until_ms)
            return responds ? TAKE(view) : view_from_settings(&m->settings);
        if (responds && has_majority == has_leader && (has_leader || !has_just_started))
            return TAKE(view);
        admin_sleep_ms(100);
    }
}

static int confirm(const struct managed *m, const json_t *view, bool yes, bool insists)
{
    CLEANUP(survey_fini) struct survey s = {0};
    CLEANUP(freep) char *verdict = NULL;

    if (field_is(view, "leader", ""))
        take_survey(&m->settings, view, &s);
    else
        s.with_leader = admin_setting(&m->settings, "name");
    if (s.with_leader != NULL)
        return admin_fail("the cluster has a quorum: %s has a leader. A rescue would split it. To "
                          "drop a lost member, see conclave remove --help",
                          s.with_leader);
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
    if (!insists && 2 * s.electors > s.voters)
        return admin_fail(
            "%zu of %zu voting members respond, so they may still elect a leader; check that they reach each other, or add --force",
            s.survivors, s.voters);
    if (!insists && s.newest_corrupt.responds && s.self.responds &&
        is_newer(&s.newest_corrupt, &s.self))
        return admin_fail("%s has a newer WAL, but its keyspace is corrupt; add --force to lose "
                          "what only that WAL has",
                          s.newest_corrupt.name);
    if (!s.newest.responds)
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
    return admin_confirm(
        yes,
        "The cluster has no leader, and %zu of %zu voting members respond:\n%.*s%s\n"
        "%s will become the only member. Writes that had not reached it are lost, "
        "acknowledged ones too.\n%s",
        s.survivors, s.voters, (int)s.lines.len, (const char *)s.lines.data, verdict,
        admin_setting(&m->settings, "name"), m->settings.is_managed ? KEEP_OFF_MANAGED : KEEP_OFF);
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

static bool is_alone(const json_t *view)
{
    return json_array_size(json_object_get(view, "members")) == 1 && !field_is(view, "leader", "");
}

/* A command that was killed before its last restart has left the setting only in the running member. */
static bool is_forced(const struct managed *m)
{
    CLEANUP(admin_settings_fini) struct admin_settings started = {0};

    return strcmp(admin_setting(&m->settings, FORCE), "true") == 0 ||
           (admin_settings_at_start(&started) &&
            strcmp(admin_setting(&started, FORCE), "true") == 0);
}

static int force(const struct managed *m, bool yes, bool insists)
{
    const char *start[] = {"systemctl", "start", "--no-block", UNIT_MEMBER, NULL};
    bool is_set = is_forced(m);
    bool is_stopped = !admin_unit_is_running(UNIT_MEMBER);
    json_auto_t *view = NULL;

    /* With the setting in place, a start could be the forced one, which nobody has confirmed. */
    if (is_stopped && !is_set) {
        admin_progress("Starting the member, to see whether it finds a quorum.");
        (void)admin_run(&(struct admin_run){.argv = start});
    }
    view = look(m, is_stopped);
    if (is_set && is_alone(view))
        return 0;
    if (confirm(m, view, yes, insists) < 0)
        return disarm();
    if (!yes) {
        json_decref(view);
        view = look(m, false);
        if (!field_is(view, "leader", "")) {
            admin_fail("the cluster has found a leader meanwhile");
            return disarm();
        }
    }
    admin_progress("Restarting the member as a cluster of its own.");
    /* A setting that has acted before is armed again by a start without it. */
    if (is_set && restart(m, false) < 0)
        return -1;
    return restart(m, true) < 0 ? disarm() : managed_wait_alone(m);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(freep) char *summary = NULL;
    json_auto_t *result = json_object();

    if (managed_open(&m, args) < 0)
        return -1;
    if (!m.settings.is_member || !member_data_exists(m.data_dir, m.wal_dir))
        return admin_fail("this host has no member's data; run this command on a surviving member, "
                          "or see conclave restore --help");
    if (m.settings.is_managed && m.host.is_removed && is_forced(&m)) {
        (void)managed_give_way(&m);
        return disarm();
    }
    if (m.settings.is_managed && managed_check_authority(&m) < 0)
        return -1;
    if (force(&m, ctl_args_bool(args, "yes"), ctl_args_bool(args, "force")) < 0)
        return -1;
    if (m.settings.is_managed && managed_take_over(&m, result) < 0)
        return m.host.is_removed ? disarm() : -1;
    if (restart(&m, false) < 0 || managed_wait_alone(&m) < 0 || managed_serve(&m, false) < 0)
        return -1;
    summary = xasprintf("%s serves as the only member. Add members again soon.\n%s",
                        admin_setting(&m.settings, "name"),
                        m.settings.is_managed ? KEEP_OFF_MANAGED : KEEP_OFF);
    if (m.settings.is_managed)
        return managed_invite(&m, TAKE(result), summary);
    return admin_result(json_pack("{ss}", "name", admin_setting(&m.settings, "name")), "%s",
                        summary);
}

static const struct ctl_flag flags[] = {
    {.name = "force",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "continue even if a majority responds, another member's data is as new or newer, or the keyspace is corrupt"},
    ADMIN_FLAG_TIMEOUT("2m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_rescue = {
    .cli = {.use = "rescue",
            .summary = "Continue with this member alone after the majority is permanently lost",
            .description =
                "Refuses while the cluster has a quorum. Before it asks for confirmation, it "
                "shows which\n"
                "surviving member has the newest data.",
            .flags = flags},
    .run = run,
    .changes_host = true,
};
