/*
 * Replaces the calls with which the static LevelDB writes a table (README.md, "Hooks").
 *
 * LevelDB makes a system call for each block, which costs several times as much as its bytes. The
 * blocks are therefore gathered here. LevelDB syncs and closes every table before it uses it, on the
 * thread that has opened it, so nothing can be left behind.
 *
 * An fsync of the WAL waits for all that the device was given before it. A large table is therefore
 * written back in pieces.
 */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/loop/loop.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"

enum {
    GATHERED_BYTES = 256 << 10,
    PIECE_BYTES = 256 << 10,
    /* Otherwise a disk's cache takes many pieces, and the WAL's fsync flushes them. */
    PAUSE_US = 500,
    HURRIED_PIECE_BYTES = 1 << 20,
    CLEAN_PIECE_NS_MAX = 50000, /* No disk writes a piece so fast. */
};

struct table {
    int fd;
    size_t len;
    uint8_t data[GATHERED_BYTES];
};

static _Thread_local struct table *tables[2]; /* A flush can interrupt a merge. */

int engine_open(const char *path, int flags, ...) __asm__("__wrap_open");
int engine_open64(const char *path, int flags, ...) __asm__("__wrap_open64")
    __attribute__((alias("__wrap_open")));
int libc_open64(const char *path, int flags, ...) __asm__("__real_open64");
ssize_t engine_write(int fd, const void *data, size_t len) __asm__("__wrap_write");
ssize_t libc_write(int fd, const void *data, size_t len) __asm__("__real_write");
int engine_fdatasync(int fd) __asm__("__wrap_fdatasync");
int libc_fdatasync(int fd) __asm__("__real_fdatasync");
int engine_fsync(int fd) __asm__("__wrap_fsync");
int libc_fsync(int fd) __asm__("__real_fsync");
int engine_close(int fd) __asm__("__wrap_close");
int libc_close(int fd) __asm__("__real_close");

static struct table **find_table(int fd)
{
    for (size_t i = 0; i < ARRAY_LEN(tables); i++)
        if (tables[i] != NULL && tables[i]->fd == fd)
            return &tables[i];
    return NULL;
}

int engine_open(const char *path, int flags, ...)
{
    struct table **place = &tables[tables[0] != NULL];
    mode_t mode = 0;
    va_list ap;
    int fd;

    va_start(ap, flags);
    if ((flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE)
        mode = va_arg(ap, mode_t);
    va_end(ap);
    fd = libc_open64(path, flags, mode);
    if (fd >= 0 && (flags & O_CREAT) != 0 && *place == NULL && fnmatch("*.ldb", path, 0) == 0) {
        *place = xmalloc(sizeof(**place));
        (*place)->fd = fd;
        (*place)->len = 0;
    }
    return fd;
}

/* Returns as write does for an error. After one, LevelDB gives the table up. */
static int write_gathered(struct table *t)
{
    size_t len = t->len;

    t->len = 0;
    for (size_t at = 0; at < len;) {
        ssize_t n = libc_write(t->fd, t->data + at, len - at);

        if (n < 0 && errno != EINTR)
            return -1;
        at += (size_t)MAX(n, 0);
    }
    return 0;
}

ssize_t engine_write(int fd, const void *data, size_t len)
{
    struct table **place = find_table(fd), *t = place != NULL ? *place : NULL;

    if (t == NULL)
        return libc_write(fd, data, len);
    if (t->len == GATHERED_BYTES && write_gathered(t) < 0)
        return -1;
    len = MIN(len, GATHERED_BYTES - t->len); /* LevelDB repeats a short write. */
    memcpy(t->data + t->len, data, len);
    t->len += len;
    return (ssize_t)len;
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
    struct table **place = find_table(fd);
    struct stat st;
    int r = 0;

    if (place != NULL && write_gathered(*place) < 0)
        return -1;
    if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && st.st_size > ENGINE_SMALL_FILE_BYTES_MAX)
        r = write_back(fd, (uint64_t)st.st_size);
    if (r == 0)
        return libc_fdatasync(fd);
    errno = -r;
    return -1;
}

/* LevelDB can also be built to use this one. */
int engine_fsync(int fd)
{
    struct table **place = find_table(fd);

    return place != NULL && write_gathered(*place) < 0 ? -1 : libc_fsync(fd);
}

int engine_close(int fd)
{
    struct table **place = find_table(fd);
    int r = 0;

    if (place != NULL) {
        r = write_gathered(*place);
        free(TAKE(*place));
    }
    return libc_close(fd) < 0 ? -1 : r;
}
