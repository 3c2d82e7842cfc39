/* See lock_guard.h. */
#include "ctl/session/lock_guard.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/ctl.h"
#include "ctl/session/ctl_keepalive.h"

enum { CHECK_MS = 20 /* poll's own timeout does not count a suspend of the host */ };

struct order {
    int64_t group; /* 0: the guard is dismissed */
    uint64_t deadline_ns;
};

NORETURN static void guard(int fd)
{
    struct order order = {.deadline_ns = UINT64_MAX};
    sigset_t all;

    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    setsid(); /* What stops or kills the job of conclavectl must not reach it. */
    dup2(fd, STDIN_FILENO);
    closefrom(STDOUT_FILENO);
    while (ctl_lease_clock_ns() < order.deadline_ns) {
        if (poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, CHECK_MS) <= 0)
            continue;
        if (read(STDIN_FILENO, &order, sizeof(order)) != sizeof(order))
            break;
        if (order.group == 0)
            _exit(0);
    }
    if (order.group != 0)
        kill((pid_t)-order.group, SIGKILL);
    _exit(1);
}

void lock_guard_start(struct lock_guard *g)
{
    int pair[2];

    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) < 0 || (g->pid = fork()) < 0)
        ctl_die(CTL_EXIT_ERROR, "cannot start the lock's guard: %s", strerror(errno));
    if (g->pid == 0)
        guard(pair[1]);
    close(pair[1]);
    g->fd = pair[0];
}

bool lock_guard_set(struct lock_guard *g, pid_t group, uint64_t deadline_ns)
{
    const struct order order = {.group = group, .deadline_ns = deadline_ns};

    return send(g->fd, &order, sizeof(order), MSG_NOSIGNAL | MSG_DONTWAIT) == sizeof(order);
}

bool lock_guard_stop(struct lock_guard *g)
{
    int status = 0;

    lock_guard_set(g, 0, 0);
    close(g->fd);
    while (waitpid(g->pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return WIFEXITED(status) && WEXITSTATUS(status) != 0;
}
