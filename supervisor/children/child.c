/*
 * The life of one child. Two things are easy to get wrong here and are done in one place each: the
 * order fork - wait - fork (child_handle moves to BACKOFF only after waitpid), and the last words
 * of a process (the channel is drained after it ended, before its exit is judged).
 *
 * Back-off: a process that had been up is started again at once, because most deaths are single
 * events; one that fails again soon, or never came up, waits 100 ms and twice as long each time, up
 * to 5 s, give or take a fifth. Ten seconds of being up forgive everything. What is logged of it is
 * decided in deaths.c.
 *
 * Watchdog: a PING is due from the fork on. A daemon that loads data cannot respond meanwhile, so only
 * the seconds in which it stands still count against it. Each start that is killed doubles the time
 * for the next one, so that a start which is merely slow succeeds in the end.
 */
#include "supervisor/children/child.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/activity.h"
#include "supervisor/children/conf_fd.h"
#include "supervisor/children/deaths.h"
#include "supervisor/listen.h"
#include "supervisor/systemd/send_text.h"

enum {
    BACKOFF_MS_MIN = 100,
    BACKOFF_MS_MAX = 5000,
    REPAIR_MS_MAX = 500,
    FORGIVE_MS = 10000,
    LOOP_FAILURES = 6, /* The five restarts before it are quick: together they wait 1.5 s. */
    PROBATION_MS = 2500,
    HUNG_SECONDS = 3,
    LOOP_HANGS = 2, /* Each costs clients seconds, unlike a crash. */
    START_DOUBLINGS_MAX = 6,
    LOST_CONTROL_MS = 1000, /* a process that closed its channel is on its way out, or useless */
    MESSAGE_BYTES_MAX = 4096,
    MESSAGES_PER_TURN_MAX = 64,
    NONSENSE_LOGGED_MAX = 10, /* per life of the process */
    USAGE_STATUS = 2,
};

enum child_event { EVENT_START, EVENT_UP, EVENT_EXIT, EVENT_STOP };

struct child {
    struct child_args args;
    char *name;
    char *path;
    enum child_state state;
    pid_t pid; /* 0: none */
    uint64_t generation;
    struct buf conf; /* with which this life began */
    int control_fd;  /* -1: none */
    struct loop_io *control_io;
    struct loop_timer *timer; /* BACKOFF: retry; else: SIGKILL */

    bool listens;    /* in this life */
    bool listened;   /* in the one before */
    bool is_blocked; /* it has said so in this life */
    bool was_ready;  /* in this life */
    bool ever_ready; /* in any */
    uint64_t started_ms, ready_at_ms;
    bool quiet;            /* this life logs nothing */
    unsigned int failures; /* since it was last forgiven */
    uint64_t delay_ms;     /* of the last BACKOFF */
    struct deaths deaths;
    int wait_status;

    uint64_t ping;         /* number of the last PING */
    uint64_t ping_seconds; /* turns of the watch since it was sent; 0: answered */
    bool is_busy;          /* it has announced that its next answer may take any time */
    bool ever_listened;
    bool is_silent;            /* since it or a predecessor left a PING unanswered for too long */
    bool was_hung;             /* the watchdog has killed this life */
    unsigned int hangs;        /* lives that listened and then hung, since one has lasted */
    unsigned int hung_starts;  /* in a row */
    uint64_t answered_seconds; /* in this life, since it listens */
    uint64_t still_seconds;    /* without a response or any activity */
    uint64_t cpu_ns;           /* for activity_has_ceased */
    unsigned int nonsense;
    char *status;
    char *slot; /* of the last SLOT, unless a STATUS followed */
    char *fatal;
};

static const char *const state_names[] = {"down", "starting", "ready", "stopping", "backing off"};

