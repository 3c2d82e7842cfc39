/* See host_check.h. */
#include "admin/membership/host_check.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/member_data.h"
#include "admin/host/service_access.h"
#include "admin/host/system.h"
#include "lib/util/xmalloc.h"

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
    return admin_unit_is_running(UNIT_MEMBER) ? 0 : member_data_check_unused(m->data_dir);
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
