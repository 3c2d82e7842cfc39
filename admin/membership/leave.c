/*
 * `conclave leave`: the cluster removes this host, then the host drops its part. The keys go last,
 * because a repeated command needs them to learn that the cluster's part is done.
 */
#include "admin/membership/leave.h"

#include <stdlib.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/membership/managed.h"
#include "admin/membership/quorum.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/status/status_survey.h"
#include "admin/cluster/placement.h"
#include "admin/host/system.h"
#include "lib/offsite/status.h"
#include "lib/trust/files.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define FORCE_ADVICE "To leave without the cluster's consent, run `conclave leave --force`"

#define REMOVED_ADVICE                                                                             \
    "this host was removed, so the cluster gives it no certificate for a proxy. To make it an application host, run `conclave leave`, and then `conclave join --proxy` with a token from a member"

enum { SURVEY_MS = 3000 };

struct leave {
    struct managed m;
    bool keep_proxy, force, ignore_absent;
    struct quorum quorum; /* Its `self` is this host's member, if that responds and is listed. */
};

static void leave_fini(struct leave *l)
{
    managed_fini(&l->m);
    quorum_fini(&l->quorum);
}

static const char *own_name(const struct managed *m)
{
    return m->is_enrolled          ? m->host.name
           : m->settings.is_member ? admin_setting(&m->settings, "name")
                                   : "this host";
}

/* ---- checks ---- */

static bool was_removed(void)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};

    return host_survey_within(&s, SURVEY_MS) == 0 && s.is_removed;
}

static int survey(struct leave *l)
{
    const struct managed *m = &l->m;
    /* A member keeps running when its configuration is deleted. */
    bool is_member = m->has_config ? m->settings.is_member : m->host.role != TRUST_PROXY;
    struct quorum *q = &l->quorum;

    if (l->force || m->host.is_removed || !is_member)
        return 0;
    quorum_survey(q, m);
    if (q->why_no_view != NULL && !m->is_enrolled &&
        (datadir_has_data(m->data_dir, m->wal_dir) ||
         strcmp(admin_setting(&m->settings, "proxy"), "off") == 0) &&
        !was_removed())
        return admin_fail("this host's member does not respond (%s). Start it, or remove it on "
                          "another member. " FORCE_ADVICE,
                          q->why_no_view);
    if (q->self == NULL)
        return 0;
    /* With managed certificates, another member carries out the removal. */
    if (quorum_check_removal(q, q->self) == 0)
        return m->host.is_secured || quorum_counts_on(q, q->self)
                   ? 0
                   : admin_fail("the cluster has a quorum, but this member is cut off from it; "
                                "remove it on another member");
    if (quorum_count_voters(q, q->self) == 0)
        return admin_fail(FORCE_ADVICE);
    return admin_fail(
        "Bring the missing members back first, then run this command again. Leaving by force would leave the cluster without a quorum");
}

static int check_keep_proxy(const struct leave *l)
{
    const struct managed *m = &l->m;

    if (!l->keep_proxy)
        return 0;
    if (*admin_setting(&m->settings, "cluster-members") == '\0')
        return admin_fail("--keep-proxy needs a configuration with a cluster block");
    if (m->settings.is_managed && (l->force || !m->is_enrolled))
        return admin_fail("--keep-proxy needs a certificate from the cluster, so it needs this "
                          "host's keys and excludes --force");
    /* An interrupted command may have exchanged the key already. */
    if (m->host.is_removed && !trust_file_exists(m->trust_dir, TRUST_NEXT_KEY_FILE))
        return admin_fail(REMOVED_ADVICE);
    return 0;
}

