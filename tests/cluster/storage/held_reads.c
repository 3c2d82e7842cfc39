/* Preloaded: while the file HELD_READS exists, no table is in the page cache, and its reads hang. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static bool is_held(int fd)
{
    char link[32], path[4096];
    ssize_t len;

    if (access(getenv("HELD_READS"), F_OK) != 0)
        return false;
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    len = readlink(link, path, sizeof(path));
    return len > 4 && memcmp(path + len - 4, ".ldb", 4) == 0;
}

ssize_t pread64(int fd, void *data, size_t len, off64_t offset)
{
    while (is_held(fd))
        usleep(10000);
    return syscall(SYS_pread64, fd, data, len, offset);
}

ssize_t preadv64v2(int fd, const struct iovec *iov, int count, off64_t offset, int flags)
{
    if ((flags & RWF_NOWAIT) != 0 && is_held(fd)) {
        errno = EAGAIN;
        return -1;
    }
    return syscall(SYS_preadv2, fd, iov, count, (long)offset, (long)(offset >> 32), flags);
}
