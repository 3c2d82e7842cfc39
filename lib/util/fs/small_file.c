#include "lib/util/fs/small_file.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 64 << 10 };

int small_file_read(const char *path, struct buf *out)
{
    return small_file_read_up_to(path, FILE_BYTES_MAX, out);
}

int small_file_read_up_to(const char *path, size_t limit_bytes, struct buf *out)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = 0;

    if (fd < 0)
        return -errno;
    while (out->len < limit_bytes &&
           (n = read(fd, buf_reserve(out, FILE_BYTES_MAX), FILE_BYTES_MAX)) > 0)
        out->len += (size_t)n;
    return n < 0 ? -errno : 0;
}
