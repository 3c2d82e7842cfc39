/*
 * `conclave restore` on a managed host, or on one without a cluster: this host becomes the
 * only member of a new cluster with the backup's data. A repeated command restores again from the
 * start.
 */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/removal.h"
#include "admin/membership/init.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/recovery/guard.h"
#include "admin/recovery/revocations.h"
#include "admin/host/system.h"
#include "admin/json/etcd_messages.h"
#include "admin/offsite/access.h"
#include "admin/offsite/succession.h"
#include "admin/recovery/restore_ca.h"
#include "admin/recovery/restore_data.h"
#include "admin/recovery/restore_source.h"
#include "lib/cli/moment.h"
#include "lib/offsite/settings.h"
#include "lib/stream/owner.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

/* Returns the revision in the output of `snapshot status`, or -1 if that is not JSON. */
static int64_t parse_revision(const char *text)
{
    json_auto_t *json = json_loads(text, 0, NULL);

    return json != NULL ? field_number(json, "revision") : -1;
}

/* The check restores the file in memory, so a bad one is found while the member still serves. */
static int verify(struct restore_source *source)
{
    const char *argv[] = {
        admin_program("conclavectl"), "snapshot", "status", "-w", "json", source->path, NULL};
    const char *env[] = {NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    int64_t revision = -1;
    int status;

    admin_progress("Verifying %s.", source->point != NULL ? source->point : source->name);
    status = admin_run(&(struct admin_run){.argv = argv, .env = env, .out = &out, .err = &err});
    if (status != 0 || (revision = parse_revision((const char *)out.data)) < 0) {
        CLEANUP(freep) char *why =
            restore_data_rename(admin_ctl_reason(status, &err), source->path, source->name);

        return admin_fail("%s cannot be restored: %s", source->name, why);
    }
    if (source->point == NULL)
        source->point = xasprintf("revision %" PRId64, revision);
    return 0;
}

static int check_others_stopped(const struct managed *m, json_t *authority,
                                const struct ctl_args *args)
{
    CLEANUP(guard_fini) struct guard g = {0};

    /* A host without a CA knows of no others, and a new CA does not concern them. */
    if (!m->is_enrolled)
        return authority != NULL ? restore_ca_check(m, authority, ctl_args_string(args, "expel"))
                                 : 0;
    guard_survey(&g, m, GUARD_RESTORE);
    return guard_check(&g, ctl_args_string(args, "expel"), false) < 0 ? -1
                                                                      : guard_check_removal(&g, m);
}

/* The advice for a host without the CA key makes it forget the members, so they are asked before. */
static int check_authority(const struct managed *m, const struct ctl_args *args)
{
    if (!m->has_config && !m->is_enrolled)
        return 0;
    if ((!m->host.has_authority || m->host.is_removed) && check_others_stopped(m, NULL, args) < 0)
        return -1;
    return managed_check_authority(m);
}

/* An enrolled host may be one whose restore was interrupted, with a new CA or with the stored one. */
static int choose_ca(const struct managed *m, struct restore_source *source,
                     const struct ctl_args *args)
{
    if (m->is_enrolled && ctl_args_bool(args, "new-ca") && !restore_ca_is_unused(m))
        return admin_fail_usage(
            "this host has a CA that others use. For a rehearsal, take a host that has not joined. Only if their cluster is gone, run `conclave leave --force` first");
    source->has_other_ca =
        m->is_enrolled && !ctl_args_bool(args, "new-ca") &&
        (source->authority != NULL ? !restore_ca_is_related(m, source->authority)
                                   : succession_ca_differs(m, source->fetched.ca));
    if (source->has_other_ca)
        restore_ca_warn_unrelated(source->fetched.timeline);
    if (m->is_enrolled && source->authority != NULL && !restore_ca_compare(m, source->authority))
        json_decref(TAKE(source->authority));
    if (source->authority != NULL &&
        (ctl_args_given(args, "cluster-name") || ctl_args_given(args, "cert-lifetime")))
        return admin_fail_usage(
            "--cluster-name and --cert-lifetime are restored with the CA; leave them out, or add --new-ca");
    return 0;
}

static int confirm(const struct managed *m, const struct restore_source *source, bool yes)
{
    bool has_data = datadir_has_data(m->data_dir, m->wal_dir);

    restore_source_explain(source, m->data_dir);
    /* A host without data or keys has nothing to lose, but a location's moment has to be read. */
    return admin_confirm(
        yes || (!m->is_enrolled && !has_data && source->fetched.verbatim == NULL),
        "%s will become the only member of a new cluster, with the backup's data at %s. All later writes are lost.\n%s%s",
        m->self.name, source->point, has_data ? "This host's present data is set aside. " : "",
        m->is_enrolled ? "Keep the other members stopped until they join again."
        : source->authority != NULL
            ? "The CA is restored, and its former members are revoked. Keep them off."
            : "The cluster gets a new CA, so all other hosts and clients need new certificates.");
}

/* The token makes the cluster's ID differ from that of every earlier restore of this file. */
static int replace_data(const struct managed *m, const struct restore_source *source, int64_t bump)
{
    const char *url = admin_setting(&m->settings, "initial-advertise-peer-urls");
    CLEANUP(freep) char *cluster = xasprintf("%s=%s", m->host.name, url);
    CLEANUP(freep) char *token =
        xasprintf("%s-%08x%08x", m->host.cluster, arc4random(), arc4random());
    CLEANUP(freep) char *revisions = xasprintf("%" PRId64, bump);
    const struct restore_member member = {.name = m->host.name,
                                          .peer_urls = url,
                                          .cluster = cluster,
                                          .token = token,
                                          .bump_revision = revisions,
                                          .source = source};
    CLEANUP(restore_data_close) struct restore_data data;

    if (restore_data_open(&data, source->path, source->name) < 0)
        return -1;
    data.data_dir = m->data_dir;
    data.wal_dir = m->wal_dir;
    data.hides_summary = true;
    data.config_file = admin_path(ADMIN_CONFIG);
    return restore_data_lock(&data) < 0 ? -1 : restore_data_replace(&data, &member, stderr);
}

static int restore(struct managed *m, const struct restore_source *source, int64_t bump,
                   const char *expelled)
{
    bool was_running = admin_unit_is_running(UNIT_MEMBER);

    admin_progress("Restoring.");
    if (revocations_save(m, expelled) < 0 || managed_configure(m, false) < 0 ||
        admin_systemctl("stop", UNIT_MEMBER) < 0)
        return -1;
    if (replace_data(m, source, bump) < 0) {
        if (was_running)
            (void)managed_start(UNIT_MEMBER, false, m->timeout_ms);
        return -1;
    }
    return managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0 ? -1 : managed_wait_alone(m, false);
}

/* Only the member knows where its revision has jumped to. */
static int add_revision(const struct managed *m, json_t *result)
{
    json_auto_t *request = json_object(), *response = NULL;
    struct trust_error e;

    if (trust_call_member(admin_socket(&m->settings), "/v3/maintenance/status", request,
                          (long)m->timeout_ms, &response, &e) != 0)
        return admin_fail("the restored member does not tell its revision: %s", e.text);
    return json_object_set_new(result, "revision",
                               json_integer((json_int_t)etcd_status_decode(response).revision));
}

static char *advise_without_settings(const struct restore_source *source, const char *cluster_id)
{
    if (!source->expects_offsite)
        return xstrdup("");
    if (*cluster_id == '\0' || source->has_other_ca)
        return xasprintf(
            "\nOff-host backups are off. If you keep this %s, set them up; see conclave backup --help.",
            source->has_other_ca ? "host's CA" : "cluster");
    return xasprintf(
        "\nOff-host backups are off. If this cluster replaces the former one, resume them with --continue %s; see conclave backup --help.",
        cluster_id);
}

/* What follows the summary; free(). The cluster has a new ID, which the location may not accept. */
static char *advise(const struct managed *m, const struct restore_source *source)
{
    const char *cluster_id = source->fetched.cluster_id;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    json_auto_t *settings = NULL;

    if (source->authority != NULL)
        return restore_ca_advise(m, source);
    if (access_read_settings(m->trust_dir, &settings) < 0 || settings == NULL)
        return advise_without_settings(source, cluster_id);
    if (access_check(settings, admin_socket(&m->settings), &err) == 0)
        return xstrdup(" Off-host backups continue.");
    return xasprintf(
        "\nOff-host backups do NOT continue; see --continue in conclave backup --help. %s",
        (const char *)err.data);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(restore_source_close) struct restore_source source = {
        .name = args->argv[0],
        .moment = ctl_args_string(args, "to"),
        .timeline = ctl_args_string(args, "timeline"),
        .guesses_leases = ctl_args_bool(args, "guess-leases"),
        .allows_older_users = ctl_args_bool(args, "allow-older-users"),
        .identity = ctl_args_string(args, "identity"),
        .credentials_file = ctl_args_string(args, "credentials-file")};
    CLEANUP(freep) char *advice = NULL, *summary = NULL, *expelled = NULL;
    int64_t bump = ctl_args_int(args, "bump-revision");
    json_auto_t *result = NULL;
    bool yes = ctl_args_bool(args, "yes"), has_new_ca;

    if (!access_is_bucket(source.name) && strcmp(source.name, "-") != 0 &&
        owner_stat(AT_FDCWD, source.name, &(struct stat){0}) < 0)
        return admin_fail_path(source.name, errno);
    if (bump < 0)
        return admin_fail_usage("--bump-revision must not be negative");
    if (managed_open(&m, args) < 0 || managed_refuse_other_config(&m) < 0 ||
        check_authority(&m, args) < 0 || init_plan(&m, args) < 0)
        return -1;
    expelled = revocations_recall(&m, ctl_args_string(args, "expel"));
    access_set_timeout(m.timeout_ms);
    source.trust_dir = m.trust_dir;
    /* A member whose off-host backups work must not depend on the stored CA. */
    source.wants_authority =
        !ctl_args_bool(args, "new-ca") &&
        !(m.is_enrolled && trust_file_exists(m.trust_dir, OFFSITE_SETTINGS_FILE));
    if (restore_source_open(&source) < 0 || restore_source_check(&source) < 0 ||
        choose_ca(&m, &source, args) < 0 || verify(&source) < 0 ||
        check_others_stopped(&m, source.authority, args) < 0 || confirm(&m, &source, yes) < 0 ||
        (!yes && check_others_stopped(&m, source.authority, args) < 0))
        return -1;
    result = json_pack("{sb sb so*}", "ca_restored", source.authority != NULL, "ca_unrelated",
                       source.has_other_ca, "fetched", verbatim_encode(source.fetched.verbatim));
    has_new_ca = source.authority == NULL &&
                 (!m.is_enrolled || source.has_other_ca || ctl_args_bool(args, "new-ca"));
    /* With the timer stopped, the new cluster gets a first backup of its own. */
    if ((source.authority != NULL && !m.is_enrolled
             ? restore_ca_install(&m, source.authority, source.fetched.cluster_id)
             : init_create_ca(&m, args)) < 0 ||
        restore(&m, &source, bump, expelled) < 0 || revocations_apply(&m, expelled, result) < 0 ||
        add_revision(&m, result) < 0 || managed_serve(&m, false) < 0 ||
        admin_systemctl("stop", UNIT_BACKUP_TIMER) < 0 || managed_back_up(&m) < 0)
        return -1;
    advice = advise(&m, &source);
    summary = xasprintf("%s serves the backup's data as the only member.%s", m.host.name, advice);
    if ((has_new_ca ? managed_invite : managed_invite_members)(&m, TAKE(result), summary) < 0)
        return -1;
    fflush(stdout);
    removal_ask_and_mention(m.trust_dir);
    /* The first warning has scrolled away by now. */
    if (source.has_other_ca)
        restore_ca_warn_unrelated(source.fetched.timeline);
    if (source.authority != NULL && !yes)
        restore_ca_offer_resumption(&source);
    return 0;
}

static const struct ctl_flag flags[] = {
    MANAGED_FLAG_TEXT(
        "to", "the revision or time to restore from a backup location (default: the newest)"),
    MANAGED_FLAG_TEXT(
        "timeline",
        "the timeline to restore, if the location has several; each restore begins a new timeline"),
    {.name = "allow-older-users",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "restore even if users, passwords or roles were changed after the backup"},
    {.name = "guess-leases",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "restore even if the location has no record of the leases at that revision or time, and estimate them"},
    {.name = "identity",
     .type = CTL_FLAG_LINES,
     .initial = "",
     .usage = "the file with the private key of an encrypted backup; may be repeated"},
    ACCESS_FLAG,
    {.name = "new-ca",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "create a new CA instead of restoring the backed-up CA, to make a separate copy of the cluster"},
    {.name = "bump-revision",
     .type = CTL_FLAG_INT,
     .initial = "0",
     .usage = "raise the revision by at least this much; it rises in any case"},
    GUARD_FLAG,
    INIT_FLAGS,
    ADMIN_FLAG_TIMEOUT("10m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_restore = {
    .cli =
        {.use = "restore FILE|-|LOCATION",
         .summary = "Make this host the only member of a new cluster, with the data of a backup",
         .description =
             "Run it on one member, or on a new host, and join the others with the line that it "
             "prints.\nThe file may be compressed. A location is that of conclave backup; a new host also gets its CA.\nA moment is " MOMENT_FORMS
             ".\n\nOn a host that has no managed certificates, or with --config-file, it "
             "only replaces the data of a\nstopped member; see conclave restore --config-file "
             "FILE --help.",
         .flags = flags},
    .run = run,
    .args_min = 1,
    .args_max = 1,
    .changes_host = true,
};
