/* See host_check.h. */
#include "admin/membership/host_check.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/member_data.h"
#include "admin/host/service_access.h"
#include "admin/host/system.h"
#include "lib/util/xmalloc.h"

enum {
    FREE_MIB_MIN = 16,
    FREE_INODES_MIN = 32
}; /* for the first WAL segment and an empty keyspace */

/* Only an attempt shows whether a file system takes a new directory. */
static int check_can_make(const char *dir)
{
    CLEANUP(freep) char *existing = path_existing_part(dir), *first = NULL;
    const char *missing = dir + strlen(existing);
    struct stat st;

    missing += strspn(missing, "/");
    if (stat(existing, &st) == 0 && !S_ISDIR(st.st_mode))
        return admin_fail_path(dir, ENOTDIR);
    if (*missing == '\0')
        return access(dir, W_OK) < 0 && errno == EROFS ? admin_fail_path(dir, errno) : 0;
    first = xstrndup(dir, (size_t)(missing - dir) + strcspn(missing, "/"));
    return mkdir(first, 0755) < 0 || rmdir(first) < 0 ? admin_fail_path(first, errno) : 0;
}

static int check_room(const char *dir)
{
    CLEANUP(freep) char *existing = path_existing_part(dir);
    struct statvfs fs;

    if (statvfs(existing, &fs) < 0)
        return admin_fail_path(existing, errno);
    /* A file system without a fixed size or number of inodes reports a total of 0. */
    if (fs.f_blocks != 0 && (uint64_t)fs.f_bavail * fs.f_frsize < (uint64_t)FREE_MIB_MIN << 20)
        return admin_fail("the disk of %s has less than %d MiB free", dir, FREE_MIB_MIN);
    if (fs.f_files != 0 && fs.f_favail < FREE_INODES_MIN)
        return admin_fail("the disk of %s has too few free inodes", dir);
    return 0;
}

/* Some releases of systemd start no unit whose state directory is a link, whatever its data-dir is. */
static int check_state_link(void)
{
    const char *argv[] = {"systemd-run",
                          "--quiet",
                          "--wait",
                          "--collect",
                          "--uid=conclave",
                          "--property=StateDirectory=conclave",
                          "--property=StateDirectoryMode=0700",
                          "true",
                          NULL};
    const char *dir = admin_path(ADMIN_STATE_DIR);
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    CLEANUP(freep) char *state = NULL;
    struct stat st;

    if (lstat(dir, &st) < 0 || !S_ISLNK(st.st_mode))
        return 0;
    state = admin_unit_property(UNIT_MEMBER, "StateDirectory");
    if (strcmp(state, "conclave conclave_bootstrap") != 0 ||
        admin_run(&(struct admin_run){.argv = argv, .err = &err}) == 0)
        return 0;
    return admin_fail("%s is a symbolic link, with which systemd cannot start " UNIT_MEMBER
                      ". Delete the link, and give its target as --data-dir",
                      dir);
}

/* `granted` is the directory that this command is about to open to the unit, or NULL. */
static int check_member_dir(const char *dir, const char *granted)
{
    if (sandbox_hides(dir))
        return admin_fail("the sandbox of " UNIT_MEMBER " cannot see %s. Choose a directory "
                          "outside /home, /root, /tmp, /var/tmp and /run/user",
                          dir);
    if ((granted == NULL || !path_is_within(dir, granted)) && !sandbox_allows_writes(dir))
        return admin_fail("%s is read-only for " UNIT_MEMBER ", which needs ReadWritePaths= for it",
                          dir);
    return check_can_make(dir);
}

/* `own` and what is below it need no check, because the user conclave will own that directory. */
static int check_reach(const char *dir, const char *own)
{
    if (path_is_within(dir, own) || service_can_reach(dir))
        return 0;
    return admin_fail("the member runs as the user conclave, who cannot reach %s", dir);
}

static int check_member_dirs(const struct managed *m)
{
    CLEANUP(closep) int lock = -1;
    const char *former =
        m->has_config ? admin_setting(&m->settings, "data-dir") : admin_path(ADMIN_STATE_DIR);
    const char *granted = strcmp(m->data_dir, former) != 0 ? m->data_dir : NULL;
    CLEANUP(freep) char *closed = xasprintf("%s/", m->data_dir);

    /* systemd ignores such a path in ReadWritePaths=. */
    if (granted != NULL && strstr(closed, "/../") != NULL)
        return admin_fail("%s contains .., which " UNIT_MEMBER " cannot use", granted);
    if (check_member_dir(m->data_dir, granted) < 0 ||
        check_reach(m->data_dir, admin_path(ADMIN_STATE_DIR)) < 0)
        return -1;
    if (*m->wal_dir != '\0' &&
        (check_member_dir(m->wal_dir, granted) < 0 || check_reach(m->wal_dir, m->data_dir) < 0))
        return -1;
    if (admin_unit_is_running(UNIT_MEMBER))
        return 0;
    if (check_state_link() < 0 || check_room(m->data_dir) < 0 ||
        (*m->wal_dir != '\0' && check_room(m->wal_dir) < 0))
        return -1;
    return member_data_lock(m->data_dir, &lock);
}

static int check_config(const struct managed *m)
{
    CLEANUP(freep) char *dir = xstrdup(admin_path(ADMIN_CONFIG));

    *strrchr(dir, '/') = '\0';
    /* An existing file may need no change. */
    return m->has_config ? 0 : check_can_make(dir);
}

static int check_unit(const char *unit)
{
    CLEANUP(freep) char *state = admin_unit_property(unit, "LoadState");

    if (strcmp(state, "masked") != 0)
        return 0;
    return admin_fail("%s is masked, so it could not start", unit);
}

int host_check(const struct managed *m, enum trust_role role)
{
    /* The checks must see a drop-in that was just written. NeedDaemonReload misses a unit's first. */
    if (admin_systemctl("daemon-reload") < 0 || check_unit(UNIT_TRUST) < 0 ||
        ((!m->has_config || m->settings.has_local_proxy) && check_unit(UNIT_PROXY) < 0) ||
        (trust_role_serves(role) && (check_unit(UNIT_MEMBER) < 0 || check_member_dirs(m) < 0)))
        return -1;
    return check_config(m);
}
