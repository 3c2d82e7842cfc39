/*
 * mkdtemp under the first base that exists and leaves room for the longest socket name.
 *
 * A directory is there for a moment before it is locked. Who sweeps may take it for left behind, so
 * what was locked counts only when it still has its name.
 */
#include "supervisor/rundir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/daemon/run_files.h"
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/tls/tls.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/xmalloc.h"

/* Builds that held no lock made "conclave-XXXXXX": such a name never matches. */
static const char name_prefix[] = DATA_RUN_PREFIX;

enum {
    RUN_DIR_BYTES_MAX = 80, /* 107 bytes less "/raftd.stored" and room for longer names to come */
    TRIES_MAX = 10,         /* to make one that nobody sweeps away */
};

static bool has_name(int fd, const char *path)
{
    struct stat opened, named;

    return fstat(fd, &opened) == 0 && lstat(path, &named) == 0 && opened.st_dev == named.st_dev &&
           opened.st_ino == named.st_ino;
}

/* Opens a directory that is ours alone: negative errno if it is not. */
static int open_private(int at, const char *name)
{
    int fd = openat(at, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    struct stat st;

    if (fd < 0)
        return -errno;
    if (fstat(fd, &st) == 0 && st.st_uid == geteuid() && (st.st_mode & 077) == 0)
        return fd;
    close(fd);
    return -EPERM;
}

static bool lock(int fd)
{
    return flock(fd, LOCK_EX | LOCK_NB) == 0;
}

static void remove_runtime_files(int dir_fd)
{
    DIR *dir = fdopendir(dup(dir_fd));
    const struct dirent *e;
    struct stat st;

    if (dir == NULL)
        return;
    while ((e = readdir(dir)) != NULL) {
        if (fstatat(dir_fd, e->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISSOCK(st.st_mode))
            unlinkat(dir_fd, e->d_name, 0);
    }
    unlinkat(dir_fd, SNAPSHOT_TOKEN_FILE, 0);
    unlinkat(dir_fd, TLS_RELAYED_FILE, 0);
    unlinkat(dir_fd, RUN_USER_AGES, 0);
    unlinkat(dir_fd, RUN_USER_AGES ".tmp", 0);
    unlinkat(dir_fd, RUN_REVOCATIONS, 0);
    unlinkat(dir_fd, RUN_REVOCATIONS ".tmp", 0);
    closedir(dir);
}

/* What members that were killed left in `base`. */
static void sweep(const char *base)
{
    DIR *dir = opendir(base);
    const struct dirent *e;

    if (dir == NULL)
        return;
    while ((e = readdir(dir)) != NULL) {
        CLEANUP(closep) int fd = -1;

        if (strncmp(e->d_name, name_prefix, strlen(name_prefix)) != 0)
            continue;
        fd = open_private(dirfd(dir), e->d_name);
        if (fd < 0 || !lock(fd))
            continue;
        remove_runtime_files(fd);
        unlinkat(dirfd(dir), e->d_name, AT_REMOVEDIR);
    }
    closedir(dir);
}

static int try_base(const char *base, struct rundir *d)
{
    for (int i = 0; i < TRIES_MAX; i++) {
        CLEANUP(freep) char *path = xasprintf("%s/%sXXXXXX", base, name_prefix);
        CLEANUP(closep) int fd = -1;

        if (strlen(path) > RUN_DIR_BYTES_MAX)
            return -ENAMETOOLONG;
        if (mkdtemp(path) == NULL)
            return -errno;
        fd = open_private(AT_FDCWD, path);
        /* a file system without such locks has nobody who sweeps either */
        if (fd < 0 || (!lock(fd) && errno == EWOULDBLOCK) || !has_name(fd, path))
            continue;
        *d = (struct rundir){.path = TAKE(path), .fd = fd};
        fd = -1;
        return 0;
    }
    return -EBUSY;
}

int rundir_open(struct rundir *d, const char *base, const char *data_dir, char **ret_why)
{
    const char *runtime = getenv("RUNTIME_DIRECTORY"), *xdg = getenv("XDG_RUNTIME_DIR");
    /* systemd may list several */
    CLEANUP(freep) char *first = runtime != NULL ? xstrndup(runtime, strcspn(runtime, ":")) : NULL;
    /* $XDG_RUNTIME_DIR ends when its user logs out, which a member may outlive. The last two are
     * for a container with a read-only root. */
    const char *const bases[] = {base, first, "/tmp", xdg, "/dev/shm", data_dir};
    size_t count = *base != '\0' ? 1 : ARRAY_LEN(bases);
    CLEANUP(buf_fini) struct buf tried = BUF_INIT;
    int r = -ENOENT;

    *d = (struct rundir){.fd = -1};
    for (size_t i = 0; i < count; i++) {
        if (bases[i] == NULL || *bases[i] == '\0')
            continue;
        r = try_base(bases[i], d);
        if (r == 0) {
            sweep(bases[i]);
            return 0;
        }
        buf_appendf(&tried, " in %s: %s;", bases[i], strerror(-r));
    }
    *ret_why =
        xasprintf("cannot make a run directory%.*s set --runtime-dir to a writable directory "
                  "with a short path",
                  (int)tried.len, (const char *)tried.data);
    return r;
}

void rundir_keep(struct rundir *d)
{
    int fd;

    if (has_name(d->fd, d->path))
        return;
    fd = mkdir(d->path, 0700) < 0 && errno != EEXIST ? -errno : open_private(AT_FDCWD, d->path);
    if (fd >= 0) {
        (void)lock(fd);
        close(d->fd);
        d->fd = fd;
        log_warn("the run directory %s was removed and has been recreated", d->path);
    } else if (!d->lost) {
        log_error("the run directory %s was removed and cannot be recreated: %s; a restarted "
                  "daemon will not find the others",
                  d->path, strerror(-fd));
    }
    d->lost = fd < 0;
}

void rundir_close(struct rundir *d)
{
    if (d->path == NULL)
        return;
    if (has_name(d->fd, d->path)) {
        remove_runtime_files(d->fd);
        rmdir(d->path);
    }
    close(d->fd);
    free(d->path);
    *d = (struct rundir){.fd = -1};
}
