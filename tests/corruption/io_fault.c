/*
 * Preloaded into a member by the corruption matrix: fails the n-th write, sync or rename that one
 * daemon makes below one directory.
 *
 * The plan is a shared mapping of the file that IO_FAULT_PLAN names, so the count continues when
 * the daemon restarts, and the test can see whether the call was reached. A failed write may leave
 * its first half behind, as on a real disk.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>

enum call { CALL_WRITE, CALL_SYNC, CALL_RENAME };
enum { BLOCK_BYTES = 4096 }; /* direct I/O takes whole blocks only */

struct plan { /* io_fault.py has the same layout */
    atomic_int seen;
    int call;
    int first, count; /* calls first to first + count - 1 fail */
    int error;
    int partial;
    char daemon[16];
    char directory[256];
    char failed_path[256];
};

static struct plan *plan;

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

__attribute__((constructor)) static void map_plan(void)
{
    const char *path = getenv("IO_FAULT_PLAN");
    int fd = path != NULL ? open(path, O_RDWR | O_CLOEXEC) : -1;
    struct plan *p = mmap(NULL, sizeof(*p), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    if (p == MAP_FAILED) {
        perror("io_fault: cannot map IO_FAULT_PLAN");
        abort();
    }
    close(fd);
    if (strcmp(p->daemon, program_invocation_short_name) == 0)
        plan = p;
}

static bool path_fails(enum call call, const char *path)
{
    int n;

    if (plan == NULL || plan->call != (int)call ||
        strncmp(path, plan->directory, strlen(plan->directory)) != 0)
        return false;
    if (strcmp(basename(path), "times") == 0)
        return false; /* Its many appends would use up the numbers. Its rewrites count. */
    n = atomic_fetch_add(&plan->seen, 1) + 1;
    if (n == plan->first)
        snprintf(plan->failed_path, sizeof(plan->failed_path), "%s", path);
    return n >= plan->first && n - plan->first < plan->count;
}

static bool fd_fails(enum call call, int fd)
{
    char link[32], path[sizeof(plan->failed_path)] = "";

    if (plan == NULL || plan->call != (int)call)
        return false;
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof(path) - 1) > 0 && path_fails(call, path);
}

static int fail(void)
{
    errno = plan->error;
    return -1;
}

static int fail_pwrite(int fd, const void *data, size_t len, off_t offset)
{
    if (plan->partial)
        NEXT(pwrite)(fd, data, len / 2 / BLOCK_BYTES * BLOCK_BYTES, offset);
    return fail();
}

ssize_t write(int fd, const void *data, size_t len)
{
    if (!fd_fails(CALL_WRITE, fd))
        return NEXT(write)(fd, data, len);
    if (plan->partial)
        NEXT(write)(fd, data, len / 2);
    return fail();
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    if (fd_fails(CALL_WRITE, fd))
        return fail_pwrite(fd, data, len, offset);
    return NEXT(pwrite)(fd, data, len, offset);
}

ssize_t pwrite64(int fd, const void *data, size_t len, off64_t offset)
{
    return pwrite(fd, data, len, offset);
}

/* With RWF_DSYNC this is a write and a sync. */
ssize_t pwritev2(int fd, const struct iovec *iov, int count, off_t offset, int flags)
{
    ssize_t n;

    if (fd_fails(CALL_WRITE, fd))
        return fail_pwrite(fd, iov[0].iov_base, iov[0].iov_len, offset);
    n = NEXT(pwritev2)(fd, iov, count, offset, flags);
    return n >= 0 && (flags & RWF_DSYNC) != 0 && fd_fails(CALL_SYNC, fd) ? fail() : n;
}

ssize_t pwritev64v2(int fd, const struct iovec *iov, int count, off64_t offset, int flags)
{
    return pwritev2(fd, iov, count, offset, flags);
}

int fsync(int fd)
{
    return fd_fails(CALL_SYNC, fd) ? fail() : NEXT(fsync)(fd);
}

int fdatasync(int fd)
{
    return fd_fails(CALL_SYNC, fd) ? fail() : NEXT(fdatasync)(fd);
}

int sync_file_range(int fd, off64_t offset, off64_t len, unsigned int flags)
{
    return fd_fails(CALL_SYNC, fd) ? fail() : NEXT(sync_file_range)(fd, offset, len, flags);
}

int rename(const char *from, const char *to)
{
    return path_fails(CALL_RENAME, to) ? fail() : NEXT(rename)(from, to);
}

int renameat(int from_dir, const char *from, int to_dir, const char *to)
{
    if (to[0] == '/' ? path_fails(CALL_RENAME, to) : fd_fails(CALL_RENAME, to_dir))
        return fail();
    return NEXT(renameat)(from_dir, from, to_dir, to);
}
