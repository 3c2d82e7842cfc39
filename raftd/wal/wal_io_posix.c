/*
 * The real file system.
 *
 * Blocks that are allocated (fallocate) but not pre-zeroed are "unwritten" to the
 * file system: the first write into each makes its next sync commit metadata too. Measured on ext4,
 * one 4 KiB record and fdatasync: 56 us into written zeros, 91 us into unwritten blocks.
 *
 * write_sync writes whole blocks past the page cache with one call: 39 us where write and fdatasync
 * take 56 us.
 */
#include "raftd/wal/wal_io.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>
#include "lib/loop/loop.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/macros.h"
#include "lib/util/fs/page_cache.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

enum {
    /* Zeros bypass the page cache, so a write to the live segment waits behind one chunk at most. */
    ZERO_CHUNK_BYTES = 64 << 10,
    /* The same for a cache in the device, or where the file system lacks direct writes. */
    ZERO_SYNC_BYTES = 2 << 20,
    /* The log may be waiting for the segment, and on a slow disk those syncs would take a minute. */
    ZERO_MS_MAX = 1000,
};

static int posix_open(void *user, const char *path)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);

    return fd >= 0 ? fd : -errno;
}

static int posix_create(void *user, const char *path)
{
    int fd = open(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    return fd >= 0 ? fd : -errno;
}

static void posix_close(void *user, int file)
{
    close(file);
}

static void posix_close_removed(void *user, int file, bool hurried)
{
    gentle_close(file, hurried);
}

static int posix_size(void *user, int file, uint64_t *ret_bytes)
{
    struct stat st;

    if (fstat(file, &st) < 0)
        return -errno;
    *ret_bytes = (uint64_t)st.st_size;
    return 0;
}

static int start_direct(int file)
{
    int flags = fcntl(file, F_GETFL);

    if (flags < 0)
        return -errno;
    if ((flags & O_DIRECT) == 0 && fcntl(file, F_SETFL, flags | O_DIRECT) < 0)
        return errno == EINVAL ? -EOPNOTSUPP : -errno;
    return 0;
}

/* Back to the page cache after write_sync; false: it was there. */
static bool stop_direct(int file)
{
    int flags = fcntl(file, F_GETFL);

    return flags >= 0 && (flags & O_DIRECT) != 0 && fcntl(file, F_SETFL, flags & ~O_DIRECT) == 0;
}

static int posix_pwrite(void *user, int file, const void *data, size_t len, uint64_t offset)
{
    const char *p = data;

    while (len > 0) {
        ssize_t n = pwrite(file, p, len, (off_t)offset);

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0 && errno == EINVAL && stop_direct(file))
            continue;
        if (n < 0)
            return -errno;
        if (n == 0)
            return -EIO;
        p += n;
        len -= (size_t)n;
        offset += (uint64_t)n;
    }
    return 0;
}

static int posix_pread(void *user, int file, void *data, size_t len, uint64_t offset,
                       size_t *ret_len)
{
    size_t done = 0;

    while (done < len) {
        ssize_t n = pread(file, (char *)data + done, len - done, (off_t)(offset + done));

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return -errno;
        if (n == 0)
            break;
        done += (size_t)n;
    }
    *ret_len = done;
    return 0;
}

static int posix_fdatasync(void *user, int file)
{
    int r;

    do
        r = fdatasync(file);
    while (r < 0 && errno == EINTR);
    return r < 0 ? -errno : 0;
}

static int posix_drop_cache(void *user, int file)
{
    page_cache_drop(file);
    return 0;
}

static int posix_write_sync(void *user, int file, const void *data, size_t len, uint64_t offset)
{
    struct iovec iov = {.iov_base = (void *)data, .iov_len = len};
    int r = start_direct(file);
    ssize_t n;

    if (r < 0)
        return r;
    do
        n = pwritev2(file, &iov, 1, (off_t)offset, RWF_DSYNC);
    while (n < 0 && errno == EINTR);
    if (n >= 0)
        return (size_t)n == len ? 0 : -EIO;
    if (errno != EINVAL && errno != EOPNOTSUPP && errno != ENOSYS)
        return -errno;
    stop_direct(file); /* blocks of another size, or an old kernel */
    return -EOPNOTSUPP;
}

/* Allocated blocks read as zeros anyway, so only those may be left out when time is up. */
static int write_zeros(void *user, int file, uint64_t offset, uint64_t end, bool is_allocated)
{
    CLEANUP(freep) char *zeros = aligned_alloc(WAL_IO_BLOCK_BYTES, ZERO_CHUNK_BYTES);
    uint64_t end_ns = loop_clock_ns() + UINT64_C(1000000) * ZERO_MS_MAX;

    if (zeros == NULL)
        return -ENOMEM;
    memset(zeros, 0, ZERO_CHUNK_BYTES);
    for (uint64_t unsynced = 0; offset < end;) {
        size_t n = (size_t)MIN(end - offset, (uint64_t)ZERO_CHUNK_BYTES);
        int r = posix_pwrite(user, file, zeros, n, offset);

        offset += n;
        unsynced += n;
        if (r == 0 && unsynced >= ZERO_SYNC_BYTES && offset < end && loop_clock_ns() < end_ns) {
            r = posix_fdatasync(user, file);
            unsynced = 0;
        }
        if (r < 0 || (is_allocated && loop_clock_ns() >= end_ns))
            return r;
    }
    return 0;
}

