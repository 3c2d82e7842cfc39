#include "admin/adopt/files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "admin/host/service_access.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

enum {
    MIB = 1 << 20,
    /* Two WAL segments, and room for the first writes. */
    HEADROOM_BYTES = 192 * MIB,
};

char *path_in(const char *dir, const char *name)
{
    return xasprintf("%s/%s", dir, name);
}

int files_check_space(const char *dir, uint64_t bytes, uint64_t freed_bytes, const char *purpose)
{
    CLEANUP(freep) char *existing = path_existing_part(dir);
    uint64_t needed = bytes + HEADROOM_BYTES, available;
    struct statvfs fs;

    if (statvfs(existing, &fs) < 0)
        return admin_fail_path(existing, errno);
    available = (uint64_t)fs.f_bavail * fs.f_frsize + freed_bytes;
    if (available < needed)
        return admin_fail("not enough disk space for %s: %s needs %" PRIu64 " MiB, and %" PRIu64
                          " MiB are free",
                          dir, purpose, needed / MIB + 1, available / MIB);
    return 0;
}

int files_give(const char *dir, uid_t uid, gid_t gid, const char *user)
{
    CLEANUP(freep) char *owner = xasprintf("+%u:+%u", uid, gid);
    const char *argv[] = {"chown", "-hR", owner, dir, NULL};

    if (admin_run(&(struct admin_run){.argv = argv}) != 0)
        return admin_fail("cannot give %s to %s", dir, user);
    return 0;
}

int files_sync(const char *dir)
{
    CLEANUP(closep) int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return fd < 0 || syncfs(fd) < 0 ? admin_fail_path(dir, errno) : 0;
}

int files_move(const char *from, const char *to, int (*filter)(const struct dirent *))
{
    struct dirent **entries = NULL;
    int count = scandir(from, &entries, filter, alphasort), r = 0;

    if (count < 0)
        return errno == ENOENT ? 0 : admin_fail_path(from, errno);
    for (int i = 0; i < count; i++) {
        CLEANUP(freep) char *source = path_in(from, entries[i]->d_name);
        CLEANUP(freep) char *target = path_in(to, entries[i]->d_name);

        if (r == 0 && rename(source, target) < 0)
            r = admin_fail_path(target, errno);
        free(entries[i]);
    }
    free(entries);
    if (r == 0 && ((r = tree_sync(to)) < 0 || (r = tree_sync(from)) < 0))
        return admin_fail_path(to, r);
    return r;
}

int files_set_aside(const char *dir, const char *prefix, const char *subject)
{
    CLEANUP(freep) char *aside = xasprintf("%sXXXXXX", prefix);

    if (access(dir, F_OK) < 0)
        return 0;
    if (mkdtemp(aside) == NULL || rename(dir, aside) < 0)
        return admin_fail_path(aside, errno);
    admin_progress("%s kept in %s.", subject, aside);
    return 0;
}