static int confirm(struct leave *l, bool yes)
{
    const struct managed *m = &l->m;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text, "%s will leave the cluster%s.", own_name(m),
                l->keep_proxy ? ", and keep its local proxy"
                              : ", and its applications lose the local proxy");
    if (l->force)
        buf_appendf(&text, "\nThe cluster is not told. If it still has this host, it may lose its "
                           "quorum, and the host has to be removed there.");
    if (l->quorum.self != NULL)
        buf_appendf(&text, "\n%s", quorum_describe_rest(&l->quorum, l->quorum.self));
    if (datadir_has_data(m->data_dir, m->wal_dir))
        buf_appendf(&text, "\nThe member's data will be set aside in %s.", m->data_dir);
    if (m->host.has_authority)
        buf_appendf(&text, "\nThis host's copy of the CA key will be deleted.");
    return admin_confirm(yes, "%.*s", (int)text.len, (const char *)text.data);
}

/* ---- the cluster's part ---- */

/* The member runs until it is removed, so the leader's check also holds if two hosts leave at once.
 * Another member's trustd carries it out, because this host's member is stopped or about to end. */
static int leave_managed(const struct leave *l)
{
    json_auto_t *request = leave_encode(l->m.host.address, l->keep_proxy, !l->ignore_absent);
    struct cluster_wait w = cluster_wait_begin(l->m.timeout_ms);
    struct trust_error e;

    while (trust_request_elsewhere(l->m.trust_dir, "leave", request, CLUSTER_CALL_MS, &e) < 0 &&
           e.code != TRUST_REMOVED) {
        if (cluster_retry(&w, "the cluster", &e))
            continue;
        /* Such a refusal has its own remedy. */
        if (strstr(e.text, "--ignore-absent") != NULL)
            return -1;
        return admin_fail(
            "If members are down, bring them back first. Only if the cluster is gone for good, run `conclave leave --force`");
    }
    return 0;
}

static int notify_cluster(const struct leave *l)
{
    const struct managed *m = &l->m;

    if (l->force || m->host.is_removed || (!m->is_enrolled && l->quorum.self == NULL))
        return 0;
    admin_progress("Asking the cluster to remove %s.", own_name(m));
    /* While a cluster is being secured, its other members may have no trustd yet. A managed proxy needs
     * one in any case, and a removal through the API would revoke this host's key. */
    if (l->quorum.self != NULL && !m->host.is_secured &&
        !(l->keep_proxy && m->settings.is_managed) &&
        cluster_remove_member(&m->settings, l->quorum.self->id, l->ignore_absent, m->timeout_ms) <
            0)
        return -1;
    return m->is_enrolled ? leave_managed(l) : 0;
}

/* ---- the host's part ---- */

/* The cluster may refuse, so this precedes every change of files. */
static int exchange_key(const struct managed *m)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct trust_error e;

    if (!m->settings.is_managed)
        return 0;
    if (admin_systemctl("stop", UNIT_MEMBER) < 0)
        return -1;
    while (trust_become_proxy(m->trust_dir, &e) < 0) {
        if (e.code == TRUST_REMOVED)
            return admin_fail(REMOVED_ADVICE);
        if (!cluster_retry(&w, "a proxy's certificate", &e))
            return -1;
    }
    return 0;
}

static int become_proxy(struct managed *m)
{
    if (!m->settings.is_managed)
        return admin_config_set("cluster.role", "proxy") < 0 ? -1 : managed_serve(m, false);
    /* The restart ends the connections that were opened with the old key. */
    if (managed_configure(m, false) < 0 || managed_serve(m, true) < 0)
        return -1;
    return managed_start(UNIT_TRUST, true, m->timeout_ms);
}

static int clear_member(const struct managed *m)
{
    struct trust_error e;

    if (admin_systemctl("disable", "--now", UNIT_BACKUP_TIMER) < 0 ||
        admin_systemctl("stop", UNIT_MEMBER) < 0)
        return -1;
    if (trust_file_remove(m->trust_dir, OFFSITE_SETTINGS_FILE, &e) < 0)
        return admin_fail("%s", e.text);
    tree_remove(admin_path(OFFSITE_STATE_DIR));
    return m->has_config || datadir_has_data(m->data_dir, m->wal_dir)
               ? member_data_set_aside(m->data_dir, m->wal_dir)
               : 0;
}

