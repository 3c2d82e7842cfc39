/*
 * The shape all daemons share. The order of a life is daemon_main, top to bottom.
 *
 * A daemon dies with its supervisor: the kernel kills it then (die_with_supervisor), also when it is
 * busy or stopped, so that who kills `conclave` finds ports and data directory free as after the end
 * of one process.
 *
 * A supervisor that lives and closes the control channel has given up talking to this daemon. The
 * loop reads end of file and stops the daemon properly. A thread that does nothing else waits for
 * the same hangup and ends the process a little later, whatever the loop is doing: recovery in
 * init, or stuck.
 */
#include "lib/daemon/daemon_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>
#include "lib/daemon/confine.h"
#include "lib/daemon/oom_score.h"
#include "lib/daemon/quiet.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/process/processors.h"
#include "lib/util/xmalloc.h"

enum {
    LOG_LOOK_MS = 1000,     /* for lines that were lost */
    SLOW_CALLBACK_MS = 100, /* an election timeout is ten times that */
};

/* ---- process ---- */

/*
 * The signal comes when the thread that forked us ends: the supervisor forks on its main thread,
 * whose end is that of the process. It is asked for here and not before exec, which forgets it for a
 * program with capabilities. A supervisor that died before that has left its end of the channel.
 */
static void die_with_supervisor(const struct daemon *d)
{
    struct pollfd p = {.fd = d->control_fd, .events = POLLRDHUP};

    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0)
        return; /* the end of the control channel is left */
    if (poll(&p, 1, 0) > 0 && (p.revents & (POLLRDHUP | POLLHUP)) != 0)
        _exit(EXIT_SUCCESS);
}

static void raise_descriptor_limit(void)
{
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur != limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_NOFILE, &limit);
    }
}

static void set_up_process(const struct daemon *d)
{
    sigset_t none;

    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    if (d->control_fd >= 0) {
        /* A terminal sends Ctrl-C to the whole group, a service manager SIGTERM: the order of
         * stopping is the supervisor's business. */
        signal(SIGINT, SIG_IGN);
        signal(SIGTERM, SIG_IGN);
    }
    raise_descriptor_limit();
    oom_score_lower("/proc/self/oom_score_adj");
}

static void on_slow(void *user, const char *name, uint64_t took_ns)
{
    const struct daemon *d = user;

    if (!d->stopped) /* the last thing a daemon does delays nobody: it may close its files there */
        log_warn("%s blocked the event loop for %" PRIu64 " ms", name, took_ns / 1000000);
}

/* ---- control channel ---- */

void daemon_begin_stop(struct daemon *d)
{
    if (d->stopping)
        return;
    d->stopping = true;
    if (d->info->stop != NULL)
        d->info->stop(d->state);
    else
        daemon_stopped(d);
}

static void on_log_timer(void *user)
{
    log_tell_trouble();
}

static void on_stop_signal(void *user)
{
    struct daemon *d = user;

    log_info("signal received, stopping");
    daemon_begin_stop(d);
}

/* ---- a life ---- */

static int run(struct daemon *d)
{
    int r;

    d->loop = loop_new();
    if (d->loop == NULL) {
        log_error("no descriptors left for the event loop");
        return -EMFILE;
    }
    /* With less than two processors, polling takes its time from the sender of the next input. */
    loop_set_busy_poll(d->loop, processors_usable() >= 2000 ? d->common.busy_poll_ns : 0);
    loop_set_slow_handler(d->loop, SLOW_CALLBACK_MS * UINT64_C(1000000), on_slow, d);
    d->quiet = daemon_quiet_new(d->loop);
    d->log_timer = loop_timer_new(d->loop, "log", on_log_timer, d);
    loop_timer_start_chore(d->log_timer, LOG_LOOK_MS);
    if (d->control_fd >= 0) {
        daemon_set_up_control(d);
    } else {
        d->sigterm = loop_signal_new(d->loop, SIGTERM, on_stop_signal, d);
        d->sigint = loop_signal_new(d->loop, SIGINT, on_stop_signal, d);
    }
    r = d->info->init != NULL ? d->info->init(d->state, d) : 0;
    loop_update_now(d->loop);
    if (r == 0 && d->info->start != NULL)
        r = d->info->start(d->state, d);
    if (r == 0)
        loop_run(d->loop);
    if (d->info->fini != NULL)
        d->info->fini(d->state);
    if (r != 0)
        return r; /* half of the handles may still exist: the process ends, so the loop stays */
    daemon_quiet_free(d->quiet);
    loop_timer_free(d->log_timer);
    loop_io_free(d->control_io);
    loop_signal_free(d->sigterm);
    loop_signal_free(d->sigint);
    loop_free(d->loop);
    return 0;
}

