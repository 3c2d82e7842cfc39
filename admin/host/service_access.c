/* See service_access.h. */
#include "admin/host/service_access.h"

#include <errno.h>
#include <grp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include "admin/host/system.h"
#include "lib/survey/pool.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* Each with the unit's setting that hides it, if there is one. */
static const struct hidden_dir {
    const char *path, *setting;
} hidden_dirs[] = {
    {"/home", "ProtectHome"}, {"/root", "ProtectHome"},   {"/run/user", "ProtectHome"},
    {"/tmp", "PrivateTmp"},   {"/var/tmp", "PrivateTmp"}, {"/run/credentials", NULL},
};

char *path_existing_part(const char *path)
{
    char *part = xstrdup(path), *slash;

    while (access(part, F_OK) < 0 && (slash = strrchr(part, '/')) != NULL)
        slash[slash == part] = '\0';
    return part;
}

/* Comparing files instead of names also finds `dir` behind links and bind mounts. */
static bool has_ancestor(const char *path, const char *dir)
{
    CLEANUP(freep) char *part = xstrdup(path);

    for (char *slash; (slash = strrchr(part, '/')) != NULL; *slash = '\0')
        if (strcmp(part, dir) == 0 || paths_are_same_file(part, dir))
            return true;
    return false;
}

bool path_is_within(const char *path, const char *dir)
{
    CLEANUP(freep) char *existing = path_existing_part(path);
    CLEANUP(freep) char *real = realpath(existing, NULL);

    return has_ancestor(path, dir) || (real != NULL && has_ancestor(real, dir));
}

bool path_is_hidden(const char *path)
{
    FOR_EACH(dir, hidden_dirs, ARRAY_LEN(hidden_dirs))
        if (path_is_within(path, admin_path(dir->path)))
            return true;
    return false;
}

/* Whether `list`, as `systemctl show` prints it, has `path` or a directory above it. */
static bool covers(const char *list, const char *path)
{
    CLEANUP(freep) char *dir = xstrdup(path);

    for (char *end = dir + strlen(dir); end != NULL && end != dir; end = strrchr(dir, '/')) {
        *end = '\0';
        for (const char *at = list; (at = strstr(at, dir)) != NULL; at++) {
            const char *after = at + strlen(dir);

            if ((at == list || strchr(" \n\":+-", at[-1]) != NULL) &&
                strchr(" \n\":", after[*after == '/']) != NULL)
                return true;
        }
    }
    return false;
}

static bool is_writable_in_unit(const char *dir)
{
    static const char always[] =
        ADMIN_STATE_DIR " " ADMIN_RUNTIME_DIR " /var/log/conclave /tmp /var/tmp /dev/shm";
    static const char state_base[] = "/var/lib/";
    CLEANUP(freep) char *protection = NULL, *home = NULL, *paths = NULL, *state = NULL;

    if (covers(always, dir))
        return true;
    protection = admin_unit_property(UNIT_MEMBER, "ProtectSystem");
    if (!starts_with(protection, "strict"))
        return true;
    /* ProtectSystem leaves these directories to ProtectHome. */
    home = admin_unit_property(UNIT_MEMBER, "ProtectHome");
    if (strcmp(home, "no") == 0 && covers("/home /root /run/user", dir))
        return true;
    paths = admin_unit_property(UNIT_MEMBER, "ReadWritePaths,BindPaths");
    state = admin_unit_property(UNIT_MEMBER, "StateDirectory");
    return covers(paths, dir) ||
           (starts_with(dir, state_base) && covers(state, dir + strlen(state_base)));
}

/* The path with the links in its existing part resolved; free(). */
static char *resolve(const char *path)
{
    CLEANUP(freep) char *existing = path_existing_part(path);
    CLEANUP(freep) char *real = realpath(existing, NULL);

    return real != NULL && strcmp(existing, "/") != 0
               ? xasprintf("%s%s", real, path + strlen(existing))
               : xstrdup(path);
}

bool sandbox_allows_writes(const char *dir)
{
    CLEANUP(freep) char *target = resolve(dir);

    return is_writable_in_unit(dir) || is_writable_in_unit(target);
}

static bool is_switched_off(const char *setting)
{
    CLEANUP(freep) char *value = setting != NULL ? admin_unit_property(UNIT_MEMBER, setting) : NULL;

    return value != NULL && (strcmp(value, "no") == 0 || strcmp(value, "read-only") == 0);
}

/* Names decide here, because the sandbox does not hide a bind mount of a hidden directory. */
bool sandbox_hides(const char *path)
{
    CLEANUP(freep) char *target = resolve(path), *bound = NULL;

    FOR_EACH(dir, hidden_dirs, ARRAY_LEN(hidden_dirs)) {
        CLEANUP(freep) char *real = resolve(admin_path(dir->path));

        if ((covers(admin_path(dir->path), path) || covers(real, target)) &&
            !is_switched_off(dir->setting)) {
            bound = admin_unit_property(UNIT_MEMBER, "BindPaths");
            return !covers(bound, path) && !covers(bound, target);
        }
    }
    return false;
}

const char *supplementary_group(const char *unit, const char *user, gid_t gid)
{
    CLEANUP(freep) char *of_unit = admin_unit_property(unit, "SupplementaryGroups");
    const struct group *group = getgrgid(gid);
    char *rest = of_unit;

    if (group == NULL)
        return NULL;
    for (char **member = group->gr_mem; *member != NULL; member++)
        if (strcmp(*member, user) == 0)
            return group->gr_name;
    for (const char *name; (name = strsep(&rest, " ")) != NULL;)
        if (strcmp(name, group->gr_name) == 0)
            return group->gr_name;
    return NULL;
}

static bool can_access(const char *path, int mode, const gid_t *groups, size_t group_count)
{
    int status = -1;
    uid_t uid;
    gid_t gid;
    pid_t pid;

    admin_service_user(&uid, &gid);
    pid = fork();
    if (pid == 0)
        _exit((uid != geteuid() &&
               (setgroups(group_count, groups) < 0 || setgid(gid) < 0 || setuid(uid) < 0)) ||
              access(path, mode) < 0);
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return status == 0;
}

bool service_can_access(const char *path, int mode, const gid_t *group)
{
    return can_access(path, mode, group, group != NULL);
}

bool service_can_reach(const char *dir)
{
    enum { GROUPS_MAX = 256 };
    CLEANUP(freep) char *existing = path_existing_part(dir);
    CLEANUP(freep) char *of_unit = admin_unit_property(UNIT_MEMBER, "SupplementaryGroups");
    gid_t groups[GROUPS_MAX], gid;
    int count = GROUPS_MAX;
    char *rest = of_unit;
    uid_t uid;

    admin_service_user(&uid, &gid);
    if (getgrouplist("conclave", gid, groups, &count) < 0)
        count = GROUPS_MAX;
    for (const char *name; count < GROUPS_MAX && (name = strsep(&rest, " ")) != NULL;) {
        const struct group *group = getgrnam(name);

        if (group != NULL)
            groups[count++] = group->gr_gid;
        else if (*name != '\0' && name[strspn(name, "0123456789")] == '\0')
            groups[count++] = (gid_t)strtoul(name, NULL, 10);
    }
    return can_access(existing, strcmp(existing, dir) == 0 ? F_OK : X_OK, groups, (size_t)count);
}