static const bool allowed_moves[5][5] = {
    [CHILD_DOWN] = {[CHILD_STARTING] = true, [CHILD_BACKOFF] = true},
    [CHILD_STARTING] = {[CHILD_READY] = true, [CHILD_STOPPING] = true, [CHILD_BACKOFF] = true},
    [CHILD_READY] = {[CHILD_STOPPING] = true, [CHILD_BACKOFF] = true},
    [CHILD_STOPPING] = {[CHILD_DOWN] = true},
    [CHILD_BACKOFF] = {[CHILD_STARTING] = true, [CHILD_DOWN] = true, [CHILD_BACKOFF] = true},
};

static void child_move(struct child *c, enum child_state to)
{
    assert(allowed_moves[c->state][to]);
    c->state = to;
}

static void set_text(char **slot, const char *text)
{
    free(*slot);
    *slot = text != NULL ? xstrdup(text) : NULL;
}

/* ---- the control channel ---- */

static void close_control(struct child *c)
{
    loop_io_free(c->control_io);
    c->control_io = NULL;
    if (c->control_fd >= 0)
        close(c->control_fd);
    c->control_fd = -1;
}

/* False: the child does not read its channel. Nobody waits for room. */
static bool send_text(struct child *c, const char *text, int fd)
{
    return c->control_fd >= 0 && send_text_packet(c->control_fd, text, fd) == 0;
}

static void nonsense(struct child *c, const char *text)
{
    if (c->nonsense++ < NONSENSE_LOGGED_MAX)
        log_warn("%s (pid %ld) sent the unknown control message \"%.64s\"", c->name, (long)c->pid,
                 text);
}

static void child_handle(struct child *c, enum child_event event);

/* The time that its start took does not count against it from here on. */
static void note_listening(struct child *c)
{
    c->listens = c->ever_listened = true;
    c->is_silent = false;
    c->ping_seconds = 0;
}

static void on_message(struct child *c, char *text, size_t len)
{
    uint64_t n;
    char *end;

    text[len] = '\0';
    for (size_t i = 0; i < len; i++) { /* it may end up in a log line */
        if ((unsigned char)text[i] < 0x20 || text[i] == 0x7f)
            text[i] = ' ';
    }
    if (strcmp(text, "READY") == 0) {
        if (c->state == CHILD_STARTING)
            child_handle(c, EVENT_UP);
        else if (c->state != CHILD_STOPPING)
            nonsense(c, text);
    } else if (strcmp(text, "BLOCKED") == 0) {
        c->is_blocked = true;
        c->args.ops->on_change(c->args.user, c);
    } else if (strcmp(text, "LISTENING") == 0) {
        note_listening(c);
        c->args.ops->on_change(c->args.user, c);
    } else if (strncmp(text, "STATUS ", 7) == 0) {
        set_text(&c->status, text + 7);
        set_text(&c->slot, NULL);
        c->args.ops->on_change(c->args.user, c);
    } else if (strncmp(text, "SLOT ", 5) == 0) {
        set_text(&c->slot, text + 5);
        c->args.ops->on_change(c->args.user, c);
    } else if (strncmp(text, "PONG ", 5) == 0) {
        n = strtoull(text + 5, &end, 10);
        if (*end != '\0' || end == text + 5 || n > c->ping)
            nonsense(c, text);
        else if (n == c->ping)
            c->ping_seconds = 0;
        c->is_busy = false;
        c->is_silent = c->is_silent && (c->ping_seconds > 0 || !c->listens);
    } else if (strcmp(text, "BUSY") == 0) {
        c->is_busy = true;
    } else if (strcmp(text, "HANDED-OVER") == 0) {
        c->args.ops->on_handed_over(c->args.user, c);
    } else if (strncmp(text, "ROLE ", 5) == 0 && (end = strchr(text + 5, ' ')) != NULL) {
        *end = '\0';
        c->args.ops->on_role(c->args.user, c, text + 5, end + 1);
    } else if (strncmp(text, "FATAL ", 6) == 0) {
        set_text(&c->fatal, text + 6);
    } else {
        nonsense(c, text);
    }
}

