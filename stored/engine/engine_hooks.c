/*
 * The linker calls these in place of pread, fdatasync and unlink in stored, and so in the static LevelDB,
 * whose C interface has no other hook. On the loop, a read of a table takes only what the page cache has.
 *
 * An fsync of the WAL waits for all that the device was given before it. A large table is therefore
 * written back in pieces, and its blocks are freed in pieces.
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
#include <sys/uio.h>
#include <unistd.h>

#include "lib/loop/loop.h"
#include "lib/util/gentle_io.h"
#include "stored/engine/engine_leveldb.h"

enum {
    WHOLE_BYTES_MAX = 4 << 20, /* more than the tables and logs of a small store have */
    PIECE_BYTES = 256 << 10,
    PAUSE_US =
        500, /* Otherwise a disk's cache takes many pieces, and the WAL's fsync flushes them. */
    HURRIED_PIECE_BYTES = 1 << 20,
    CLEAN_PIECE_NS_MAX = 50000, /* No disk writes a piece so fast. */
};

static int deleted[2] = {-1, -1};

/* LevelDB calls one of these two, depending on how it was built. */
ssize_t engine_pread(int fd, void *data, size_t len, long offset) __asm__("__wrap_pread");
ssize_t engine_pread64(int fd, void *data, size_t len, off64_t offset) __asm__("__wrap_pread64");
ssize_t libc_pread64(int fd, void *data, size_t len, off64_t offset) __asm__("__real_pread64");
int engine_fdatasync(int fd) __asm__("__wrap_fdatasync");
int libc_fdatasync(int fd) __asm__("__real_fdatasync");
int engine_unlink(const char *path) __asm__("__wrap_unlink");
int libc_unlink(const char *path) __asm__("__real_unlink");

/* Any failure counts as a miss, also on a file system without RWF_NOWAIT. A job then repeats the
 * read, and reports a real error. */
ssize_t engine_pread64(int fd, void *data, size_t len, off64_t offset)
{
    if (!engine_attempt.is_running)
        return libc_pread64(fd, data, len, offset);
    if (preadv64v2(fd, &(struct iovec){data, len}, 1, offset, RWF_NOWAIT) == (ssize_t)len)
        return (ssize_t)len;
    engine_attempt.has_missed = true;
    errno = EAGAIN;
    return -1;
}

ssize_t engine_pread(int fd, void *data, size_t len, long offset)
{
    return engine_pread64(fd, data, len, offset);
}

static bool is_large(const struct stat *st)
{
    return S_ISREG(st->st_mode) && st->st_size > WHOLE_BYTES_MAX;
}

static int write_back(int fd, uint64_t bytes)
{
    int r = 0;

    for (uint64_t at = 0, len; at < bytes && r == 0; at += len) {
        bool is_hurried = engine_leveldb_is_hurried();
        uint64_t began_ns = loop_clock_ns();

        len = is_hurried ? HURRIED_PIECE_BYTES : PIECE_BYTES;
        r = gentle_write_back_piece(fd, at, len);
        if (!is_hurried && loop_clock_ns() - began_ns > CLEAN_PIECE_NS_MAX)
            usleep(PAUSE_US);
    }
    return r;
}

int engine_fdatasync(int fd)
{
    struct stat st;
    int r = fstat(fd, &st) == 0 && is_large(&st) ? write_back(fd, (uint64_t)st.st_size) : 0;

    if (r == 0)
        return libc_fdatasync(fd);
    errno = -r;
    return -1;
}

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

    if (fnmatch("*.ldb", path, 0) != 0 || lstat(path, &st) != 0 || !is_large(&st))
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
