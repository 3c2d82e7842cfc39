/* See exposure.h. */
#include "admin/host/exposure.h"

#include <stdlib.h>
#include <sys/stat.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/trust/files.h"
#include "lib/util/xmalloc.h"

#define UNIT_INSTANCES "conclave@*.service"

static bool means_to_hide(const char *unit)
{
    CLEANUP(freep) char *paths = admin_unit_property(unit, "InaccessiblePaths");

    return strstr(paths, ADMIN_TRUST_DIR) != NULL;
}

/* `unit` may be a pattern. */
static bool sees(const char *unit, const char *dir)
{
    CLEANUP(freep) char *pids = admin_unit_property(unit, "MainPID");

    for (char *rest = pids, *pid; (pid = strsep(&rest, "\n")) != NULL;) {
        CLEANUP(freep) char *path = xasprintf("/proc/%s/root%s", pid, dir);
        struct stat ours, theirs;

        if (stat(dir, &ours) == 0 && stat(path, &theirs) == 0 && ours.st_dev == theirs.st_dev &&
            ours.st_ino == theirs.st_ino)
            return true;
    }
    return false;
}

static void warn_of_readable(const char *files)
{
    CLEANUP(freep) char *paths = xstrdup(files);

    for (char *rest = paths, *path; (path = strsep(&rest, "\n")) != NULL;) {
        CLEANUP(freep) char *real = realpath(path, NULL);
        const char *argv[] = {"test", "-f", real, "-a", "-r", real, NULL};

        if (real != NULL && admin_run(&(struct admin_run){.argv = argv, .as_service = true}) == 0)
            admin_warn(
                "the user conclave can read %s; delete that file, or give it to root with mode 0600",
                real);
    }
}

int exposure_check(const char *trust_dir, const char *files)
{
    static const char *const units[] = {UNIT_MEMBER, UNIT_INSTANCES, UNIT_BACKUP};
    CLEANUP(freep) char *dir = xasprintf("%s/authority", trust_dir);
    struct trust_error e;

    if (trust_dir_make(trust_dir, &e) < 0)
        return admin_fail("%s", e.text);
    /* The proxy has a user of its own, whom the directory's mode keeps out. */
    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (!sees(units[i], dir))
            continue;
        if (means_to_hide(units[i]))
            return admin_fail(
                "%s started before %s existed, so it could read the bucket's credentials there. Nothing was changed. Restart that unit, and repeat this command",
                units[i], dir);
        admin_warn("%s can read the bucket's credentials; add InaccessiblePaths=%s to that unit",
                   units[i], dir);
    }
    if (*admin_path("") == '\0') /* Under CONCLAVE_ROOT the member is the caller's own. */
        warn_of_readable(files);
    return 0;
}

int exposure_check_instances(void)
{
    if (means_to_hide(UNIT_INSTANCES) && sees(UNIT_INSTANCES, admin_path(ADMIN_TRUST_DIR)))
        return admin_fail(
            "the running units " UNIT_INSTANCES
            " could read the new cluster's secrets; stop them until this host has joined");
    return 0;
}
