#include "supervisor/volumes.h"

#include <errno.h>
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

/* A refused start leaves empty directories, which do not count. */
static bool has_member_data(const char *dir)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/" DATA_MEMBER "/*/*", dir);
    CLEANUP(globfree) glob_t found = {0};

    return glob(pattern, GLOB_NOSORT, NULL, &found) == 0;
}

static bool is_unused_data(const char *dir, const char *data_dir)
{
    return has_member_data(dir) && !paths_are_same_file(dir, data_dir);
}

/* Returns the unused data in `volume` that the settings could mean (free()), or NULL. */
static char *find_unused_data(const struct settings *s, const char *volume)
{
    const char *data_dir = settings_text(s, "data-dir");
    bool is_given = settings_is_given(s, "data-dir");
    CLEANUP(freep) char *path = is_given
                                    ? xasprintf("%s/%s", volume, data_dir)
                                    : xasprintf("%s/%s.etcd", volume, settings_text(s, "name"));

    if (is_given && data_dir[0] == '/')
        return NULL;
    if (is_unused_data(path, data_dir))
        return TAKE(path);
    /* With both in the working directory, the member has been running on its own data. */
    if (is_given || (has_member_data(data_dir) && paths_are_same_file(volume, ".")))
        return NULL;
    return is_unused_data(volume, data_dir) ? xstrdup(volume) : NULL;
}

/* Several members may share a volume, so other data is no reason to refuse. What lies below the
 * data directory is left out: restores and migrations keep old files there. */
static void warn_of_unused(const char *volume, const char *data_dir)
{
    CLEANUP(freep) char *pattern = xasprintf("%s{,/*,/*/*}", volume);
    CLEANUP(globfree) glob_t found = {0};

    if (paths_are_same_file(volume, data_dir) ||
        glob(pattern, GLOB_BRACE | GLOB_ONLYDIR, NULL, &found) != 0)
        return;
    for (size_t i = 0; i < found.gl_pathc; i++) {
        const char *dir = found.gl_pathv[i];
        CLEANUP(freep) char *parent = xasprintf("%s/..", dir);

        if (is_unused_data(dir, data_dir) && !paths_are_same_file(parent, data_dir))
            log_warn("%s holds a member's data, which is not used: the data directory is %s", dir,
                     data_dir);
    }
}

static void warn_of_purge(const char *dir)
{
    static const char purged[] = "/var/lib/etcd";
    CLEANUP(freep) char *path = realpath(dir, NULL);
    char *slash;

    if (path == NULL || access("/var/lib/dpkg/info/etcd-server.postrm", F_OK) != 0)
        return;
    while (!paths_are_same_file(path, purged) && (slash = strrchr(path, '/')) != NULL)
        *slash = '\0';
    if (*path != '\0')
        log_warn("%s is in %s, which purging the package etcd-server deletes: "
                 "`conclave adopt` moves this member to Conclave's own directory",
                 dir, purged);
}

int volumes_check(const struct settings *s, char **ret_why)
{
    const char *variable = getenv("CONCLAVE_IMAGE_VOLUMES");
    const char *data_dir = settings_text(s, "data-dir");
    CLEANUP(freep) char *list = xstrdup(variable != NULL ? variable : "");
    char *rest = NULL;

    warn_of_purge(data_dir);
    warn_of_purge(settings_text(s, "wal-dir"));
    for (char *v = strtok_r(list, ":", &rest); v != NULL; v = strtok_r(NULL, ":", &rest)) {
        CLEANUP(freep) char *unused = find_unused_data(s, v);
        CLEANUP(freep) char *cwd = realpath(".", NULL);
        bool is_relative = data_dir[0] != '/' && cwd != NULL;

        if (unused != NULL) {
            *ret_why =
                xasprintf("%s holds a member's data, but the data directory would be %s%s%s: "
                          "choose one of them with an absolute --data-dir",
                          unused, is_relative ? cwd : "", is_relative ? "/" : "", data_dir);
            return -EEXIST;
        }
        warn_of_unused(v, data_dir);
    }
    return 0;
}
