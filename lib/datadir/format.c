/* Reads and writes <data-dir>/format. */
#include "lib/datadir/format.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

unsigned long datadir_format_read(const char *dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_FORMAT, dir);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    char text[16] = "";

    return fd >= 0 && read(fd, text, sizeof(text) - 1) > 0 ? strtoul(text, NULL, 10) : 0;
}

int datadir_format_write(const char *dir, unsigned int format)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_FORMAT, dir);
    CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    CLEANUP(closep) int dir_fd = fd >= 0 ? open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    int len = dir_fd >= 0 ? dprintf(fd, "%u\n", format) : -1;

    return len < 0 || ftruncate(fd, len) < 0 || fsync(fd) < 0 || fsync(dir_fd) < 0 ? -errno : 0;
}
