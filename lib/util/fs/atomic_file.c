#include "lib/util/fs/atomic_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

int file_write_all(int fd, struct bytes data)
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

int atomic_file_commit(const char *tmp_path, const char *path, bool sync)
{
    CLEANUP(freep) char *copy = xstrdup(path);

    if (rename(tmp_path, path) != 0)
        return -errno;
    return sync ? tree_sync(dirname(copy)) : 0;
}

int atomic_file_write(const char *path, struct bytes data, mode_t mode, bool sync)
{
    CLEANUP(freep) char *tmp_path = xasprintf("%s.tmp", path);
    int fd, r;

    unlink(tmp_path); /* A file that a crash left would keep its own mode. */
    fd = open(tmp_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    if (fd < 0)
        return -errno;
    r = file_write_all(fd, data);
    if (r == 0 && sync && fsync(fd) != 0)
        r = -errno;
    if (close(fd) != 0 && r == 0)
        r = -errno;
    if (r == 0)
        r = atomic_file_commit(tmp_path, path, sync);
    if (r < 0)
        unlink(tmp_path);
    return r;
}
