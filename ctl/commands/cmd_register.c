/*
 * register: runs a program, and wants its key present while the program runs and the health check
 * passes. The cluster has no say in the program's life, except by refusing the first registration.
 *
 * Signals arrive by a signalfd, which names their sender: a terminal's Ctrl-C has reached the
 * program already, and many programs take a second one as an order to abort.
 */
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/session/ctl_health.h"
#include "ctl/session/ctl_registration.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

#define TTL_S_MAX INT64_C(9000000000) /* the limit of a lease */
#define SECOND_NS INT64_C(1000000000)

struct service {
    struct ctl *c;
    const char *key;
    struct ctl_registration *registration;
    struct ctl_health *health; /* NULL: no check, or stopping */
    struct loop_io *signals;
    int signal_fd;
    pid_t program; /* 0: none, or it has exited */
    int exit_status;
    bool is_stopping, is_refused;
};

static void stop(struct service *s)
{
    s->is_stopping = true;
    ctl_health_free(s->health);
    s->health = NULL;
}

/* As process 1 of a container, this also collects orphans. */
static void collect_children(struct service *s)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
        if (pid == s->program) {
            s->program = 0;
            s->exit_status = WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
            stop(s);
        } else if (s->health != NULL) {
            ctl_health_child_exited(s->health, pid, status);
        }
    }
}

static void on_signals(void *user, unsigned int events)
{
    struct service *s = user;
    struct signalfd_siginfo info;

    while (read(s->signal_fd, &info, sizeof(info)) == (ssize_t)sizeof(info)) {
        int signum = (int)info.ssi_signo;
        bool is_from_keyboard =
            info.ssi_code == SI_KERNEL && (signum == SIGINT || signum == SIGQUIT);

        if (signum == SIGCHLD) {
            collect_children(s);
            continue;
        }
        if (signum == SIGTERM || signum == SIGINT)
            stop(s);
        if (s->program != 0 && !(is_from_keyboard && getpgid(s->program) == getpgrp()))
            kill(s->program, signum);
    }
}

static void take_signals(struct service *s, bool has_program)
{
    static const int only_forwarded[] = {SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2};
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGCHLD);
    for (size_t i = 0; has_program && i < ARRAY_LEN(only_forwarded); i++)
        sigaddset(&set, only_forwarded[i]);
    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard exit statuses. */
    sigprocmask(SIG_BLOCK, &set, NULL);
    s->signal_fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    if (s->signal_fd < 0)
        ctl_die(CTL_EXIT_ERROR, "cannot receive signals: %s", strerror(errno));
    s->signals = loop_io_new(s->c->loop, "signals", s->signal_fd, on_signals, s);
    loop_io_set(s->signals, LOOP_READ);
}

static void serve(struct service *s)
{
    while (!s->is_stopping || s->program != 0) {
        const char *refusal = ctl_registration_refusal(s->registration);

        if (refusal != NULL && !s->is_stopping) {
            fprintf(stderr, "Error: cannot register %s: %s\n", s->key, refusal);
            s->is_refused = true;
            stop(s);
            if (s->program != 0)
                kill(s->program, SIGTERM);
            continue;
        }
        ctl_registration_want(s->registration,
                              !s->is_stopping &&
                                  (s->health == NULL || ctl_health_is_passing(s->health)));
        loop_run_once(s->c->loop, 1000);
    }
}

static void deregister(struct service *s)
{
    uint64_t deadline_ns = loop_clock_ns() + s->c->command_ns;

    ctl_registration_want(s->registration, false);
    while (ctl_registration_has_lease(s->registration) && loop_clock_ns() < deadline_ns)
        loop_run_once(s->c->loop, 100);
    if (ctl_registration_has_lease(s->registration))
        fprintf(stderr, "register %s: cannot remove the key; it expires with its lease\n", s->key);
}

static void validate_duration(const struct ctl_args *a, const char *flag)
{
    if (ctl_args_int(a, flag) <= 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "--%s must be positive", flag);
    if (ctl_args_given(a, flag) && !ctl_args_given(a, "check"))
        ctl_die(CTL_EXIT_BAD_ARGS, "--%s needs --check", flag);
}

