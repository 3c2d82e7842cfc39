#include "admin/adopt/return_check.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/host/service_access.h"
#include "admin/adopt/members.h"
#include "admin/adopt/plan.h"
#include "admin/adopt/record.h"
#include "admin/adopt/unit.h"
#include "admin/host/config.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

#define ETCD_DEFAULT_QUOTA (INT64_C(2) << 30)

/* ---- etcd's unit and settings ---- */

int return_check_installed(const struct adoption *a)
{
    CLEANUP(freep) char *state = admin_unit_property(a->unit, "LoadState");

    if (strcmp(state, "loaded") != 0)
        return admin_fail("cannot go back: the unit %s is %s; install etcd again first", a->unit,
                          state);
    return 0;
}

int return_check_unit(const struct adoption *a)
{
    if (return_check_installed(a) < 0)
        return -1;
    if (!etcd_unit_is_blocked(a->unit) || admin_unit_is_running(a->unit))
        return admin_fail("%s is no longer kept from starting, and may have run beside Conclave: "
                          "stop it, and restore its drop-in zz-conclave-adopted.conf",
                          a->unit);
    return 0;
}

static int read_settings(const struct adoption *a, int64_t *ret_quota)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *data_dir = NULL;
    CLEANUP(freep) char *wal_dir = NULL;

    if (adopt_read_settings(a->unit, &settings, &data_dir, &wal_dir) < 0)
        return -1;
    if (strcmp(data_dir, a->old_data_dir) != 0 || strcmp(wal_dir, a->old_wal_dir) != 0)
        return admin_fail(
            "%s now has its data in %s and its WAL in %s: set them to %s and %s again", a->unit,
            data_dir, wal_dir, a->old_data_dir, a->old_wal_dir);
    if (admin_setting_is_on(&settings, "force-new-cluster"))
        return admin_fail("%s has force-new-cluster, which would split the cluster: remove it",
                          a->unit);
    *ret_quota = strtoll(admin_setting(&settings, "quota-backend-bytes"), NULL, 10);
    return 0;
}

static int64_t quota_at_adoption(const struct adoption *a)
{
    static const char key[] = "\nquota-backend-bytes: ";
    const char *line = strstr(a->config, key);

    return line != NULL ? strtoll(line + strlen(key), NULL, 10) : 0;
}

/* Behind a script, nothing has checked that the originals are still valid. */
static int check_renewals(const struct adoption *a, bool has_script)
{
    FOR_EACH(file, a->copies.items, a->copies.count) {
        const char *original = file->key, *copy = file->value;
        CLEANUP(buf_fini) struct buf old = BUF_INIT;
        CLEANUP(buf_fini) struct buf new = BUF_INIT;

        /* A file in /run may exist only while the unit runs. */
        if (has_script && access(original, F_OK) < 0 &&
            !path_is_within(original, admin_path("/run")))
            return admin_fail("etcd would use %s, which is gone: copy Conclave's %s there first",
                              original, copy);
        if (small_file_read(original, &old) < 0 || small_file_read(copy, &new) < 0 ||
            bytes_eq(buf_bytes(&old), buf_bytes(&new)))
            continue;
        if (has_script)
            return admin_fail("etcd would use %s, which differs from Conclave's %s: copy the "
                              "current one over the other first",
                              original, copy);
        admin_warn("etcd will use %s, which differs from Conclave's %s", original, copy);
    }
    return 0;
}

/* ---- etcd's programs ---- */

/* The x of the version 3.x that a program prints, or -1. */
static int minor_version(const char *program, const char *word)
{
    CLEANUP(freep) char *version = adopt_program_version(program, word);

    return strncmp(version, "3.", 2) == 0 ? (int)strtol(version + 2, NULL, 10) : -1;
}

/* A tool of another release may write a directory that this etcd cannot open. Since 3.6, etcdctl
 * cannot restore. conclavectl has both names and prints etcd's version, but writes Conclave's files. */