int leave_clear_host(const struct managed *m)
{
    if (clear_member(m) < 0 || managed_stop_all() < 0 || admin_forget_data_dir() < 0)
        return -1;
    return admin_config_retire();
}

static int clear_host(struct leave *l)
{
    if (l->keep_proxy)
        return exchange_key(&l->m) < 0 || clear_member(&l->m) < 0 ? -1 : become_proxy(&l->m);
    return leave_clear_host(&l->m) < 0 ? -1 : managed_forget(&l->m);
}

/* Its name is still the original's, which stays in the cluster. */
static int leave_as_copy(struct leave *l, bool yes)
{
    CLEANUP(freep) char *name = xstrdup(own_name(&l->m));

    if (admin_confirm(
            yes,
            "This machine looks like a copy of %s. Its data and configuration will be set "
            "aside, and its keys deleted.\nThe cluster is not told. If there is no original, %s has to be removed there.",
            name, name) < 0 ||
        clear_host(l) < 0)
        return -1;
    return admin_result(
        json_pack("{sbsb}", "changed", true, "proxy", false),
        "This machine no longer acts as %s. The original is unchanged, and remains in the cluster.",
        name);
}

static bool is_copy(const struct managed *m)
{
    CLEANUP(placement_fini) struct placement s = placement_find(&m->settings);

    return s.kind == TRUST_COPIED;
}

static int run(const struct ctl_args *args)
{
    CLEANUP(leave_fini) struct leave l = {.keep_proxy = ctl_args_bool(args, "keep-proxy"),
                                          .force = ctl_args_bool(args, "force"),
                                          .ignore_absent = ctl_args_bool(args, "ignore-absent")};
    CLEANUP(freep) char *name = NULL;
    bool had_ca_key;

    if ((!l.force && placement_require_home() < 0) || managed_open(&l.m, args) < 0 ||
        check_keep_proxy(&l) < 0)
        return -1;
    if (!l.m.has_config && !l.m.is_enrolled)
        return managed_forget(&l.m) < 0
                   ? -1
                   : admin_result(json_object(), "This host is not part of a cluster.");
    if (l.force && !l.keep_proxy && is_copy(&l.m))
        return leave_as_copy(&l, ctl_args_bool(args, "yes"));
    name = xstrdup(own_name(&l.m));
    had_ca_key = l.m.host.has_authority;
    /* The cluster may change while the question is open. */
    if (survey(&l) < 0 || confirm(&l, ctl_args_bool(args, "yes")) < 0 || survey(&l) < 0 ||
        notify_cluster(&l) < 0 || clear_host(&l) < 0)
        return -1;
    if (had_ca_key && !l.force)
        admin_warn(
            "%s had the CA key, so its removal is incomplete until all hosts have confirmed it "
            "and the old CA is dropped. Until then, conclave status on a member reports it.",
            name);
    admin_changed(true);
    return admin_result(json_pack("{sb}", "proxy", l.keep_proxy), "%s %s.", name,
                        l.keep_proxy ? "now runs only the local proxy" : "has left the cluster");
}

static const struct ctl_flag flags[] = {
    {.name = "keep-proxy",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "keep the local proxy, so that this remains an application host"},
    {.name = "force",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "do not contact the cluster; for its last member, or a cluster that no longer exists"},
    MANAGED_FLAG_IGNORE_ABSENT,
    ADMIN_FLAG_TIMEOUT("30s"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_leave = {
    .cli = {.use = "leave",
            .summary = "Remove this host from its cluster",
            .description = "Refuses if the cluster would lose its quorum. The data and the "
                           "configuration are set aside, and\nthe host's keys are deleted.",
            .flags = flags},
    .run = run,
    .changes_host = true,
    .runs_on_copy = true, /* with --force, which tells the cluster nothing */
};
