/*
 * Compares device and inode numbers. The open descriptor keeps its inode number from being reused.
 * Only that number is requested: a query of the timestamps makes the kernel update them at the next
 * write, and makes a network file system flush the file.
 */
#include "lib/util/fs/same_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>

bool file_is_displaced(int fd, const char *path)
{
    struct statx held, named;

    if (statx(AT_FDCWD, path, 0, STATX_INO, &named) != 0 ||
        statx(fd, "", AT_EMPTY_PATH, STATX_INO, &held) != 0)
        return errno == ENOENT || errno == ENOTDIR || errno == ESTALE;
    return held.stx_ino != named.stx_ino || held.stx_dev_major != named.stx_dev_major ||
           held.stx_dev_minor != named.stx_dev_minor;
}

bool paths_are_same_file(const char *a, const char *b)
{
    struct stat x, y;

    return stat(a, &x) == 0 && stat(b, &y) == 0 && x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}
