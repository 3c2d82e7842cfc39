/* A process under a hold exits and closes its descriptors, while its mappings remain. */
#include <criterion/criterion.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "admin/adopt/memory_hold.h"

/* Like etcd with its database, the child maps the file and locks it. */
static pid_t start_child(const char *path, int *ret_pipe)
{
    int ends[2];
    pid_t pid;
    char byte;

    cr_assert_eq(pipe(ends), 0);
    pid = fork();
    if (pid == 0) {
        int fd = open(path, O_RDONLY);

        if (flock(fd, LOCK_EX) == 0 && mmap(NULL, 1, PROT_READ, MAP_SHARED, fd, 0) != MAP_FAILED &&
            write(ends[1], "", 1) == 1)
            pause();
        _exit(1);
    }
    close(ends[1]);
    cr_assert_eq(read(ends[0], &byte, 1), 1);
    *ret_pipe = ends[0];
    return pid;
}

Test(memory_hold, outlasts_the_process, .timeout = 120)
{
    int file = memfd_create("mapped", 0), from_child, r;
    struct memory_hold *hold = NULL;
    char path[32], byte;
    pid_t pid;

    snprintf(path, sizeof(path), "/proc/self/fd/%d", file);
    pid = start_child(path, &from_child);
    r = memory_hold_new(pid, &hold);
    kill(pid, SIGKILL);
    cr_assert_eq(read(from_child, &byte, 1), 0);
    cr_assert_eq(waitpid(pid, NULL, 0), pid);
    if (r == -EPERM || r == -ENOSYS)
        cr_skip_test("userfaultfd needs root, and a kernel that has it");
    cr_assert_eq(r, 0);
    cr_assert_eq(flock(file, LOCK_EX | LOCK_NB), -1);
    memory_hold_free(hold);
    cr_assert_eq(flock(file, LOCK_EX), 0);
}

Test(memory_hold, of_a_process_that_has_exited_is_refused, .timeout = 120)
{
    struct memory_hold *hold = NULL;
    pid_t pid = fork();
    int r;

    if (pid == 0)
        _exit(0);
    cr_assert_eq(waitid(P_PID, (id_t)pid, &(siginfo_t){0}, WEXITED | WNOWAIT), 0);
    r = memory_hold_new(pid, &hold);
    cr_assert_eq(waitpid(pid, NULL, 0), pid);
    cr_assert(r == -ESRCH || r == -EPERM || r == -ENOSYS, "%d", r);
    cr_assert_eq(memory_hold_new(pid, &hold), -ESRCH);
    cr_assert_null(hold);
}
