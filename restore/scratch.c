/*
 * See scratch.h. A run can end on any thread, as when LevelDB finds the disk full, or by a signal.
 * Only another process can clean up after all of these, and be sure that nothing writes any more.
 */
#include "restore/scratch.h"

#include <errno.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"

/* Passes the blocked `signals` on to the child, and returns its status. */
static int wait_for(pid_t child, const sigset_t *signals)
{
    int status = W_EXITCODE(1, 0);

    while (waitpid(child, &status, WNOHANG) == 0) {
        int number = sigwaitinfo(signals, NULL);

        if (number > 0 && number != SIGCHLD)
            (void)kill(child, number);
    }
    return status;
}

NORETURN static void end_like(int status, const sigset_t *mask)
{
    if (WIFSIGNALED(status)) {
        (void)setrlimit(RLIMIT_CORE,
                        &(struct rlimit){0}); /* The child's core is the one to keep. */
        (void)signal(WTERMSIG(status), SIG_DFL);
        (void)sigprocmask(SIG_SETMASK, mask, NULL);
        (void)raise(WTERMSIG(status));
    }
    _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 1);
}

int scratch_guard(const char *dir)
{
    static const int numbers[] = {SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
    pid_t parent = getpid(), child;
    sigset_t signals, before;
    int status, e;

    sigemptyset(&signals);
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        sigaddset(&signals, numbers[i]);
    (void)signal(SIGCHLD, SIG_DFL); /* If it is ignored, the child's status is lost. */
    (void)sigprocmask(SIG_BLOCK, &signals, &before);
    child = fork();
    if (child > 0) {
        status = wait_for(child, &signals);
        if (status != 0)
            tree_remove(dir);
        end_like(status, &before);
    }
    e = child < 0 ? -errno : 0;
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    if (child == 0 && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent))
        _exit(1);
    return e;
}
