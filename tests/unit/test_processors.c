/* The quotas of control groups as the kernel's files show them, which are made up here. */
#include <criterion/criterion.h>

#include <ftw.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "lib/util/macros.h"
#include "lib/util/process/processors.h"
#include "lib/util/xmalloc.h"

static char dir[64];

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    return remove(path);
}

/* Makes the directories above it too. */
static void write_file(const char *path, const char *text)
{
    CLEANUP(freep) char *full = xasprintf("%s/%s", dir, path);
    FILE *f;

    for (char *p = strchr(full + strlen(dir) + 1, '/'); p != NULL; p = strchr(p + 1, '/')) {
        *p = '\0';
        mkdir(full, 0700);
        *p = '/';
    }
    f = fopen(full, "we");
    cr_assert_not_null(f, "%s", full);
    fputs(text, f);
    cr_assert_eq(fclose(f), 0);
}

static const char v2_mount[] = "22 1 0:20 / /proc rw - proc proc rw\n"
                               "30 22 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n";
static const char v1_mounts[] =
    "30 22 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
    "31 22 0:27 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n"
    "32 22 0:28 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset\n";

struct file {
    const char *path, *text;
};

static const struct {
    const char *what, *groups, *mounts;
    struct file files[4];
    uint32_t quota;
} rows[] = {
    {"no control groups", NULL, NULL, {{0}}, PROCESSORS_NO_QUOTA},
    {"v2, the group's own",
     "0::/a/b\n",
     v2_mount,
     {{"sys/fs/cgroup/a/b/cpu.max", "150000 100000\n"}},
     1500},
    {"v2, none",
     "0::/a\n",
     v2_mount,
     {{"sys/fs/cgroup/a/cpu.max", "max 100000\n"}},
     PROCESSORS_NO_QUOTA},
    {"v2, that of a group around it is lower",
     "0::/a/b/c\n",
     v2_mount,
     {{"sys/fs/cgroup/a/b/c/cpu.max", "400000 100000\n"},
      {"sys/fs/cgroup/a/b/cpu.max", "max 100000\n"},
      {"sys/fs/cgroup/a/cpu.max", "50000 100000\n"}},
     500},
    {"v2, a container that sees its own group as the top",
     "0::/\n",
     v2_mount,
     {{"sys/fs/cgroup/cpu.max", "200000 100000\n"}},
     2000},
    {"v2, only its own group is mounted, whose path outside is known",
     "0::/docker/12\n",
     "30 22 0:26 /docker/12 /sys/fs/cgroup ro - cgroup2 cgroup ro\n",
     {{"sys/fs/cgroup/cpu.max", "25000 100000\n"}},
     250},
    {"v2, moved out of the tree that is mounted",
     "0::/../other\n",
     v2_mount,
     {{"sys/fs/cgroup/cpu.max", "300000 100000\n"}, {"sys/fs/other/cpu.max", "1000 100000\n"}},
     3000},
    {"v2, a space in the mount's path",
     "0::/a\n",
     "30 22 0:26 / /my\\040groups rw - cgroup2 cgroup2 rw\n",
     {{"my groups/a/cpu.max", "100000 50000\n"}},
     2000},
    {"v2, next to nothing", "0::/a\n", v2_mount, {{"sys/fs/cgroup/a/cpu.max", "1 1000000\n"}}, 1},
    {"v2, nonsense",
     "0::/a\n",
     v2_mount,
     {{"sys/fs/cgroup/a/cpu.max", "x\n"}},
     PROCESSORS_NO_QUOTA},
    {"v2, more than there can be",
     "0::/a\n",
     v2_mount,
     {{"sys/fs/cgroup/a/cpu.max", "9000000000000000000 1\n"}},
     PROCESSORS_NO_QUOTA},
    {"v1, the group's own; the same path in another hierarchy does not count",
     "5:memory:/x\n4:cpu,cpuacct:/a\n3:cpuset:/y\n",
     v1_mounts,
     {{"sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_quota_us", "250000\n"},
      {"sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_period_us", "100000\n"},
      {"sys/fs/cgroup/memory/a/cpu.cfs_quota_us", "1\n"},
      {"sys/fs/cgroup/memory/a/cpu.cfs_period_us", "100000\n"}},
     2500},
    {"v1, none of its own, one around it",
     "4:cpu,cpuacct:/a/b\n",
     v1_mounts,
     {{"sys/fs/cgroup/cpu,cpuacct/a/b/cpu.cfs_quota_us", "-1\n"},
      {"sys/fs/cgroup/cpu,cpuacct/a/b/cpu.cfs_period_us", "100000\n"},
      {"sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_quota_us", "75000\n"},
      {"sys/fs/cgroup/cpu,cpuacct/a/cpu.cfs_period_us", "100000\n"}},
     750},
    {"both versions, processors in v1",
     "4:cpu,cpuacct:/a\n0::/b\n",
     "30 22 0:26 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
     "31 22 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n",
     {{"sys/fs/cgroup/cpu/a/cpu.cfs_quota_us", "100000\n"},
      {"sys/fs/cgroup/cpu/a/cpu.cfs_period_us", "100000\n"}},
     1000},
};

Test(processors, quotas)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        strcpy(dir, "/tmp/test_processors.XXXXXX");
        cr_assert_not_null(mkdtemp(dir));
        if (rows[i].groups != NULL) {
            write_file("proc/self/cgroup", rows[i].groups);
            write_file("proc/self/mountinfo", rows[i].mounts);
        }
        for (size_t k = 0; k < ARRAY_LEN(rows[i].files) && rows[i].files[k].path != NULL; k++)
            write_file(rows[i].files[k].path, rows[i].files[k].text);
        cr_expect_eq(processors_quota(dir), rows[i].quota, "%s: %u", rows[i].what,
                     processors_quota(dir));
        nftw(dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
    }
}

Test(processors, no_more_than_the_affinity_mask_allows)
{
    cpu_set_t all, one;
    int first = 0;

    cr_assert_eq(sched_getaffinity(0, sizeof(all), &all), 0);
    cr_assert_leq(processors_usable(), (uint32_t)CPU_COUNT(&all) * 1000);
    while (!CPU_ISSET(first, &all))
        first++;
    CPU_ZERO(&one);
    CPU_SET(first, &one);
    cr_assert_eq(sched_setaffinity(0, sizeof(one), &one), 0);
    cr_assert_eq(processors_usable(), MIN(1000, processors_quota("")));
}
