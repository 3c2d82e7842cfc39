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
#include "lib/client/ctl_watch.h"
#include "ctl/session/lock_guard.h"
#include "lib/loop/loop.h"

enum {
    CHECK_MS = 20,
    MARGIN_DIVISOR = 20, /* of the TTL, for the rates of the clocks and for the kill to act */
};
#define LOOKUP_NS UINT64_C(1000000000)

static const int forwarded_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM};

struct forwarder {
    struct job *job;
    struct loop_signal *signal;
    int number;
};

struct job {
    struct ctl *c;
    struct ctl_session *session;
    const struct ctl_place *place;
    uint64_t grace_ns, kill_ns;
    struct ctl_watch *watch;
    bool is_deleted, has_watch_ended;
    uint64_t next_lookup_ns;
    struct lock_guard guard;
    struct forwarder forwarders[ARRAY_LEN(forwarded_signals)];
    pid_t pid; /* also of the group */
    bool has_exited, wants_terminal;
    int status;
    int terminal_fd; /* -1: there is none */
};

/* ---- the lock ---- */

static void on_response(void *user, const Etcdserverpb__WatchResponse *r)
{
    struct job *j = user;

    for (size_t i = 0; i < r->n_events; i++)
        j->is_deleted |= r->events[i]->type == MVCCPB__EVENT__EVENT_TYPE__DELETE;
}

static void on_ended(void *user, const char *message)
{
    struct job *j = user;

    j->has_watch_ended = true;
}

static void watch_key(struct job *j, int64_t known_revision)
{
    ctl_watch_free(j->watch);
    j->has_watch_ended = false;
    j->watch = ctl_watch_new(j->c->loop, j->c->client,
                             &(struct ctl_watch_args){.key = ctl_data(j->place->key),
                                                      .revision = known_revision + 1,
                                                      .on_response = on_response,
                                                      .on_ended = on_ended,
                                                      .user = j});
}

/* A compaction ends a watch that reconnects, and hides what it has missed. False: the key may not
 * be read any more, so its deletion would go unnoticed. */
static bool look_key_up(struct job *j, uint64_t timeout_ns)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const Etcdserverpb__RangeResponse *r;
    ProtobufCMessage *answer = NULL;

    request.key = ctl_data(j->place->key);
    if (grpc_channel_unary(j->c->client, &etcd_method_range, &request.base, timeout_ns, &answer,
                           &error) != 0)
        return error.code != GRPC_PERMISSION_DENIED;
    r = (const void *)answer;
    j->is_deleted |= r->n_kvs == 0 || r->kvs[0]->create_revision != j->place->create_revision;
    watch_key(j, r->header != NULL ? r->header->revision : 0);
    ctl_answer_free(answer);
    return true;
}

static uint64_t latest_kill_ns(const struct job *j)
{
    return ctl_session_valid_until_ns(j->session) - ctl_session_ttl_ns(j->session) / MARGIN_DIVISOR;
}

/* Why the command has to stop; NULL if it may continue. */
static const char *find_loss(struct job *j)
{
    uint64_t now = ctl_lease_clock_ns(), term_ns = j->kill_ns - j->grace_ns;

    if (now >= term_ns)
        return "its lease was not renewed in time";
    if (j->has_watch_ended && now >= j->next_lookup_ns) {
        j->next_lookup_ns = now + LOOKUP_NS;
        if (!look_key_up(j, MIN(LOOKUP_NS, term_ns - now)))
            return "its key may no longer be read";
    }
    if (j->is_deleted)
        return "its key was deleted";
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
    while (!ctl_session_lost(j->session) && !j->is_deleted) {
        j->kill_ns = latest_kill_ns(j);
        if (ctl_lease_clock_ns() + j->grace_ns < j->kill_ns)
            return true;
        if (ctl_lease_clock_ns() >= j->kill_ns + ctl_session_ttl_ns(j->session))
            break;
        loop_run_once(j->c->loop, CHECK_MS);
    }
    return false;
}

int lock_job_run(struct ctl *c, struct ctl_session *s, const struct ctl_place *place,
                 const struct lock_job_args *args, bool *ret_is_lost, char **ret_error)
{
    struct job j = {.c = c, .session = s, .place = place, .grace_ns = args->grace_ns};

    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would hide the exit statuses. */
    watch_key(&j, place->header_revision);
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
    ctl_watch_free(j.watch);
    return j.pid < 0 ? -1 : j.status;
}
