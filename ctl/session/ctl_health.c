/* See ctl_health.h. */
#include "ctl/session/ctl_health.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include "ctl/ctl.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

struct ctl_health {
    struct ctl_health_args args;
    struct loop_timer *timer; /* the timeout while a check runs, otherwise the interval */
    pid_t pid;                /* 0: no check runs */
    enum { HEALTH_UNKNOWN, HEALTH_PASSING, HEALTH_FAILING } state;
};

/* failure: NULL if the check has passed. */
static void finish(struct ctl_health *h, const char *failure)
{
    if (failure != NULL && h->state != HEALTH_FAILING)
        fprintf(stderr, "register %s: the check failed: %s\n", h->args.key, failure);
    h->state = failure == NULL ? HEALTH_PASSING : HEALTH_FAILING;
    h->pid = 0;
    loop_timer_start(h->timer, h->args.interval_ms, 0);
}

static void start(struct ctl_health *h)
{
    const char *argv[] = {"/bin/sh", "-c", h->args.command, NULL};
    CLEANUP(freep) char *error = NULL;

    h->pid = ctl_spawn(
        argv, NULL, 0,
        CTL_SPAWN_NO_INPUT | CTL_SPAWN_NO_OUTPUT | CTL_SPAWN_OWN_GROUP | CTL_SPAWN_TIED, &error);
    if (h->pid < 0)
        finish(h, error);
    else
        loop_timer_start(h->timer, h->args.timeout_ms, 0);
}

static void on_timer(void *user)
{
    struct ctl_health *h = user;

    if (h->pid == 0) {
        start(h);
        return;
    }
    kill(-h->pid, SIGKILL);
    finish(h, "no result within --check-timeout");
}

struct ctl_health *ctl_health_new(struct loop *loop, const struct ctl_health_args *args)
{
    struct ctl_health *h = xcalloc(1, sizeof(*h));

    h->args = *args;
    h->timer = loop_timer_new(loop, "health check", on_timer, h);
    loop_timer_start(h->timer, 0, 0);
    return h;
}

void ctl_health_free(struct ctl_health *h)
{
    if (h == NULL)
        return;
    if (h->pid != 0)
        kill(-h->pid, SIGKILL);
    loop_timer_free(h->timer);
    free(h);
}

void ctl_health_child_exited(struct ctl_health *h, pid_t pid, int status)
{
    CLEANUP(freep) char *failure = NULL;

    if (pid != h->pid)
        return;
    if (WIFSIGNALED(status))
        failure = ctl_signal_text(WTERMSIG(status));
    else if (WEXITSTATUS(status) != 0)
        failure = xasprintf("exit status %d", WEXITSTATUS(status));
    finish(h, failure);
}

bool ctl_health_is_passing(const struct ctl_health *h)
{
    return h->state == HEALTH_PASSING;
}