static int posix_preallocate(void *user, int file, uint64_t bytes, bool prezero)
{
    struct stat st;
    uint64_t offset;
    bool is_allocated;
    int r;

    if (fstat(file, &st) < 0)
        return -errno;
    offset = (uint64_t)st.st_size;
    if (offset >= bytes)
        return 0;
    r = posix_fallocate(file, (off_t)offset, (off_t)(bytes - offset)); /* no space: known at once */
    if (r != 0 && r != EOPNOTSUPP && r != EINVAL)
        return -r;
    is_allocated = r == 0;
    if (is_allocated && !prezero)
        return posix_fdatasync(user, file);
    if (is_allocated) /* Otherwise all must be written, which is faster through the cache. */
        start_direct(file);
    r = write_zeros(user, file, offset, bytes, is_allocated);
    stop_direct(file);
    return r < 0 ? r : posix_fdatasync(user, file);
}

static bool posix_is_displaced(void *user, int file, const char *path)
{
    return file_is_displaced(file, path);
}

static int posix_rename(void *user, const char *from, const char *to)
{
    return rename(from, to) < 0 ? -errno : 0;
}

static int posix_unlink(void *user, const char *path)
{
    return unlink(path) < 0 ? -errno : 0;
}

static int posix_mkdir(void *user, const char *path)
{
    return mkdir(path, 0700) < 0 && errno != EEXIST ? -errno : 0;
}

static int posix_sync_dir(void *user, const char *path)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0)
        return -errno;
    return fsync(fd) < 0 ? -errno : 0;
}

static int posix_list(void *user, const char *path, void (*cb)(void *arg, const char *name),
                      void *arg)
{
    DIR *dir = opendir(path);
    const struct dirent *entry;
    int r;

    if (dir == NULL)
        return -errno;
    for (errno = 0; (entry = readdir(dir)) != NULL; errno = 0)
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
            cb(arg, entry->d_name);
    r = -errno;
    closedir(dir);
    return r;
}

static const struct wal_io_ops posix_ops = {
    .open = posix_open,
    .create = posix_create,
    .close = posix_close,
    .close_removed = posix_close_removed,
    .preallocate = posix_preallocate,
    .size = posix_size,
    .pwrite = posix_pwrite,
    .pread = posix_pread,
    .fdatasync = posix_fdatasync,
    .drop_cache = posix_drop_cache,
    .write_sync = posix_write_sync,
    .is_displaced = posix_is_displaced,
    .rename = posix_rename,
    .unlink = posix_unlink,
    .mkdir = posix_mkdir,
    .sync_dir = posix_sync_dir,
    .list = posix_list,
};

const struct wal_io wal_io_posix = {&posix_ops, NULL};

/* ---- reading past the page cache ---- */

static int uncached_open(void *user, const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECT | O_CLOEXEC);

    if (fd < 0 && errno == EINVAL)
        fd = open(path, O_RDONLY | O_CLOEXEC);
    return fd >= 0 ? fd : -errno;
}

/* O_DIRECT needs whole, aligned blocks, so the range is read into a buffer of its own. */
static int uncached_pread(void *user, int file, void *data, size_t len, uint64_t offset,
                          size_t *ret_len)
{
    enum { BLOCK = WAL_IO_BLOCK_BYTES };
    size_t before = (size_t)(offset % BLOCK), size = (before + len + BLOCK - 1) / BLOCK * BLOCK;
    CLEANUP(freep) uint8_t *blocks = aligned_alloc(BLOCK, MAX(size, (size_t)BLOCK));
    ssize_t n;

    if (blocks == NULL)
        return -ENOMEM;
    do
        n = pread(file, blocks, size, (off_t)(offset - before));
    while (n < 0 && (errno == EINTR || (errno == EINVAL && stop_direct(file))));
    if (n < 0)
        return -errno;
    *ret_len = (size_t)n > before ? MIN(len, (size_t)n - before) : 0;
    if (*ret_len != 0)
        memcpy(data, blocks + before, *ret_len);
    return 0;
}

static const struct wal_io_ops uncached_ops = {
    .open = uncached_open,
    .close = posix_close,
    .size = posix_size,
    .pread = uncached_pread,
};

const struct wal_io wal_io_posix_uncached = {&uncached_ops, NULL};
