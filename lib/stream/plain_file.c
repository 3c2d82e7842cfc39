/* See plain_file.h. */
#include "lib/stream/plain_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/stream/compression.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/disk_space.h"
#include "lib/util/xmalloc.h"

int plain_file_append(int fd, struct bytes data)
{
    struct statvfs fs;

    /* Some network file systems report no size at all. */
    if (fstatvfs(fd, &fs) == 0 && fs.f_blocks != 0 &&
        (uint64_t)fs.f_bavail * fs.f_frsize <
            data.len + MIN((uint64_t)fs.f_blocks * fs.f_frsize / 10, DISK_SPACE_LOW_BYTES))
        return -ENOSPC;
    return file_write_all(fd, data);
}

/* Returns a descriptor, or -1 with errno. */
static int create_unnamed(const char *dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/.conclave-XXXXXX", dir);
    int fd = open(dir, O_TMPFILE | O_EXCL | O_RDWR | O_CLOEXEC, 0600);

    /* Not every file system has O_TMPFILE. */
    if (fd < 0 && (fd = mkostemp(path, O_CLOEXEC)) >= 0)
        unlink(path);
    return fd;
}

static char *existing_ancestor(const char *dir)
{
    char *path = xstrdup(dir);

    while (access(path, F_OK) != 0 && strcmp(path, ".") != 0 && strcmp(path, "/") != 0) {
        char *parent = xstrdup(dirname(path));

        free(path);
        path = parent;
    }
    return path;
}

/* /var/tmp and not /tmp, which is often in memory. */
const char *plain_file_default_dir(void)
{
    const char *tmp = getenv("TMPDIR");

    return tmp != NULL && *tmp != '\0' ? tmp : "/var/tmp";
}

int plain_file_create(const char *dir, char **ret_place)
{
    if (dir != NULL) {
        CLEANUP(freep) char *place = existing_ancestor(dir);
        int fd = create_unnamed(place);

        if (fd >= 0) {
            *ret_place = TAKE(place);
            return fd;
        }
    }
    *ret_place = xstrdup(plain_file_default_dir());
    return create_unnamed(*ret_place);
}

static int copy(struct source *in, const char *dir, struct plain_file *ret, struct io_error *e)
{
    CLEANUP(freep) char *place = NULL;
    CLEANUP(freep) char *what = NULL;
    CLEANUP(buf_fini) struct buf chunk = BUF_INIT;
    CLEANUP(closep) int fd = plain_file_create(dir, &place);
    int r = fd < 0 ? -errno : 0;

    while (r == 0) {
        buf_clear(&chunk);
        if (source_fill(in, &chunk, 1 << 20, e) < 0)
            return -1;
        if (chunk.len == 0) {
            *ret = (struct plain_file){xasprintf("/proc/self/fd/%d", fd), true, fd};
            fd = -1;
            return 0;
        }
        r = plain_file_append(fd, buf_bytes(&chunk));
    }
    what = xasprintf("cannot write a temporary copy in %s", place);
    return io_fail_errno(e, -r, what);
}

int plain_file_open(const char *input, const char *dir, struct plain_file *ret, struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = source_open(input, e);
    struct stat st;
    bool is_named = strcmp(input, "-") != 0 && stat(input, &st) == 0;
    enum format format;

    if (in == NULL)
        return -1;
    if (is_named && !S_ISREG(st.st_mode) && !S_ISFIFO(st.st_mode))
        return io_fail(e, IO_FAILED, "not a regular file or a pipe");
    if (source_format(in, &format, e) < 0)
        return -1;
    /* What was opened as its owner cannot be opened again by name. */
    if (format == FORMAT_PLAIN && is_named && S_ISREG(st.st_mode) && access(input, R_OK) == 0) {
        *ret = (struct plain_file){.path = xstrdup(input), .fd = -1};
        return 0;
    }
    in = source_decompress(in, e);
    return in != NULL ? copy(in, dir, ret, e) : -1;
}

void plain_file_close(struct plain_file *f)
{
    if (f->is_copy)
        close(f->fd);
    free(f->path);
    *f = (struct plain_file){0};
}
