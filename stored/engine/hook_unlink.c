/*
 * Replaces unlink in stored, and so in the static LevelDB (README.md, "Hooks"). An fsync of the WAL
 * waits while the device discards blocks, so those of a large table are freed in pieces.
 *
 * A merge may free gigabytes at once, and LevelDB's one thread must go on flushing meanwhile. Another
 * thread therefore shrinks the deleted tables. It gets their descriptors through a pipe.
 */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <pthread.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/util/fs/gentle_io.h"
#include "stored/engine/engine_leveldb.h"

static int deleted[2] = {-1, -1};

int engine_unlink(const char *path) __asm__("__wrap_unlink");
int libc_unlink(const char *path) __asm__("__real_unlink");

static void *shrink_deleted(void *arg)
{
    int fd;

    while (read(deleted[0], &fd, sizeof(fd)) == sizeof(fd))
        gentle_close(fd, engine_leveldb_is_hurried());
    return NULL;
}

static void start_shrinking(void)
{
    sigset_t all, old;
    pthread_t thread;

    if (pipe2(deleted, O_CLOEXEC) != 0)
        return;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    if (pthread_create(&thread, NULL, shrink_deleted, NULL) == 0)
        pthread_detach(thread);
    else
        deleted[1] = -1;
    pthread_sigmask(SIG_SETMASK, &old, NULL);
}

int engine_unlink(const char *path)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct stat st;
    int fd, r, error;

    if (fnmatch("*.ldb", path, 0) != 0 || lstat(path, &st) != 0 || !S_ISREG(st.st_mode) ||
        st.st_size <= ENGINE_SMALL_FILE_BYTES_MAX)
        return libc_unlink(path);
    pthread_once(&once, start_shrinking);
    fd = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    r = libc_unlink(path);
    error = errno;
    /* The end of a backup may release thousands of tables, and LevelDB needs descriptors too. */
    if (fd >= 0 &&
        (fd > sysconf(_SC_OPEN_MAX) / 2 || write(deleted[1], &fd, sizeof(fd)) != sizeof(fd)))
        close(fd);
    errno = error;
    return r;
}