/* Reads what is there, bounded. False at the end of the channel. */
static bool read_control(struct child *c, size_t limit)
{
    char text[MESSAGE_BYTES_MAX + 1];

    for (size_t i = 0; i < limit && c->control_fd >= 0; i++) {
        struct iovec iov = {.iov_base = text, .iov_len = MESSAGE_BYTES_MAX};
        struct msghdr msg = {.msg_iov = &iov, .msg_iovlen = 1}; /* descriptors sent are dropped */
        ssize_t n = recvmsg(c->control_fd, &msg, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);

        /* A child that exits with a message unread causes a reset, ahead of its last words. */
        if (n < 0 && (errno == EINTR || errno == ECONNRESET))
            continue;
        if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
            return true;
        if (n <= 0)
            return false;
        if ((msg.msg_flags & MSG_TRUNC) != 0 && strncmp(text, "STATUS ", 7) != 0 &&
            strncmp(text, "FATAL ", 6) != 0) {
            text[n] = '\0';
            nonsense(c, text);
            continue;
        }
        on_message(c, text, (size_t)n);
    }
    return true;
}

static void on_control(void *user, unsigned int events)
{
    struct child *c = user;

    if (read_control(c, MESSAGES_PER_TURN_MAX))
        return;
    /* Its exit normally follows at once; if not, a process nobody can talk to is of no use. */
    close_control(c);
    if (c->state != CHILD_STOPPING)
        loop_timer_start(c->timer, LOST_CONTROL_MS, 0);
}

/* ---- starting a process ---- */

struct launch {
    char **argv;
    size_t argc;
    int *fds; /* to keep open */
    size_t fd_count;
};

static void launch_add(struct launch *l, char *arg, int fd)
{
    if (arg != NULL) {
        l->argv = xreallocarray(l->argv, l->argc + 2, sizeof(*l->argv));
        l->argv[l->argc++] = arg;
        l->argv[l->argc] = NULL;
    }
    if (fd >= 0) {
        l->fds = xreallocarray(l->fds, l->fd_count + 1, sizeof(*l->fds));
        l->fds[l->fd_count++] = fd;
    }
}

static void launch_fini(struct launch *l)
{
    for (size_t i = 0; i < l->argc; i++)
        free(l->argv[i]);
    free(l->argv);
    free(l->fds);
}

