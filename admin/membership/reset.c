/*
 * `conclave reset`: makes a copy of a host a machine without a cluster, and leaves the original as it
 * is. The keys go last, because they show a repeated command that this is a copy.
 * With --data-dir it only sets the data of a stopped member or proxy aside, and needs no root.
 */
#include <errno.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "admin/cluster/placement.h"
#include "admin/host/member_data.h"
#include "admin/host/system.h"
#include "admin/json/trustd_messages.h"
#include "admin/membership/leave.h"
#include "lib/settings/drift.h"
#include "lib/util/fs/tree.h"
#include "lib/util/process/pod.h"
#include "lib/util/xmalloc.h"

enum { OVERVIEW_MS = 3000 };

/* Each member knows only what it has seen itself, and a request goes to a random one. */
static bool shares_its_key(const struct managed *m)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir);

    for (size_t i = 0; i < 3 * members.count; i++) {
        const struct holder *own;
        struct overview overview;
        struct trust_error e;

        if (cluster_try_overview(m->trust_dir, OVERVIEW_MS, &pool, &overview, &e) < 0)
            return false;
        own = holder_named(&overview.hosts, m->host.name);
        if (own != NULL && *own->shared_at != '\0')
            return true;
    }
    return false;
}

/* If every member has moved to new hardware, the "copies" have the only CA keys that are left. */
static int drop_keys(const struct managed *m, bool original_responds)
{
    CLEANUP(freep) char *aside = NULL;
    struct trust_error e;

    trust_announce(m->trust_dir, "settled");
    if (!original_responds && m->host.has_authority) {
        if (trust_keep_aside(m->trust_dir, &aside, &e) < 0)
            return admin_fail("%s", e.text);
        admin_progress("The keys are kept in %s. They include the CA key, so delete them with "
                       "`conclave clean` once you know that %s runs elsewhere.",
                       aside, m->host.name);
    }
    return managed_forget(m);
}

/* A host that has moved looks like its own copy, so without the original only the user can tell. */
static int check_is_copy(const struct managed *m, const struct placement *s, bool user_says_so)
{
    if (s->original_responds)
        return 0;
    if (s->kind == TRUST_DISPLACED)
        return admin_fail("nothing shows that this machine is a copy: %s. %s To take it out of its "
                          "cluster, see --force in conclave leave --help",
                          s->text, s->advice);
    if (s->kind != TRUST_AT_HOME)
        return user_says_so ? 0 : placement_fail(s);
    if (!m->is_enrolled || m->host.has_authority || !shares_its_key(m))
        return admin_fail("nothing shows that this machine is a copy, so it is left as it is. To "
                          "take it out of its cluster, see conclave leave --help");
    return user_says_so ? 0
                        : admin_fail("two machines use the key of %s, and this one may be the "
                                     "original; see --this-is-a-copy in conclave reset --help",
                                     m->host.name);
}

static int reset_copy(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(placement_fini) struct placement s = {0};

    if (admin_lock_host() < 0 || managed_open(&m, args) < 0)
        return -1;
    if (!m.has_config && !m.is_enrolled)
        return managed_forget(&m) < 0
                   ? -1
                   : admin_result(json_object(), "This host is not part of a cluster.");
    s = placement_find(&m.settings);
    if (check_is_copy(&m, &s, ctl_args_bool(args, "this-is-a-copy")) < 0)
        return -1;
    if (admin_confirm(
            ctl_args_bool(args, "yes"),
            "This machine will stop acting as %s, and its applications lose the local "
            "proxy. Its data and configuration will be set aside.\n%s",
            m.host.name,
            s.original_responds
                ? "The original keeps running."
                : "The original was not seen. If there is none, the cluster loses this host.") <
            0 ||
        leave_clear_host(&m) < 0 || drop_keys(&m, s.original_responds) < 0)
        return -1;
    admin_changed(true);
    return admin_result(json_object(),
                        "This machine is no longer a copy of %s. It may join as a new host, under "
                        "another --name.",
                        m.host.name);
}

static int check_wal(const struct member_dirs *dirs)
{
    CLEANUP(freep) char *flag = *dirs->wal != '\0'
                                    ? xasprintf("--check-wal=%s", dirs->wal)
                                    : xasprintf("--check-wal=%s/" DATA_MEMBER_WAL, dirs->data);
    const char *argv[] = {admin_helper("conclave-restore"), flag, NULL};
    CLEANUP(buf_fini) struct buf why = BUF_INIT;

    if (admin_run(&(struct admin_run){.argv = argv, .err = &why}) == 0)
        return 0;
    return admin_fail("the WAL cannot rebuild the keyspace, so that stays in place: %s",
                      why.len != 0 ? (const char *)why.data : "its check has failed");
}