static int64_t parse_ttl(const char *text)
{
    CLEANUP(freep) char *not_number = NULL;
    CLEANUP(freep) char *not_duration = NULL;
    int64_t ttl_s = 0, ns;

    if (ctl_parse_int(text, 10, &ttl_s, &not_number) != 0 &&
        ctl_parse_duration(text, &ns, &not_duration) == 0 && ns % SECOND_NS == 0)
        ttl_s = ns / SECOND_NS;
    if (ttl_s < 1 || ttl_s > TTL_S_MAX)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "--ttl must be 1 to %" PRId64 " whole seconds, such as 10, 10s or 2m", TTL_S_MAX);
    return ttl_s;
}

/* A "--" may also stand before a key or a value that begins with a dash. */
static void validate(const struct ctl_args *a)
{
    bool lacks_value = a->argc < 2 || (a->dash < 2 && *a->argv[a->dash] != '-');

    if (lacks_value || (a->argc > 2 && a->dash != 2))
        ctl_die(CTL_EXIT_BAD_ARGS, "register takes a key and a value, and a program after --");
    if (a->argc == 2 && a->dash == 2)
        ctl_die(CTL_EXIT_BAD_ARGS, "no program follows --");
    if (*a->argv[0] == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "the key is empty");
    if (ctl_args_flag(a, "check")->is_repeated)
        ctl_die(CTL_EXIT_BAD_ARGS, "--check is given more than once; join the commands with &&");
    if (ctl_args_given(a, "check") && *ctl_args_string(a, "check") == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "--check is empty");
    validate_duration(a, "check-interval");
    validate_duration(a, "check-timeout");
}

static int run_register(struct ctl *c, struct ctl_args *a)
{
    struct service s = {.c = c};
    char *error = NULL;

    validate(a);
    s.key = a->argv[0];
    s.registration =
        ctl_registration_new(c, s.key, a->argv[1], parse_ttl(ctl_args_string(a, "ttl")));
    take_signals(&s, a->argc > 2);
    if (a->argc > 2)
        s.program = ctl_spawn(a->argv + 2, NULL, 0, CTL_SPAWN_TIED, &error);
    if (s.program < 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error);
    if (ctl_args_given(a, "check"))
        s.health = ctl_health_new(
            c->loop,
            &(struct ctl_health_args){
                .key = s.key,
                .command = ctl_args_string(a, "check"),
                .interval_ms = loop_ms_from_ns((uint64_t)ctl_args_int(a, "check-interval")),
                .timeout_ms = loop_ms_from_ns((uint64_t)ctl_args_int(a, "check-timeout"))});
    serve(&s);
    deregister(&s);
    ctl_registration_free(s.registration);
    loop_io_free(s.signals);
    close(s.signal_fd);
    return s.is_refused ? CTL_EXIT_ERROR : s.exit_status;
}

static const struct ctl_flag register_flags[] = {
    CTL_STRING("ttl", "10s", "how long the key outlives a crash of this process or its host"),
    CTL_STRING("check", "", "shell command that exits with status 0 while the service is healthy"),
    {.name = "check-interval",
     .type = CTL_FLAG_DURATION,
     .initial = "1s",
     .usage = "pause between checks"},
    {.name = "check-timeout",
     .type = CTL_FLAG_DURATION,
     .initial = "3s",
     .usage = "a check that takes longer is killed and has failed"},
    CTL_FLAGS_END};
const struct ctl_command cmd_register = {
    .use = "register [options] <key> <value> [-- program arg1 arg2 ...]",
    .summary = "Keep a key present while a service runs and is healthy",
    .description =
        "The key is removed when the program exits, the check fails, or SIGTERM or SIGINT arrives.\n"
        "It is registered again after an outage or a deletion. Signals are forwarded to the\n"
        "program, and its exit status is returned.",
    .flags = register_flags,
    .run = run_register,
    .needs_whole_name = true};