/* In the forked process, of which this is the only thread. No way back. */
NORETURN static void become(const char *path, int program_fd, const struct launch *l)
{
    static const int to_default[] = {SIGPIPE, SIGCHLD, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    static const char *const manager_variables[] = {"NOTIFY_SOCKET", "WATCHDOG_USEC",
                                                    "WATCHDOG_PID",  "LISTEN_FDS",
                                                    "LISTEN_PID",    "LISTEN_FDNAMES"};
    sigset_t none;
    int null;

    /* Ctrl-C in a terminal reaches the whole process group; stopping has an order, so only the
     * supervisor may hear it. */
    setpgid(0, 0);
    /* what the service manager told this process is not for its children */
    for (size_t i = 0; i < ARRAY_LEN(manager_variables); i++)
        unsetenv(manager_variables[i]);
    /* When a library's function is looked up at its first call, all registers are saved on the
     * stack: parts of what was copied last, which may have been a password. */
    setenv("LD_BIND_NOW", "1", 1);
    sigemptyset(&none);
    for (size_t i = 0; i < ARRAY_LEN(to_default); i++)
        signal(to_default[i], SIG_DFL);
    sigprocmask(SIG_SETMASK, &none, NULL);
    null = open("/dev/null", O_RDONLY);
    if (null > 0) {
        dup2(null, STDIN_FILENO);
        close(null);
    }
    for (size_t i = 0; i < l->fd_count; i++)
        fcntl(l->fds[i], F_SETFD, 0);
    fexecve(program_fd, l->argv, environ);
    if (errno == ENOENT) /* a script, such as a wrapper for a debugger, needs its path */
        execv(path, l->argv);
    _exit(DEATHS_EXEC_FAILED);
}

static int spawn(struct child *c)
{
    CLEANUP(launch_fini) struct launch l = {0};
    CLEANUP(closep) int conf_fd = -1;
    CLEANUP(closep) int far_fd = -1;
    int pair[2];
    pid_t pid;

    assert(c->pid == 0);
    c->started_ms = loop_clock_ns() / 1000000;
    c->quiet = deaths_is_pause(&c->deaths, c->started_ms);
    c->conf.len = 0;
    c->generation = c->args.ops->fill_conf(c->args.user, c, &c->conf);
    conf_fd = conf_fd_make(buf_bytes(&c->conf));
    if (conf_fd < 0)
        return conf_fd;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) < 0)
        return -errno;
    c->control_fd = pair[0];
    far_fd = pair[1];
    fcntl(c->control_fd, F_SETFL, O_NONBLOCK);

    launch_add(&l, xstrdup(c->path), -1);
    launch_add(&l, xasprintf("--conf-fd=%d", conf_fd), conf_fd);
    launch_add(&l, xasprintf("--control-fd=%d", far_fd), far_fd);
    for (size_t i = 0; i < c->args.listeners->count; i++) {
        const struct listener *s = &c->args.listeners->items[i];

        if (strcmp(s->daemon, c->args.name) == 0)
            launch_add(&l, xasprintf("--listen-fd=%d:%s", s->fd, s->url), s->fd);
    }
    launch_add(&l, NULL, c->args.inherited_fd);

    pid = fork();
    if (pid < 0) {
        int r = -errno;

        close_control(c);
        return r;
    }
    if (pid == 0)
        become(c->path, c->args.program_fd, &l);
    c->pid = pid;
    c->control_io = loop_io_new(c->args.loop, "child control", c->control_fd, on_control, c);
    loop_io_set(c->control_io, LOOP_READ);
    c->listened = c->listens;
    c->was_ready = c->listens = c->is_blocked = false;
    c->ping_seconds = c->answered_seconds = 0;
    c->is_busy = c->was_hung = false;
    c->nonsense = 0;
    set_text(&c->status, NULL);
    set_text(&c->slot, NULL);
    set_text(&c->fatal, NULL);
    log_debug("%s: started, pid %ld, generation %" PRIu64, c->name, (long)pid, c->generation);
    return 0;
}

/* ---- the state machine ---- */

static bool exited_with(const struct child *c, enum daemon_exit status)
{
    return WIFEXITED(c->wait_status) && WEXITSTATUS(c->wait_status) == (int)status &&
           c->fatal != NULL;
}

static uint64_t next_delay_ms(struct child *c)
{
    uint64_t delay;

    if (c->was_ready && c->failures == 0) {
        c->failures = 1;
        return 0;
    }
    c->failures = MAX(c->failures, 1U);
    delay = (uint64_t)BACKOFF_MS_MIN << MIN(c->failures - 1, 10U);
    /* A repair takes several restarts, and has its own back-off. */
    delay = MIN(delay, exited_with(c, DAEMON_EXIT_RESTART) ? REPAIR_MS_MAX : BACKOFF_MS_MAX);
    c->failures++;
    return delay - delay / 5 + prng_below(c->args.prng, delay / 5 * 2 + 1);
}

static void enter_backoff(struct child *c)
{
    c->delay_ms = next_delay_ms(c);
    child_move(c, CHILD_BACKOFF);
    loop_timer_start(c->timer, c->delay_ms, 0);
    log_debug("%s: starting again in %" PRIu64 " ms", c->name, c->delay_ms);
}

static void enter_starting(struct child *c)
{
    int r = spawn(c);

    if (r < 0) {
        log_error("%s: cannot start %s: %s", c->name, c->path, strerror(-r));
        c->was_ready = false;
        enter_backoff(c);
        return;
    }
    child_move(c, CHILD_STARTING);
}