int daemon_main(const struct daemon_info *info, int argc, char **argv)
{
    CLEANUP(freep) char *unconfined = NULL;
    struct daemon *d;
    int r;

    prctl(PR_SET_NAME, info->name); /* before Linux 6.14, fexecve names a process by a number */
    xmalloc_tune();
    d = xcalloc(1, sizeof(*d));
    d->info = info;
    d->conf_fd = -1;
    d->control_fd = -1;
    list_init(&d->control_queue);
    r = daemon_parse_options(d, argc, argv);
    if (r >= 0) {
        free(d);
        return r;
    }
    if (d->control_fd >= 0)
        die_with_supervisor(d);
    d->conf = xcalloc(1, info->conf_size);
    d->state = xcalloc(1, info->state_size);
    if (daemon_first_conf(d) < 0)
        return EXIT_FAILURE;
    set_up_process(d);
    unconfined = daemon_confine(info, d->conf, d->common.log_outputs);
    daemon_set_up_log(d);
    if (unconfined != NULL)
        log_info("%s", unconfined);
    r = run(d);
    if (r != 0) {
        log_error("exiting after an error: %s", r < 0 ? strerror(-r) : "see above");
        log_finish();
        return EXIT_FAILURE;
    }
    log_finish();
    if (info->conf != NULL)
        conf_fini(info->conf, d->conf);
    conf_fini(daemon_common_fields, &d->common);
    while (!list_empty(&d->control_queue))
        free(LIST_ENTRY(list_pop_front(&d->control_queue), struct control_packet, node));
    free(d->conf);
    free(d->state);
    if (d->control_fd < 0)
        free(d); /* else the watching thread has it until the process ends */
    return EXIT_SUCCESS;
}

struct loop *daemon_loop(struct daemon *d)
{
    return d->loop;
}

const void *daemon_conf(const struct daemon *d)
{
    return d->conf;
}

const struct daemon_common *daemon_common(const struct daemon *d)
{
    return &d->common;
}

size_t daemon_listen_count(const struct daemon *d)
{
    return d->listen_count;
}

int daemon_listen_fd(const struct daemon *d, size_t i, const char **ret_url)
{
    assert(i < d->listen_count);
    if (ret_url != NULL)
        *ret_url = d->listen_urls[i];
    return d->listen_fds[i];
}

void daemon_listening(struct daemon *d)
{
    daemon_control_send(d, "LISTENING");
}

void daemon_blocked(struct daemon *d)
{
    if (!d->is_blocked)
        daemon_control_send(d, "BLOCKED");
    d->is_blocked = true;
}

void daemon_ready(struct daemon *d)
{
    if (d->ready)
        return;
    d->ready = true;
    log_debug("ready");
    daemon_control_send(d, "READY");
}

void daemon_status(struct daemon *d, const char *fmt, ...)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    char status[256];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(status, sizeof(status), fmt, ap);
    va_end(ap);
    buf_appendf(&text, "STATUS %s", status);
    buf_append_u8(&text, '\0');
    daemon_control_send(d, (const char *)text.data);
}

void daemon_restart_slot(struct daemon *d, size_t place, size_t count)
{
    CLEANUP(freep) char *text = xasprintf("SLOT %zu/%zu", place, count);

    daemon_control_send(d, text);
}

void daemon_change_role(struct daemon *d, const char *role, const char *cluster)
{
    CLEANUP(freep) char *text = xasprintf("ROLE %s %s", role, cluster);

    daemon_control_send(d, text);
}

void daemon_busy(struct daemon *d)
{
    daemon_control_send(d, "BUSY");
}

void daemon_handed_over(struct daemon *d)
{
    daemon_control_send(d, "HANDED-OVER");
}

void daemon_stopped(struct daemon *d)
{
    d->stopped = true;
    loop_stop(d->loop);
}

static NORETURN void exit_with_reason(struct daemon *d, int status, const char *reason)
{
    char text[CONTROL_BYTES_MAX];

    snprintf(text, sizeof(text), "FATAL %.4000s", reason);
    /* The supervisor logs it with what follows. Past the queue, which is the loop thread's. */
    if (d->control_fd < 0 || daemon_control_try_send(d, text, strlen(text)) != 0)
        log_write(LOG_LEVEL_PANIC, "%s", reason);
    log_finish();
    _exit(status);
}

void daemon_fatal(struct daemon *d, const char *fmt, ...)
{
    char reason[CONTROL_BYTES_MAX];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(reason, sizeof(reason), fmt, ap);
    va_end(ap);
    exit_with_reason(d, EXIT_FAILURE, reason);
}

void daemon_exit(struct daemon *d, enum daemon_exit status, const char *fmt, ...)
{
    char reason[CONTROL_BYTES_MAX];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(reason, sizeof(reason), fmt, ap);
    va_end(ap);
    exit_with_reason(d, (int)status, reason);
}

void daemon_displaced(struct daemon *d, const char *path)
{
    exit_with_reason(d, DAEMON_EXIT_DISPLACED, xasprintf("%s " DAEMON_DISPLACED_TEXT, path));
}
