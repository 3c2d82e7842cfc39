/*
 * Replaces pread in stored, and so in the static LevelDB (README.md, "Hooks"). On the loop, a read of
 * a table takes only what the page cache has.
 */
#include <errno.h>
#include <sys/uio.h>
#include <unistd.h>

#include "stored/engine/engine_leveldb.h"

/* LevelDB calls one of these two, depending on how it was built. */
ssize_t engine_pread(int fd, void *data, size_t len, long offset) __asm__("__wrap_pread");
ssize_t engine_pread64(int fd, void *data, size_t len, off64_t offset) __asm__("__wrap_pread64");
ssize_t libc_pread64(int fd, void *data, size_t len, off64_t offset) __asm__("__real_pread64");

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