/* After everybody has decided what follows from it. */
static void tell_end(struct child *c, pid_t pid)
{
    CLEANUP(freep) char *how = NULL;

    if (c->state == CHILD_BACKOFF && exited_with(c, DAEMON_EXIT_RESTART)) {
        log_warn("%s restarts: %s", c->name, c->fatal);
    } else if (c->state == CHILD_BACKOFF) {
        deaths_add(&c->deaths, &(struct death){.name = c->name,
                                               .pid = pid,
                                               .wait_status = c->wait_status,
                                               .last_words = c->fatal,
                                               .was_quiet = c->quiet,
                                               .was_hung = c->was_hung,
                                               .now_ms = loop_clock_ns() / 1000000,
                                               .delay_ms = c->delay_ms});
    } else if (WIFEXITED(c->wait_status) && WEXITSTATUS(c->wait_status) == 0) {
        log_info("%s stopped", c->name);
    } else {
        how = deaths_describe(c->wait_status, c->fatal);
        log_warn("%s (pid %ld) %s", c->name, (long)pid, how);
    }
}

/* True: the supervisor was told to give up, so no restart. */
static bool gives_up(struct child *c)
{
    bool refused_to_start = !c->ever_ready && WIFEXITED(c->wait_status);

    if (refused_to_start && WEXITSTATUS(c->wait_status) == USAGE_STATUS) {
        c->args.ops->on_fatal(c->args.user, c, "it does not understand how it was started");
        return true;
    }
    if (c->fatal == NULL)
        return false;
    if (WIFEXITED(c->wait_status) && WEXITSTATUS(c->wait_status) == DAEMON_EXIT_DISPLACED) {
        c->args.ops->on_displaced(c->args.user, c, c->fatal);
        return true;
    }
    if (exited_with(c, DAEMON_EXIT_RESTART))
        return false;
    if (exited_with(c, DAEMON_EXIT_CORRUPT)) {
        c->args.ops->on_corrupt(c->args.user, c, c->fatal);
        return true;
    }
    if (exited_with(c, DAEMON_EXIT_REMOVED)) {
        c->args.ops->on_removed(c->args.user, c, c->fatal);
        return true;
    }
    if ((refused_to_start && WEXITSTATUS(c->wait_status) == 1) ||
        exited_with(c, DAEMON_EXIT_NO_VOTE)) {
        c->args.ops->on_fatal(c->args.user, c, c->fatal);
        return true;
    }
    return false;
}

static void child_handle(struct child *c, enum child_event event)
{
    enum child_state before = c->state;
    pid_t pid = c->pid;

    switch (event) {
    case EVENT_START:
        if (c->state == CHILD_DOWN || c->state == CHILD_BACKOFF)
            enter_starting(c);
        break;
    case EVENT_UP:
        assert(c->state == CHILD_STARTING);
        note_listening(c);
        c->was_ready = c->ever_ready = true;
        c->ready_at_ms = loop_clock_ns() / 1000000;
        child_move(c, CHILD_READY);
        if (!deaths_is_row(&c->deaths))
            log_info("%s is ready (pid %ld)", c->name, (long)c->pid);
        break;
    case EVENT_EXIT:
        loop_timer_stop(c->timer);
        close_control(c);
        c->pid = 0;
        if (c->state == CHILD_STOPPING) {
            child_move(c, CHILD_DOWN);
            break;
        }
        enter_backoff(c);
        if (gives_up(c) && c->state == CHILD_BACKOFF) {
            loop_timer_stop(c->timer);
            child_move(c, CHILD_DOWN);
        }
        break;
    case EVENT_STOP:
        if (c->state == CHILD_BACKOFF) {
            loop_timer_stop(c->timer);
            child_move(c, CHILD_DOWN);
        } else if (c->state == CHILD_STARTING || c->state == CHILD_READY) {
            /* End of file says the same, more urgently. The last words can still be read. */
            if (!send_text(c, "STOP", -1) && c->control_fd >= 0)
                shutdown(c->control_fd, SHUT_WR);
            loop_timer_start(c->timer, c->args.stop_ms, 0);
            child_move(c, CHILD_STOPPING);
        }
        break;
    }
    if (c->state != before)
        c->args.ops->on_change(c->args.user, c);
    if (event == EVENT_EXIT)
        tell_end(c, pid);
}

