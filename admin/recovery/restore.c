/*
 * `conclave restore FILE` on a managed host, or on one without a cluster: this host becomes the
 * only member of a new cluster with the backup's data. A repeated command restores again from the
 * start.
 */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/membership/init.h"
#include "admin/host/member_data.h"
#include "admin/cli/output.h"
#include "admin/recovery/guard.h"
#include "admin/recovery/revocations.h"
#include "admin/host/system.h"
#include "admin/recovery/restore_data.h"
#include "lib/util/json_fields.h"
#include "lib/util/xmalloc.h"

/* The check restores the file in memory, so a bad one is found while the member still serves. */
static int verify(const char *file, json_t **ret)
{
    const char *argv[] = {
        admin_program("conclavectl"), "snapshot", "status", "-w", "json", file, NULL};
    const char *env[] = {NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;

    admin_progress("Verifying %s.", file);
    if (admin_run(&(struct admin_run){.argv = argv, .env = env, .out = &out, .err = &err}) != 0 ||
        (*ret = json_loads((const char *)out.data, 0, NULL)) == NULL)
        return admin_fail("%s cannot be restored: %s", file, (const char *)err.data);
    return 0;
}

static int check_others_stopped(const struct managed *m, const struct ctl_args *args)
{
    CLEANUP(guard_fini) struct guard g = {0};

    if (!m->is_enrolled)
        return 0; /* This host knows of no others, and the new CA does not concern them. */
    guard_look(&g, m, GUARD_RESTORE);
    return guard_check(&g, ctl_args_string(args, "expel"), false);
}

/* The advice for a host without the CA key makes it forget the members, so they are asked before. */
static int check_authority(const struct managed *m, const struct ctl_args *args)
{
    if (!m->has_config && !m->is_enrolled)
        return 0;
    if ((!m->host.has_authority || m->host.is_removed) && check_others_stopped(m, args) < 0)
        return admin_fail(
            "This host has no CA key, so a restore here would make a second cluster. Run it on a member");
    return managed_check_authority(m);
}

static int confirm(const struct managed *m, const json_t *backup, bool yes)
{
    CLEANUP(freep) char *text = xasprintf(
        "%s will become the only member of a new cluster, with the backup's data at revision %" PRId64
        ". All later writes are lost.\n%s%s",
        m->self.name, field_number(backup, "revision"),
        datadir_has_data(m->data_dir, m->wal_dir) ? "This host's present data is set aside. " : "",
        m->is_enrolled ? "Keep the other members stopped until they join again."
                       : "The cluster gets a new CA, so all other hosts and clients need new "
                         "certificates.");

    /* A host without data or keys has nothing to lose. */
    return admin_confirm(yes || (!m->is_enrolled && !datadir_has_data(m->data_dir, m->wal_dir)),
                         "%s", text);
}

/* The token makes the cluster's ID differ from that of every earlier restore of this file. */
static int replace_data(const struct managed *m, const char *file, int64_t bump)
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
                                          .bump_revision = revisions};
    CLEANUP(restore_data_close) struct restore_data data;

    if (restore_data_open(&data, file) < 0)
        return -1;
    data.data_dir = m->data_dir;
    data.wal_dir = m->wal_dir;
    data.config_file = admin_path(ADMIN_CONFIG);
    return restore_data_lock(&data) < 0 ? -1 : restore_data_replace(&data, &member, stderr);
}

static int restore(struct managed *m, const char *file, int64_t bump)
{
    bool was_running = admin_unit_is_running(UNIT_MEMBER);

    admin_progress("Restoring.");
    if (revocations_save(m) < 0 || managed_configure(m, false) < 0 ||
        admin_systemctl("stop", UNIT_MEMBER) < 0)
        return -1;
    if (replace_data(m, file, bump) < 0) {
        if (was_running)
            (void)managed_start(UNIT_MEMBER, false, m->timeout_ms);
        return -1;
    }
    return managed_start(UNIT_MEMBER, false, m->timeout_ms) < 0 ? -1 : managed_wait_alone(m);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(freep) char *file = realpath(args->argv[0], NULL), *summary = NULL;
    int64_t bump = ctl_args_int(args, "bump-revision");
    json_auto_t *backup = NULL, *result = NULL;

    if (file == NULL)
        return admin_fail_path(args->argv[0], errno);
    if (bump < 0)
        return admin_fail_usage("--bump-revision must not be negative");
    if (managed_open(&m, args) < 0 || managed_refuse_other_config(&m) < 0 ||
        check_authority(&m, args) < 0 || init_plan(&m, args) < 0 || verify(file, &backup) < 0 ||
        check_others_stopped(&m, args) < 0 || confirm(&m, backup, ctl_args_bool(args, "yes")) < 0 ||
        (!ctl_args_bool(args, "yes") && check_others_stopped(&m, args) < 0))
        return -1;
    result = json_pack("{sI}", "revision", (json_int_t)(field_number(backup, "revision") + bump));
    /* With the timer stopped, the new cluster gets a first backup of its own. */
    if (init_create_ca(&m, args) < 0 || restore(&m, file, bump) < 0 ||
        managed_take_over(&m, result) < 0 || managed_serve(&m, false) < 0 ||
        admin_systemctl("stop", UNIT_BACKUP_TIMER) < 0 || managed_back_up(&m) < 0)
        return -1;
    summary = xasprintf("%s serves the backup's data as the only member.", m.host.name);
    return managed_invite(&m, TAKE(result), summary);
}

static const struct ctl_flag flags[] = {
    {.name = "bump-revision",
     .type = CTL_FLAG_INT,
     .initial = "0",
     .usage = "raise the revision by this much and compact, for clients such as Kubernetes"},
    GUARD_FLAG,
    INIT_FLAGS,
    ADMIN_FLAG_TIMEOUT("10m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_restore = {
    .cli = {.use = "restore FILE",
            .summary = "Make this host the only member of a new cluster, with the data of a backup",
            .description =
                "Run it on one member, or on a new host, and join the others with the line that it "
                "prints.\n\nOn a host that has no managed certificates, or with --config-file, it "
                "only replaces the data of a\nstopped member; see conclave restore --config-file "
                "FILE --help.",
            .flags = flags},
    .run = run,
    .args_min = 1,
    .args_max = 1,
    .changes_host = true,
};
