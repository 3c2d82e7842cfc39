/*
 * `conclave restore` in a pod: the init container, which fetches the file for bootstrap-snapshot. It runs
 * at every start of every pod, so it leaves the location alone unless that file can be needed.
 */
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/offsite/access.h"
#include "admin/pod/origin.h"
#include "admin/recovery/restore_source.h"
#include "admin/status/status_survey.h"
#include "lib/cli/moment.h"
#include "lib/datadir/layout.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

enum { SURVEY_MS = 2000 };

static bool may_bootstrap(const struct admin_settings *s)
{
    return clock_unix_ns() < go_text_read_time(admin_setting(s, "bootstrap-until"));
}

/* A member with any data names its cluster, also without a quorum. */
static bool has_data(const struct survey *s)
{
    for (size_t i = 0; i < s->source_count; i++)
        if (s->sources[i]->peer.cluster_id != 0)
            return true;
    return false;
}

/* NULL: the file can be needed. A needless fetch that fails would keep the member from starting. */
static const char *why_needless(const struct admin_settings *s)
{
    const char *list = admin_setting(s, "initial-cluster"), *name = admin_setting(s, "name");
    CLEANUP(host_survey_fini) struct host_survey others = {0};

    if (datadir_has_data(admin_setting(s, "data-dir"), admin_setting(s, "wal-dir")))
        return "this member has data";
    if (strcspn(list, "=") != strlen(name) || strncmp(list, name, strlen(name)) != 0)
        return "only the first member restores, and the others join it";
    if (!may_bootstrap(s))
        return "bootstrap-until has passed, or is not set";
    host_survey_members(&others, s, "", SURVEY_MS);
    if (others.cluster.led != NULL)
        return "the cluster runs, and this member will join it";
    return has_data(&others.cluster) ? "another member has data, so this one waits for a quorum"
                                     : NULL;
}

static int run(const struct ctl_args *args)
{
    CLEANUP(admin_settings_fini) struct admin_settings s = {0};
    CLEANUP(restore_source_close) struct restore_source source = {
        .name = args->argv[0],
        .moment = ctl_args_string(args, "to"),
        .timeline = ctl_args_string(args, "timeline"),
        .identity = ctl_args_string(args, "identity"),
        .credentials_file = ctl_args_string(args, "credentials-file"),
        .guesses_leases = ctl_args_bool(args, "guess-leases"),
        .allows_older_users = ctl_args_bool(args, "allow-older-users"),
        .trust_dir = admin_path(ADMIN_TRUST_DIR)};
    const char *path, *needless;

    if (admin_settings_load(NULL, &s) < 0)
        return -1;
    if (*(path = admin_setting(&s, "bootstrap-snapshot")) == '\0')
        return admin_fail(
            "the member lacks the setting bootstrap-snapshot, which names the output");
    unlink(path); /* It is not encrypted, and may be of an earlier attempt. */
    if ((needless = why_needless(&s)) != NULL)
        return admin_result(json_pack("{sn}", "fetched"), "Nothing is fetched: %s.", needless);
    origin_remove(&s);
    if (restore_source_open(&source) < 0 || restore_source_check(&source) < 0)
        return -1;
    restore_source_explain(&source, admin_setting(&s, "data-dir"));
    if (origin_write(&s, source.name, source.fetched.cluster_id) < 0 ||
        origin_write_revision(&s, source.fetched.top_revision) < 0 ||
        restore_source_save(&source, path) < 0)
        return -1;
    if (!may_bootstrap(&s))
        admin_warn("bootstrap-until has passed during the fetch, so no cluster will be created");
    return admin_result(json_pack("{so?}", "fetched", verbatim_encode(source.fetched.verbatim)),
                        "The cluster will start from %s.",
                        source.point != NULL ? source.point : source.name);
}

static const struct ctl_flag flags[] = {
    {.name = "to", .type = CTL_FLAG_STRING, .initial = "", .usage = MOMENT_FORMS},
    {.name = "timeline",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "the timeline to restore, if the location has several"},
    {.name = "identity",
     .type = CTL_FLAG_LINES,
     .initial = "",
     .usage = "the file with the private key; may be repeated"},
    {.name = "allow-older-users",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "restore even if users, passwords or roles were changed after the backup"},
    {.name = "guess-leases",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "restore a moment whose leases the archive lacks"},
    ACCESS_FLAG,
    {0},
};

const struct admin_command admin_pod_restore = {
    .cli = {.use = "restore LOCATION",
            .summary = "Fetch the state from which a new release starts",
            .flags = flags},
    .run = run,
    .args_min = 1,
    .args_max = 1,
};