static void on_timer(void *user)
{
    struct child *c = user;

    if (c->state == CHILD_BACKOFF) {
        child_handle(c, EVENT_START);
    } else if (c->pid != 0) {
        log_warn("%s (pid %ld) %s; killing it", c->name, (long)c->pid,
                 c->state == CHILD_STOPPING ? "did not exit in time"
                                            : "closed its control channel");
        child_kill(c);
    }
}

/* ---- for the supervisor ---- */

struct child *child_new(const struct child_args *args)
{
    struct child *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    c->path = xstrdup(args->path);
    c->name = args->index == 0 ? xstrdup(args->name) : xasprintf("%s %zu", args->name, args->index);
    c->control_fd = -1;
    c->timer = loop_timer_new(args->loop, "child", on_timer, c);
    return c;
}

void child_free(struct child *c)
{
    if (c == NULL)
        return;
    assert(c->pid == 0);
    close_control(c);
    loop_timer_free(c->timer);
    free(c->name);
    free(c->path);
    buf_fini(&c->conf);
    free(c->status);
    free(c->slot);
    free(c->fatal);
    deaths_fini(&c->deaths);
    free(c);
}

void child_start(struct child *c)
{
    child_handle(c, EVENT_START);
}

void child_stop(struct child *c)
{
    child_handle(c, EVENT_STOP);
}

void child_kill(struct child *c)
{
    if (c->pid != 0)
        kill(c->pid, SIGKILL); /* reaches a stopped process too */
}

void child_hand_over(struct child *c)
{
    if (!send_text(c, "HANDOVER", -1))
        c->args.ops->on_handed_over(c->args.user, c);
}

void child_reload(struct child *c, struct bytes conf)
{
    CLEANUP(buf_fini) struct buf whole = BUF_INIT;
    CLEANUP(closep) int fd = -1;

    if (c->state != CHILD_READY && c->state != CHILD_STARTING)
        return; /* its next start takes the new values anyway */
    /* Later lines win. Settings that the supervisor has overridden since the start keep their old
     * values, or the daemon would ask for a restart. */
    buf_append_bytes(&whole, buf_bytes(&c->conf));
    buf_append_bytes(&whole, conf);
    fd = conf_fd_make(buf_bytes(&whole));
    if (fd < 0 || !send_text(c, "RELOAD", fd))
        log_warn("%s: cannot send it the new settings", c->name);
}

void child_reopen_log(struct child *c)
{
    (void)send_text(c, "REOPEN-LOG", -1);
}

void child_reap(struct child *c)
{
    pid_t r;

    if (c->pid == 0)
        return;
    r = waitpid(c->pid, &c->wait_status, WNOHANG);
    if (r != c->pid)
        return;
    /* a sender can be ahead by what the socket buffer holds; the bound is against one that passed
     * its end to somebody who still writes */
    (void)read_control(c, 4096);
    child_handle(c, EVENT_EXIT);
}

/* It has been up for long enough. */
static void forgive(struct child *c, uint64_t now_ms)
{
    c->failures = 0;
    deaths_end(&c->deaths, c->name, now_ms);
}

/* A gatewayd that listens has started, although it is not ready without a leader. */
static bool has_started(const struct child *c)
{
    return c->args.loads_data ? c->state == CHILD_READY : child_listens(c);
}

static void kill_hung(struct child *c)
{
    log_error("%s (pid %ld) has not responded for %" PRIu64 " s%s; killing it", c->name,
              (long)c->pid, c->ping_seconds - 1, has_started(c) ? "" : " while starting");
    if (!c->was_hung && has_started(c))
        c->hangs++;
    else if (!c->was_hung)
        c->hung_starts++;
    c->was_hung = c->is_silent = true;
    c->ping_seconds = 1;
    child_kill(c);
}

