/* Small contents stay in memory, and never create a file. */
#include "archive/format/scratch.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/disk_space.h"
#include "lib/util/xmalloc.h"

enum { PENDING_BYTES_MAX = 1 << 20 };

static void unmap(struct scratch *s)
{
    if (s->map.len > 0)
        munmap((void *)(uintptr_t)s->map.data, s->map.len);
    s->map = BYTES_EMPTY;
}

static int flush(struct scratch *s, struct io_error *e)
{
    int r;

    if (disk_space_is_below(s->dir, s->free_min))
        return io_fail(e, IO_TRANSIENT, "%s: the disk is nearly full", s->dir);
    if (!s->is_open) {
        CLEANUP(freep) char *path = xasprintf("%s/.conclave-archive-XXXXXX", s->dir);

        s->fd = open(s->dir, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
        if (s->fd < 0 && (s->fd = mkostemp(path, O_CLOEXEC)) >= 0) /* as on NFS */
            unlink(path);
        if (s->fd < 0)
            return io_fail_errno(e, errno, s->dir);
        s->is_open = true;
    }
    r = lseek(s->fd, (off_t)s->written, SEEK_SET) < 0
            ? -errno
            : file_write_all(s->fd, buf_bytes(&s->pending));
    if (r != 0)
        return io_fail_errno(e, -r, s->dir);
    s->written += s->pending.len;
    buf_clear(&s->pending);
    return 0;
}

int scratch_spill(struct scratch *s, struct io_error *e)
{
    return s->pending.len <
                   (s->memory_max != 0 && s->written == 0 ? s->memory_max : PENDING_BYTES_MAX)
               ? 0
               : flush(s, e);
}

int scratch_append_source(struct scratch *s, struct source *in, struct io_error *e)
{
    ssize_t n;

    while ((n = source_read(in, buf_reserve(&s->pending, SOURCE_CHUNK_BYTES), SOURCE_CHUNK_BYTES,
                            e)) > 0) {
        s->pending.len += (size_t)n;
        if (scratch_spill(s, e) != 0)
            return -1;
    }
    return (int)n;
}

void scratch_truncate(struct scratch *s, uint64_t bytes)
{
    s->written = MIN(s->written, bytes);
    s->pending.len = MIN(s->pending.len, (size_t)(bytes - s->written));
}

int scratch_view(struct scratch *s, struct bytes *ret, struct io_error *e)
{
    void *map;

    if (s->written == 0) {
        *ret = buf_bytes(&s->pending);
        return 0;
    }
    if (s->pending.len > 0 && flush(s, e) != 0)
        return -1;
    unmap(s);
    map = mmap(NULL, (size_t)s->written, PROT_READ, MAP_SHARED, s->fd, 0);
    if (map == MAP_FAILED)
        return io_fail_errno(e, errno, s->dir);
    *ret = s->map = bytes_of(map, (size_t)s->written);
    return 0;
}

static int copy_to(const char *path, struct bytes content)
{
    CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int r = fd >= 0 ? file_write_all(fd, content) : -errno;

    return r == 0 && fsync(fd) != 0 ? -errno : r;
}

/* Only a file that was opened with O_TMPFILE can get a name. */
int scratch_save(struct scratch *s, const char *path, struct io_error *e)
{
    CLEANUP(freep) char *part = xasprintf("%s/.conclave-archive-%d.part", s->dir, (int)getpid());
    CLEANUP(freep) char *own = xasprintf("/proc/self/fd/%d", s->fd);
    struct bytes content;
    int r = 0;

    if (scratch_view(s, &content, e) != 0)
        return -1;
    unlink(part);
    if (s->written == 0 || ftruncate(s->fd, (off_t)s->written) != 0 ||
        linkat(AT_FDCWD, own, AT_FDCWD, part, AT_SYMLINK_FOLLOW) != 0)
        r = copy_to(part, content);
    else if (fsync(s->fd) != 0)
        r = -errno;
    if (r == 0)
        r = atomic_file_commit(part, path, true);
    if (r == 0)
        return 0;
    unlink(part);
    return io_fail_errno(e, -r, path);
}

void scratch_fini(struct scratch *s)
{
    unmap(s);
    if (s->is_open)
        close(s->fd);
    buf_fini(&s->pending);
    *s = (struct scratch){.dir = s->dir, .free_min = s->free_min, .memory_max = s->memory_max};
}
