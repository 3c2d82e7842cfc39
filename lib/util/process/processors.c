#include "lib/util/process/processors.h"

#include <errno.h>
#include <inttypes.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { MASK_BITS_MAX = 1 << 20 }; /* the kernel's own limit is far below */

/* ---- affinity ---- */

static uint32_t allowed_by_mask(void)
{
    for (int bits = 1024; bits <= MASK_BITS_MAX; bits *= 2) {
        cpu_set_t *set = CPU_ALLOC(bits);
        size_t size = CPU_ALLOC_SIZE(bits);
        int r = set != NULL ? sched_getaffinity(0, size, set) : -1, count = 0;

        if (r == 0)
            count = CPU_COUNT_S(size, set);
        CPU_FREE(set);
        if (r == 0)
            return (uint32_t)MAX(count, 1) * 1000;
        if (errno != EINVAL) /* it has more bits than that */
            break;
    }
    return 1000;
}

/* ---- quotas ---- */

static uint32_t quota_of(int64_t quota_us, int64_t period_us)
{
    if (quota_us <= 0 || period_us <= 0 || quota_us > INT64_MAX / 1000 ||
        quota_us / period_us >= PROCESSORS_NO_QUOTA / 1000)
        return PROCESSORS_NO_QUOTA;
    return (uint32_t)MAX(quota_us * 1000 / period_us, (int64_t)1);
}

/* The numbers at the start of a file: how many there are, at most 2. */
static int read_numbers(const char *dir, const char *name, int64_t ret[2])
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    FILE *f = fopen(path, "re");
    int n;

    if (f == NULL)
        return 0;
    n = fscanf(f, "%" SCNd64 " %" SCNd64, &ret[0], &ret[1]);
    fclose(f);
    return n;
}

static uint32_t quota_at(const char *dir, bool v2)
{
    int64_t quota[2], period[2];

    if (v2) /* "50000 100000", or "max 100000" */
        return read_numbers(dir, "cpu.max", quota) == 2 ? quota_of(quota[0], quota[1])
                                                        : PROCESSORS_NO_QUOTA;
    if (read_numbers(dir, "cpu.cfs_quota_us", quota) < 1 ||
        read_numbers(dir, "cpu.cfs_period_us", period) < 1)
        return PROCESSORS_NO_QUOTA;
    return quota_of(quota[0], period[0]); /* -1: none */
}

/* Of the group at `top` + `below` and all around it up to `top`. */
static uint32_t lowest_quota(const char *top, const char *below, bool v2)
{
    CLEANUP(freep) char *dir = xasprintf("%s%s", top, below);
    size_t top_len = strlen(top);
    uint32_t lowest = quota_at(dir, v2);

    while (strlen(dir) > top_len) {
        *strrchr(dir, '/') = '\0';
        lowest = MIN(lowest, quota_at(dir, v2));
    }
    return lowest;
}

static bool list_has(const char *list, const char *word)
{
    size_t len = strlen(word);

    for (;;) {
        size_t n = strcspn(list, ",");

        if (n == len && memcmp(list, word, n) == 0)
            return true;
        if (list[n] == '\0')
            return false;
        list += n + 1;
    }
}

/* proc(5): "\040" stands for a space in a path, and so on. */
static void unescape(char *s)
{
    char *out = s;

    while (*s != '\0') {
        unsigned int c;

        if (*s == '\\' && strspn(s + 1, "01234567") >= 3 && sscanf(s + 1, "%3o", &c) == 1) {
            *out++ = (char)c;
            s += 4;
        } else {
            *out++ = *s++;
        }
    }
    *out = '\0';
}

/* What is left of `path` below `root`, the part of the tree that is mounted. A container that sees
 * its own group only has that one mounted, whatever its path is called outside. */
static const char *below(const char *path, const char *root)
{
    size_t len = strcmp(root, "/") == 0 ? 0 : strlen(root);

    if (strncmp(path, root, len) != 0 || path[len] != '/' || path[len + 1] == '\0' ||
        strstr(path, "/..") != NULL)
        return "";
    return path + len;
}

/* The group `path` of the hierarchy that has processors, wherever that is mounted. */
static uint32_t quota_of_group(const char *root, const char *path, bool v2)
{
    CLEANUP(freep) char *file = xasprintf("%s/proc/self/mountinfo", root);
    CLEANUP(freep) char *line = NULL;
    uint32_t lowest = PROCESSORS_NO_QUOTA;
    FILE *f = fopen(file, "re");
    size_t cap = 0;

    while (f != NULL && getline(&line, &cap, f) > 0) {
        CLEANUP(freep) char *mounted = NULL;
        CLEANUP(freep) char *point = NULL;
        CLEANUP(freep) char *type = NULL;
        CLEANUP(freep) char *options = NULL;
        CLEANUP(freep) char *top = NULL;
        const char *rest = strstr(line, " - ");

        if (sscanf(line, "%*s %*s %*s %ms %ms", &mounted, &point) != 2 || rest == NULL ||
            sscanf(rest, " - %ms %*s %ms", &type, &options) != 2)
            continue;
        if (strcmp(type, v2 ? "cgroup2" : "cgroup") != 0 || (!v2 && !list_has(options, "cpu")))
            continue;
        unescape(mounted);
        unescape(point);
        top = xasprintf("%s%s", root, point);
        lowest = MIN(lowest, lowest_quota(top, below(path, mounted), v2));
    }
    if (f != NULL)
        fclose(f);
    return lowest;
}

uint32_t processors_quota(const char *root)
{
    CLEANUP(freep) char *file = xasprintf("%s/proc/self/cgroup", root);
    CLEANUP(freep) char *line = NULL;
    uint32_t lowest = PROCESSORS_NO_QUOTA;
    FILE *f = fopen(file, "re");
    size_t cap = 0;

    /* cgroups(7): "0::/path" is v2, "4:cpu,cpuacct:/path" v1 */
    while (f != NULL && getline(&line, &cap, f) > 0) {
        char *controllers = strchr(line, ':'), *path;

        path = controllers != NULL ? strchr(controllers + 1, ':') : NULL;
        if (path == NULL)
            continue;
        *path++ = '\0';
        path[strcspn(path, "\n")] = '\0';
        controllers++;
        if (*controllers == '\0' || list_has(controllers, "cpu"))
            lowest = MIN(lowest, quota_of_group(root, path, *controllers == '\0'));
    }
    if (f != NULL)
        fclose(f);
    return lowest;
}

uint32_t processors_usable(void)
{
    return MIN(allowed_by_mask(), processors_quota(""));
}
