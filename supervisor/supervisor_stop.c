/*
 * Stops the children in order, after a signal or when the member's directories have been replaced.
 *
 * First, leadership is handed over while everything still works. That step has a time limit,
 * because a cluster in trouble may have no member to take over. Then the gatewayds finish the
 * requests in flight, then stored stops, whose responses they needed, and then raftd. A child that
 * misses its deadline is killed, which only costs time at the next start.
 */
#include "supervisor/supervisor_internal.h"

#include <signal.h>
#include <stdlib.h>
#include <systemd/sd-daemon.h>
#include <termios.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "supervisor/children/child.h"
#include "supervisor/children/daemons.h"
#include "supervisor/systemd/notify.h"

static unsigned int step_of(const struct child *c)
{
    return daemon_kind_find(child_kind(c))->step;
}

static void stop_step(struct supervisor *sv)
{
    for (size_t i = 0; i < sv->child_count; i++)
        if (step_of(sv->children[i]) == sv->step)
            child_stop(sv->children[i]);
}

/* Some of this step or a later one still run; *ret_now: some of this one. */
static bool are_left(const struct supervisor *sv, bool *ret_now)
{
    bool left = false;

    *ret_now = false;
    for (size_t i = 0; i < sv->child_count; i++) {
        const struct child *c = sv->children[i];

        if (step_of(c) < sv->step || child_state(c) == CHILD_DOWN)
            continue;
        left = true;
        *ret_now = *ret_now || step_of(c) == sv->step;
    }
    return left;
}

static void enter_phase(struct supervisor *sv, enum phase phase)
{
    sv->phase = phase;
    switch (phase) {
    case PHASE_RUNNING:
        break;
    case PHASE_HANDING_OVER:
        loop_timer_start(sv->phase_timer,
                         1000 + 2 * settings_u64(sv->args.settings, "election-timeout"), 0);
        child_hand_over(sv->leader);
        break;
    case PHASE_STOPPING:
        loop_timer_stop(sv->phase_timer);
        stop_step(sv);
        break;
    case PHASE_DONE:
        loop_stop(sv->loop);
        break;
    }
}

/* Goes on as far as the children allow. */
void supervisor_advance(struct supervisor *sv)
{
    bool now;

    if (sv->phase != PHASE_STOPPING)
        return;
    while (are_left(sv, &now)) {
        if (now)
            return;
        sv->step++;
        stop_step(sv);
    }
    enter_phase(sv, PHASE_DONE);
}

void supervisor_stop_now(struct supervisor *sv)
{
    if (sv->phase <= PHASE_HANDING_OVER) {
        enter_phase(sv, PHASE_STOPPING);
        supervisor_advance(sv);
    }
}

void supervisor_on_phase_timeout(void *user)
{
    struct supervisor *sv = user;

    if (sv->phase == PHASE_HANDING_OVER) {
        log_warn("leadership was not handed over in time; stopping anyway");
        supervisor_stop_now(sv);
    }
}

static const char *signal_name(int signum) /* as etcd has them */
{
    return signum == SIGTERM ? "terminated" : signum == SIGHUP ? "hangup" : "interrupt";
}

void supervisor_on_stop_signal(struct supervisor *sv, int signum)
{
    if (sv->end.starts_again) {
        sv->end.starts_again = false;
        sv->end.signal = signum;
        sv->signal_at_ns = loop_clock_ns();
    }
    if (sv->phase != PHASE_RUNNING) {
        if (loop_clock_ns() - sv->signal_at_ns < IMPATIENCE_NS)
            return; /* timeout(1) and shells signal the process and then its group */
        log_warn("received signal %d again, killing the remaining daemons", signum);
        for (size_t i = 0; i < sv->child_count; i++) {
            child_stop(sv->children[i]);
            child_kill(sv->children[i]);
        }
        supervisor_stop_now(sv);
        return;
    }
    sv->signal_at_ns = loop_clock_ns();
    log_info("received %s signal, shutting down...", signal_name(signum));
    sv->end.signal = signum;
    notify_manager("STOPPING=1");
    if (sv->leader != NULL && child_state(sv->leader) == CHILD_READY)
        enter_phase(sv, PHASE_HANDING_OVER);
    else
        supervisor_stop_now(sv);
}

void supervisor_on_sigterm(void *user)
{
    supervisor_on_stop_signal(user, SIGTERM);
}

void supervisor_on_sigint(void *user)
{
    supervisor_on_stop_signal(user, SIGINT);
}

/* The start began on an empty mount point, where a promoted standby runs as a proxy. A restart finds a log, so it cannot bootstrap. */
static bool has_disk_arrived(const struct supervisor *sv)
{
    return (sv->role == ROLE_PROXY || (!sv->told_ready && !sv->args.datadir->is_born)) &&
           datadir_has_log(sv->args.datadir);
}

/* An orderly stop would write to whatever is at the paths now, so the daemons are killed. */
void supervisor_end_displaced(struct supervisor *sv)
{
    if (sv->phase == PHASE_RUNNING)
        sv->end.exit_status = has_disk_arrived(sv) ? EXIT_FAILURE : DAEMON_EXIT_DISPLACED;
    for (size_t i = 0; i < sv->child_count; i++)
        child_kill(sv->children[i]);
    supervisor_stop_now(sv);
    for (size_t i = 0; i < sv->child_count; i++)
        child_stop(sv->children[i]);
}

/* raftd and stored check their own files, but a restarted daemon would create new ones. */
void supervisor_check_directories(struct supervisor *sv)
{
    const char *path;

    if (sv->phase != PHASE_RUNNING || sv->args.datadir->path == NULL || sv->role != sv->next_role)
        return;
    path = datadir_displaced(sv->args.datadir);
    /* A proxy may have moved its former WAL aside. */
    if (path == NULL ||
        (sv->role == ROLE_PROXY && (path != sv->args.datadir->path || !has_disk_arrived(sv))))
        return;
    if (sv->role == ROLE_PROXY)
        log_error("%s was replaced, and now holds a member's data; start this host again", path);
    else
        log_error("%s " DAEMON_DISPLACED_TEXT, path);
    supervisor_end_displaced(sv);
}