static int confirm_reset(const struct ctl_args *args, const char *what, const char *data_dir)
{
    return admin_confirm(ctl_args_bool(args, "yes") || !isatty(STDIN_FILENO),
                         "The %s in %s will be set aside.", what, data_dir);
}

static int reset_keyspace(const struct ctl_args *args, const struct member_dirs *dirs)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_MEMBER_DB, dirs->data);
    CLEANUP(freep) char *first = xasprintf("%s/" DATA_MEMBER "/" DATA_DB_CORRUPT, dirs->data);
    CLEANUP(freep) char *aside = tree_unused_path(first);
    CLEANUP(closep) int lock = -1;

    if (member_data_lock(dirs->data, &lock) < 0 || check_wal(dirs) < 0 ||
        confirm_reset(args, "keyspace", dirs->data) < 0)
        return -1;
    if (rename(db, aside) < 0)
        return admin_fail_path(db, errno);
    admin_changed(true);
    return admin_result(json_object(), "The keyspace is kept in %s. The next start rebuilds it.",
                        aside);
}

/* The record of a bootstrap stays unless --new-cluster says otherwise, since most emptied members are
 * to join their cluster again. */
static int reset_data(const struct ctl_args *args)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    bool is_new = ctl_args_bool(args, "new-cluster"), is_part = ctl_args_bool(args, "keyspace");
    struct member_dirs dirs;
    bool is_used;

    if (!ctl_args_given(args, "data-dir"))
        return admin_fail_usage("--data-dir is missing");
    if (is_new && is_part)
        return admin_fail_usage("--new-cluster and --keyspace exclude each other");
    if (member_dirs_choose(&pool, args, &dirs) < 0)
        return -1;
    /* The configured directory may be lost, but any other name is more likely a typo. */
    if (!is_new && !dirs.is_configured && access(dirs.data, F_OK) < 0)
        return admin_fail("there is no directory %s that this user can read", dirs.data);
    if (member_data_check_dir(dirs.data) < 0)
        return -1;
    if (member_data_is_locked(dirs.data, dirs.wal))
        return admin_fail("a member or proxy runs on %s; stop it first", dirs.data);
    if (is_part)
        return reset_keyspace(args, &dirs);
    is_used = datadir_use_of(dirs.data) != DATADIR_UNUSED || wal_dir_has_segments(dirs.wal);
    if (*dirs.wal == '\0' && !dirs.is_configured && datadir_has(dirs.data, DATA_MEMBER_DB) &&
        !datadir_has(dirs.data, DATA_MEMBER_WAL))
        admin_warn("%s has no WAL. If the member has a wal-dir, give --wal-dir too.", dirs.data);
    if (is_used && confirm_reset(args, "data", dirs.data) < 0)
        return -1;
    if (member_data_move_aside(dirs.data, dirs.wal) < 0)
        return -1;
    if (is_new)
        drift_forget_data_dir(dirs.data);
    admin_changed(is_used || is_new);
    return admin_result(json_object(), "%s %s.", dirs.data,
                        is_used ? "is ready for a start without data" : "has no data to set aside");
}

static int run(const struct ctl_args *args)
{
    admin_changed(false);
    return in_pod() || ctl_args_given(args, "data-dir") || ctl_args_given(args, "wal-dir") ||
                   ctl_args_bool(args, "new-cluster") || ctl_args_bool(args, "keyspace")
               ? reset_data(args)
               : reset_copy(args);
}

static const struct ctl_flag flags[] = {
    MEMBER_DIRS_FLAGS("only set aside the data of the stopped member or proxy in this directory"),
    {.name = "new-cluster",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "with --data-dir: also let this host bootstrap a cluster again"},
    {.name = "keyspace",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "with --data-dir: set only the keyspace aside, if the WAL can rebuild it"},
    {.name = "this-is-a-copy",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage =
         "confirm that this machine is the clone, if the original is off or is an application host"},
    ADMIN_FLAG_TIMEOUT("30s"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_reset = {
    .cli =
        {.use = "reset",
         .summary = "Empty a stopped member, or make a cloned machine forget its original",
         .description =
             "With --data-dir, it sets the data there aside, and changes nothing else. It asks only at a terminal.\n\n"
             "Without that flag, it is for a clone: it stops the units, sets the data and the configuration\n"
             "aside, and drops the keys. The cluster and the original are not changed. It refuses unless the\n"
             "original responds, since a host that has moved looks like a copy; see conclave renumber --help.",
         .flags = flags},
    .run = run,
    .runs_on_copy = true,
};
