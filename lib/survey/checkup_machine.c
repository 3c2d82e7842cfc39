/* Judges whether this host can carry a member: its disk's sync time and space, and its file limit. */
#include "lib/survey/checkup.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/vfs.h>
#include <unistd.h>
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum { PROBE_SYNCS_MAX = 200, PROBE_NS = 1000000000, PROBE_BYTES = 4096, DEFAULT_QUOTA_MIB = 2048 };

/* Appends and syncs as a log does. Returns the number of samples or a negative errno. */
static int probe(const char *dir, uint64_t took_ns[PROBE_SYNCS_MAX])
{
    CLEANUP(freep) char *path = xasprintf("%s/.conclave-doctor-XXXXXX", dir);
    CLEANUP(closep) int fd = mkostemp(path, O_CLOEXEC);
    uint64_t end_ns = loop_clock_ns() + PROBE_NS;
    char block[PROBE_BYTES];
    int count = 0;

    if (fd < 0 || unlink(path) < 0)
        return -errno;
    memset(block, 'x', sizeof(block));
    do {
        uint64_t start_ns = loop_clock_ns();

        if (write(fd, block, sizeof(block)) < 0 || fdatasync(fd) < 0)
            return -errno;
        took_ns[count++] = loop_clock_ns() - start_ns;
    } while (count < PROBE_SYNCS_MAX && loop_clock_ns() < end_ns);
    return count;
}

static int compare(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static void check_sync(struct checkup *d)
{
    const char *dir = d->dir;
    struct statfs fs;
    uint64_t took_ns[PROBE_SYNCS_MAX];
    int count = probe(dir, took_ns);
    double slow_s;

    if (count <= 0) {
        checkup_add(d, GRADE_FAILED, 0, "cannot write in %s: %s", dir, strerror(-count));
        return;
    }
    qsort(took_ns, (size_t)count, sizeof(*took_ns), compare);
    slow_s = (double)took_ns[(count - 1) * 99 / 100] / 1e9;
    checkup_add(d, grade_of(slow_s >= d->sync_s_max, false), slow_s,
                "%.2f ms in %s (99th percentile of %d)", slow_s * 1e3, dir, count);
    if (statfs(dir, &fs) == 0 && fs.f_type == TMPFS_MAGIC)
        checkup_add(d, GRADE_WARNING, 0, "%s is in memory, so a reboot loses the data", dir);
}

static void check_space(struct checkup *d)
{
    struct statfs fs;
    double bytes;

    if (statfs(d->dir, &fs) < 0)
        return; /* check_sync has reported the reason */
    bytes = (double)fs.f_bavail * (double)fs.f_frsize;
    checkup_add(d,
                grade_of(bytes < DEFAULT_QUOTA_MIB * DOCTOR_MIB + DOCTOR_FREE_BYTES_MIN,
                         bytes < DOCTOR_FREE_BYTES_MIN),
                0, "%.0f MiB free for a default quota of %d MiB", bytes / DOCTOR_MIB,
                DEFAULT_QUOTA_MIB);
}

static void check_files(struct checkup *d)
{
    struct rlimit files;

    /* A member raises its soft limit to the hard one. */
    if (getrlimit(RLIMIT_NOFILE, &files) == 0)
        checkup_add(d, grade_of(files.rlim_max < DOCTOR_FILES_MIN, false), 0,
                    "the hard limit is %ju", (uintmax_t)files.rlim_max);
}

const struct check checks_of_machine[] = {
    /* Writes and fsyncs a temporary file for up to {checkup_machine.c: PROBE_NS ns}. It warns if
     * the 99th percentile is above `--max-sync` ({CHECKUP_SYNC_MS_MAX ms}), or if the directory is
     * on a tmpfs. It fails if it cannot write there. */
    {"local-sync", .run = check_sync, .advice = "Choose a writable directory on an SSD (--dir)."},
    /* Warns if the disk has less than
     * {DEFAULT_QUOTA_MIB * DOCTOR_MIB + DOCTOR_FREE_BYTES_MIN bytes} free, which is the default
     * quota plus {DOCTOR_FREE_BYTES_MIN bytes}. It fails if less than {DOCTOR_FREE_BYTES_MIN bytes}
     * is free. */
    {"local-space", .run = check_space,
     .advice = "Free some space, or choose a directory on a larger disk (--dir)."},
    /* Warns if the hard limit on open files is below {DOCTOR_FILES_MIN}. */
    {"local-files", .run = check_files,
     .advice = "Raise `ulimit -Hn`, or use the systemd unit, which sets its own.",
     .pod_advice = "Raise the container runtime's limit."},
    {0},
};