/* The first turn after a PING only takes the CPU time, and counts in any case. */
static bool has_stood_still(struct child *c)
{
    if (c->args.standstill_ms == 0 || !has_started(c) || c->is_busy)
        return false;
    c->still_seconds =
        activity_has_ceased(c->pid, &c->cpu_ns) && c->ping_seconds > 1 ? c->still_seconds + 1 : 1;
    return c->still_seconds * 1000 >= c->args.standstill_ms;
}

/* Counted in turns, not in time: a supervisor that was itself stopped blames nobody. */
static void on_unanswered(struct child *c)
{
    bool may_block = c->is_busy || (c->args.loads_data && !has_started(c));
    unsigned int doublings =
        has_started(c) ? 0 : MIN(c->hung_starts, (unsigned int)START_DOUBLINGS_MAX);
    bool is_still = has_stood_still(c);

    if (may_block && !activity_has_ceased(c->pid, &c->cpu_ns))
        c->ping_seconds = 1;
    else if ((c->ping_seconds++ * 1000) >> doublings >= c->args.watchdog_ms || is_still)
        kill_hung(c);
    else if (c->ping_seconds > HUNG_SECONDS && c->ever_listened)
        c->is_silent = true;
}

/* Only the time in which it responds speaks for it. */
static void on_answered(struct child *c, uint64_t now_ms)
{
    if (!has_started(c) || c->was_hung)
        return;
    c->hung_starts = 0;
    if (++c->answered_seconds * 1000 >= FORGIVE_MS)
        c->hangs = 0;
    if (c->state == CHILD_READY && c->failures > 0 && now_ms - c->ready_at_ms >= FORGIVE_MS)
        forgive(c, now_ms);
}

void child_watch(struct child *c)
{
    uint64_t now_ms = loop_clock_ns() / 1000000;
    char text[32];

    if (c->pid != 0 && c->quiet && now_ms - c->started_ms >= FORGIVE_MS) {
        c->quiet = false;
        c->args.ops->on_settled(c->args.user, c);
    }
    if (c->state != CHILD_STARTING && c->state != CHILD_READY)
        return;
    if (c->ping_seconds > 0) {
        on_unanswered(c);
        return;
    }
    on_answered(c, now_ms);
    snprintf(text, sizeof(text), "PING %" PRIu64, ++c->ping);
    (void)send_text(c, text, -1);
    c->ping_seconds = 1;
}

enum child_state child_state(const struct child *c)
{
    return c->state;
}

bool child_listens(const struct child *c)
{
    return c->state == CHILD_READY || (c->state == CHILD_STARTING && c->listens);
}

bool child_is_blocked(const struct child *c)
{
    return c->state == CHILD_STARTING && c->is_blocked;
}

bool child_has_failed(const struct child *c)
{
    bool is_on_probation = c->listened && loop_clock_ns() / 1000000 - c->started_ms < PROBATION_MS;

    if (c->is_silent || c->hangs >= LOOP_HANGS)
        return true;
    return c->failures >= LOOP_FAILURES && (is_on_probation || !child_listens(c));
}

const char *child_state_name(const struct child *c)
{
    return state_names[c->state];
}

const char *child_name(const struct child *c)
{
    return c->name;
}

const char *child_kind(const struct child *c)
{
    return c->args.name;
}

size_t child_index(const struct child *c)
{
    return c->args.index;
}

uint64_t child_generation(const struct child *c)
{
    return c->generation;
}

bool child_is_quiet(const struct child *c)
{
    return c->quiet;
}

const char *child_restart_slot(const struct child *c)
{
    return c->pid != 0 ? c->slot : NULL;
}

const char *child_status(const struct child *c)
{
    if (c->state == CHILD_BACKOFF && c->fatal != NULL)
        return c->fatal;
    return c->status != NULL ? c->status : "";
}
