/* See activity.h. */
#include "supervisor/children/activity.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* proc(5): the state follows the name in parentheses, which may hold anything. */
static bool is_thread_idle(DIR *threads, const char *id)
{
    CLEANUP(freep) char *path = xasprintf("%s/stat", id);
    CLEANUP(closep) int fd = openat(dirfd(threads), path, O_RDONLY | O_CLOEXEC);
    char line[128] = "", state;
    const char *rest;

    if (fd < 0 || read(fd, line, sizeof(line) - 1) < 0)
        return false;
    rest = strrchr(line, ')');
    return rest != NULL && sscanf(rest, ") %c", &state) == 1 && state != 'R' && state != 'D';
}

static bool are_threads_idle(pid_t pid)
{
    CLEANUP(freep) char *path = xasprintf("/proc/%ld/task", (long)pid);
    DIR *threads = opendir(path);
    const struct dirent *entry;
    bool are_idle = true;

    if (threads == NULL)
        return false;
    while (are_idle && (entry = readdir(threads)) != NULL)
        are_idle = entry->d_name[0] == '.' || is_thread_idle(threads, entry->d_name);
    closedir(threads);
    return are_idle;
}

bool activity_has_ceased(pid_t pid, uint64_t *cpu_ns)
{
    uint64_t before_ns = *cpu_ns;
    struct timespec used;
    clockid_t clock_id;

    if (clock_getcpuclockid(pid, &clock_id) != 0 || clock_gettime(clock_id, &used) != 0)
        return false;
    *cpu_ns = (uint64_t)used.tv_sec * 1000000000 + (uint64_t)used.tv_nsec;
    return *cpu_ns == before_ns && are_threads_idle(pid);
}
