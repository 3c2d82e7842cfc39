/* See owner.h. The file system IDs belong to a thread, so other threads remain root. */
#include "lib/stream/owner.h"

#include <errno.h>
#include <libgen.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <unistd.h>
#include "lib/util/xmalloc.h"

/* A change of IDs clears the signal that ends a helper together with its command. */
static struct owner_scope switch_ids(uid_t uid, gid_t gid)
{
    struct owner_scope former = {.is_active = true};
    int error = errno, death_signal = 0;
    pid_t parent = getppid();

    prctl(PR_GET_PDEATHSIG, &death_signal);
    former.gid = (gid_t)setfsgid(gid);
    former.uid = (uid_t)setfsuid(uid);
    if (death_signal != 0 && prctl(PR_SET_PDEATHSIG, death_signal) == 0 && getppid() != parent)
        raise(death_signal);
    errno = error;
    return former;
}

struct owner_scope owner_enter(uid_t uid, gid_t gid)
{
    return geteuid() == 0 ? switch_ids(uid, gid) : (struct owner_scope){0};
}

void owner_leave(struct owner_scope *s)
{
    if (s->is_active)
        switch_ids(s->uid, s->gid);
    s->is_active = false;
}

/* The directory's owner and group can look the name up, but the file may be another user's. */
static int open_entry(int dir, const char *name, int flags)
{
    CLEANUP(owner_leave) struct owner_scope scope = {0};
    struct stat parent, file;
    int fd;

    if (fstatat(dir, "", &parent, AT_EMPTY_PATH) != 0)
        return -1;
    scope = owner_enter(parent.st_uid, parent.st_gid);
    fd = openat(dir, name, flags);
    if (fd >= 0 || errno != EACCES || fstatat(dir, name, &file, 0) != 0)
        return fd;
    switch_ids(file.st_uid, parent.st_mode & S_IXOTH ? file.st_gid : parent.st_gid);
    return openat(dir, name, flags);
}

int owner_open(int at, const char *path, int flags)
{
    CLEANUP(freep) char *head = xstrdup(path), *tail = xstrdup(path);
    const char *parent = dirname(head);
    int dir, error, fd = openat(at, path, flags);

    if (fd >= 0 || errno != EACCES || geteuid() != 0)
        return fd;
    if (strcmp(parent, ".") == 0 || strcmp(parent, "/") == 0)
        return open_entry(at, path, flags);
    dir = owner_open(at, parent, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0)
        return -1;
    fd = open_entry(dir, basename(tail), flags);
    error = errno;
    close(dir);
    errno = error;
    return fd;
}

int owner_stat(int at, const char *path, struct stat *ret)
{
    CLEANUP(closep) int fd = -1;

    if (fstatat(at, path, ret, 0) == 0)
        return 0;
    if (errno == EACCES)
        fd = owner_open(at, path, O_PATH | O_CLOEXEC);
    return fd >= 0 ? fstat(fd, ret) : -1;
}

char *owner_absolute_path(const char *path)
{
    CLEANUP(freep) char *here = NULL;
    char *real = realpath(path, NULL);

    if (real != NULL || errno != EACCES)
        return real;
    if (*path == '/')
        return xstrdup(path);
    here = getcwd(NULL, 0);
    return here != NULL ? xasprintf("%s/%s", here, path) : NULL;
}
