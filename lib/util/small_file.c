/* Reads a small file, and replaces one atomically. */
#include "lib/util/small_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 64 << 10 };

int small_file_read(const char *path, struct buf *out)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = 0;

    if (fd < 0)
        return -errno;
    while (out->len < FILE_BYTES_MAX &&
           (n = read(fd, buf_reserve(out, FILE_BYTES_MAX), FILE_BYTES_MAX)) > 0)
        out->len += (size_t)n;
    return n < 0 ? -errno : 0;
}

static int write_all(int fd, struct bytes data)
{
    while (data.len > 0) {
        ssize_t n = write(fd, data.data, data.len);

        if (n < 0 && errno != EINTR)
            return -errno;
        if (n > 0)
            data = bytes_of(data.data + n, data.len - (size_t)n);
    }
    return 0;
}

static int sync_dir_of(const char *path)
{
    CLEANUP(freep) char *dir = xstrndup(path, (size_t)(strrchr(path, '/') - path));

    return tree_sync(dir);
}

int small_file_write(const char *path, struct bytes data, bool sync)
{
    CLEANUP(freep) char *fresh = xasprintf("%s.tmp", path);
    CLEANUP(closep) int fd = open(fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int e = fd >= 0 ? write_all(fd, data) : -errno;

    if (e == 0 && sync && fdatasync(fd) != 0)
        e = -errno;
    if (e == 0 && rename(fresh, path) != 0)
        e = -errno;
    return e == 0 && sync ? sync_dir_of(path) : e;
}