static char *find_tool(const char *server, int minor)
{
    const char *slash = strrchr(server, '/'), *path = getenv("PATH");
    CLEANUP(freep) char *dirs = xasprintf("%.*s:%s", slash != NULL ? (int)(slash - server) : 0,
                                          server, path != NULL ? path : "");
    char *rest = dirs;

    for (const char *dir; (dir = strsep(&rest, ":")) != NULL;)
        for (int i = 0; *dir == '/' && i < (minor < 6 ? 2 : 1); i++) {
            CLEANUP(freep) char *tool = xasprintf("%s/%s", dir, i == 0 ? "etcdutl" : "etcdctl");

            if (access(tool, X_OK) == 0 &&
                !paths_are_same_file(tool, admin_program("conclavectl")) &&
                minor_version(tool, "version") == minor)
                return TAKE(tool);
        }
    return NULL;
}

int return_check_etcd(const struct adoption *a, struct return_record *ret)
{
    CLEANUP(freep) char *program = NULL;
    CLEANUP(freep) char *tool = NULL;
    int64_t quota = quota_at_adoption(a);
    const char *server;
    int minor;

    if (return_check_unit(a) < 0)
        return -1;
    program = etcd_unit_server(a->unit);
    if (program == NULL)
        admin_warn("%s runs a script, or D-Bus is down, so etcd is taken to have its settings as "
                   "of the adoption, and to be the one in PATH",
                   a->unit);
    server = program != NULL ? program : "etcd";
    minor = minor_version(server, "--version");
    if (minor < 0)
        return admin_fail("cannot go back: `%s --version` fails; install etcd again first", server);
    /* A renewed file comes first, since it explains why a key no longer matches its certificate. */
    if (check_renewals(a, program == NULL) < 0 || (program != NULL && read_settings(a, &quota) < 0))
        return -1;
    tool = find_tool(server, minor);
    if (tool == NULL)
        return admin_fail(
            "there is no %s of etcd 3.%d next to %s or in PATH, to restore the data with: "
            "install etcd's own first (in Debian: etcd-client)",
            minor < 6 ? "etcdutl or etcdctl" : "etcdutl", minor, server);
    *ret = (struct return_record){
        .has_begun = true,
        .tool = TAKE(tool),
        .quota = (uint64_t)(quota == 0 ? ETCD_DEFAULT_QUOTA : MAX(quota, INT64_C(0)))};
    return 0;
}

/* ---- the cluster ---- */

int return_check_members(struct adoption *a, struct etcd_members members)
{
    CLEANUP(adopt_members_fini) struct adopt_members current = {0};

    adopt_members_read(a);
    for (size_t i = 0; i < members.count; i++) {
        const struct etcd_member *m = &members.items[i];
        const char *url = m->peer_urls.count > 0 ? m->peer_urls.items[0] : "";
        const char *name = *m->name != '\0' ? m->name : "unnamed";

        if (adopt_members_find(&a->members, url) == NULL)
            return admin_fail("the member %s (%s) has joined or changed its peer URL since the "
                              "adoption, so it has no etcd to return to: remove it first",
                              name, url);
        adopt_members_put(&current, name, url);
    }
    adopt_members_move(&a->members, &current);
    return 0;
}

int return_refuse(enum freeze_obstacle obstacle)
{
    switch (obstacle) {
    case FREEZE_OBSTACLE_ALARM:
        return admin_fail("the cluster has an alarm, which etcd would inherit: see `conclavectl "
                          "alarm list`, and clear it first");
    case FREEZE_OBSTACLE_LEARNER:
        return admin_fail("the cluster has a learner, which etcd cannot restore: promote or "
                          "remove it first");
    case FREEZE_OBSTACLE_V2_KEYS:
        return admin_fail("the cluster has keys or directories of the v2 API, which etcd cannot "
                          "restore: save and delete them first");
    case FREEZE_OBSTACLE_V2_AUTH:
        return admin_fail("the cluster has users of the v2 API, which etcd cannot restore: "
                          "disable v2 authentication and delete them first");
    case FREEZE_OBSTACLE_LONG_NAME:
        return admin_fail("a user or role has a name that is too long for etcd's database: delete "
                          "it first");
    case FREEZE_OBSTACLE_UNSEEN:
        return admin_fail(
            "a member is down: start it first, or add --skip-wait if its host is lost");
    case FREEZE_OBSTACLE_NONE:
        break;
    }
    return admin_fail("the member reports an obstacle that only a later release knows (%d)",
                      obstacle);
}
