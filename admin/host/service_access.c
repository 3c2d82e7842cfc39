/* See service_access.h. */
#include "admin/host/service_access.h"

#include <errno.h>
#include <grp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include "admin/host/system.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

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
    static const char *const dirs[] = {"/home",    "/root",     "/tmp",
                                       "/var/tmp", "/run/user", "/run/credentials"};

    for (size_t i = 0; i < ARRAY_LEN(dirs); i++)
        if (path_is_within(path, admin_path(dirs[i])))
            return true;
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

bool service_can_access(const char *path, int mode, const gid_t *group)
{
    int status = -1;
    uid_t uid;
    gid_t gid;
    pid_t pid;

    admin_service_user(&uid, &gid);
    pid = fork();
    if (pid == 0)
        _exit((uid != geteuid() &&
               (setgroups(group != NULL, group) < 0 || setgid(gid) < 0 || setuid(uid) < 0)) ||
              access(path, mode) < 0);
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return status == 0;
}
