/*
 * See lock_job.h. Each acknowledged keep-alive moves the time of SIGKILL, and SIGTERM precedes it by
 * the grace period. Once SIGTERM is sent, a late acknowledgement changes nothing.
 */
#include "ctl/session/lock_job.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/session/ctl_keepalive.h"
#include "ctl/session/lock_guard.h"
#include "ctl/session/place_watch.h"
#include "lib/loop/loop.h"

enum {
    CHECK_MS = 20,
    MARGIN_DIVISOR = 20, /* of the TTL, for the rates of the clocks and for the kill to act */
};

static const int forwarded_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM};

struct forwarder {
    struct job *job;
    struct loop_signal *signal;
    int number;
};

struct job {
    struct ctl *c;
    struct ctl_session *session;
    uint64_t grace_ns, kill_ns;
    struct place_watch *watch;
    struct lock_guard guard;
    struct forwarder forwarders[ARRAY_LEN(forwarded_signals)];
    pid_t pid; /* also of the group */
    bool has_exited, wants_terminal;
    int status;
    int terminal_fd; /* -1: there is none */
};

/* ---- the lock ---- */

static uint64_t latest_kill_ns(const struct job *j)
{
    return ctl_session_valid_until_ns(j->session) - ctl_session_ttl_ns(j->session) / MARGIN_DIVISOR;
}

/* Why the command has to stop; NULL if it may continue. */
static const char *find_loss(struct job *j)
{
    uint64_t now = ctl_lease_clock_ns(), term_ns = j->kill_ns - j->grace_ns;
    const char *loss;

    if (now >= term_ns)
        return "its lease was not renewed in time";
    loss = place_watch_loss(j->watch, term_ns - now);
    if (loss != NULL)
        return loss;
    if (ctl_session_lost(j->session))
        return "its lease has expired or was revoked";
    if (j->kill_ns == latest_kill_ns(j))
        return NULL;
    j->kill_ns = latest_kill_ns(j);
    return lock_guard_set(&j->guard, j->pid, j->kill_ns) ? NULL : "its guard process has ended";
}

/* ---- the process group ---- */

static void signal_group(const struct job *j, int number)
{
    kill(-j->pid, number);
    kill(-j->pid, SIGCONT); /* A stopped process would not act on it. */
}

static void on_signal(void *user)
{
    const struct forwarder *f = user;

    signal_group(f->job, f->number);
}

/* One that is ignored, as under nohup, stays so. */
static void forward_signals(struct job *j)
{
    for (size_t i = 0; i < ARRAY_LEN(forwarded_signals); i++) {
        struct forwarder *f = &j->forwarders[i];
        struct sigaction old;

        *f = (struct forwarder){.job = j, .number = forwarded_signals[i]};
        if (sigaction(f->number, NULL, &old) == 0 && old.sa_handler != SIG_IGN)
            f->signal = loop_signal_new(j->c->loop, f->number, on_signal, f);
    }
}

static bool pass_terminal(const struct job *j, pid_t from, pid_t to)
{
    return j->terminal_fd >= 0 && tcgetpgrp(j->terminal_fd) == from &&
           tcsetpgrp(j->terminal_fd, to) == 0;
}

/* The command gets the terminal only when it needs it, because the rest of a pipeline loses it. */
static void check_command(struct job *j)
{
    int status;

    if (!j->has_exited && waitpid(j->pid, &status, WNOHANG | WUNTRACED) == j->pid) {
        if (!WIFSTOPPED(status)) {
            j->has_exited = true;
            j->status = WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
        } else if (WSTOPSIG(status) == SIGTSTP) {
            kill(-j->pid, SIGCONT); /* The shell would wait for us, with the lock held. */
        } else {
            j->wants_terminal = WSTOPSIG(status) != SIGSTOP;
        }
    }
    if (j->wants_terminal && pass_terminal(j, getpgrp(), j->pid)) {
        j->wants_terminal = false;
        kill(-j->pid, SIGCONT);
    }
}

static void stop_group(struct job *j)
{
    j->kill_ns = MIN(j->kill_ns, ctl_lease_clock_ns() + j->grace_ns);
    lock_guard_set(&j->guard, j->pid, j->kill_ns);
    signal_group(j, SIGTERM);
}

static void wait_for_group(struct job *j)
{
    for (check_command(j); kill(-j->pid, 0) == 0 || errno != ESRCH; check_command(j)) {
        if (ctl_lease_clock_ns() >= j->kill_ns) {
            if (kill(-j->pid, SIGKILL) < 0 && errno == EPERM)
                fputs("Error: the command runs as another user, and cannot be killed\n", stderr);
            else if (!j->has_exited && kill(j->pid, SIGKILL) == 0)
                waitpid(j->pid, NULL, 0);
            return;
        }
        loop_run_once(j->c->loop, CHECK_MS);
    }
}

/* In the command's process, so that it never runs unguarded, whatever happens to its parent. */
static bool report_to_guard(void *user)
{
    struct job *j = user;

    return lock_guard_set(&j->guard, getpid(), j->kill_ns);
}

static bool supervise(struct job *j)
{
    const char *loss = NULL;

    j->terminal_fd = open("/dev/tty", O_RDONLY | O_CLOEXEC);
    signal(SIGTTOU, SIG_IGN); /* to print and to take the terminal back from the background */
    while (loss == NULL && !j->has_exited) {
        loop_run_once(j->c->loop, CHECK_MS);
        check_command(j);
        loss = find_loss(j);
    }
    if (loss != NULL) {
        stop_group(j);
        fprintf(stderr, "Error: the lock is lost: %s; stopping the command\n", loss);
        wait_for_group(j);
    }
    pass_terminal(j, j->pid, getpgrp());
    if (j->terminal_fd >= 0)
        close(j->terminal_fd);
    return loss != NULL;
}

/* The lock may have come during a slow keep-alive, which leaves the command no time. */
static bool wait_for_renewal(struct job *j)
{
    while (!ctl_session_lost(j->session) && !j->watch->is_deleted) {
        j->kill_ns = latest_kill_ns(j);
        if (ctl_lease_clock_ns() + j->grace_ns < j->kill_ns)
            return true;
        if (ctl_lease_clock_ns() >= j->kill_ns + ctl_session_ttl_ns(j->session))
            break;
        loop_run_once(j->c->loop, CHECK_MS);
    }
    return false;
}

int lock_job_run(struct ctl *c, struct ctl_session *s, struct place_watch *watch,
                 const struct lock_job_args *args, bool *ret_is_lost, char **ret_error)
{
    struct job j = {.c = c, .session = s, .watch = watch, .grace_ns = args->grace_ns};

    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would hide the exit statuses. */
    *ret_is_lost = !wait_for_renewal(&j);
    if (*ret_is_lost) {
        fputs("Error: the lock was lost before the command started\n", stderr);
    } else {
        lock_guard_start(&j.guard);
        forward_signals(&j);
        j.pid = ctl_spawn_hooked(args->argv, args->env, args->env_count,
                                 CTL_SPAWN_OWN_GROUP | CTL_SPAWN_TIED,
                                 (struct ctl_spawn_hook){report_to_guard, &j}, ret_error);
        *ret_is_lost = j.pid > 0 && supervise(&j);
        if (lock_guard_stop(&j.guard) && !*ret_is_lost) {
            fputs("Error: the lock is lost: its lease was not renewed in time\n", stderr);
            *ret_is_lost = true;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(j.forwarders); i++)
        loop_signal_free(j.forwarders[i].signal);
    return j.pid < 0 ? -1 : j.status;
}
