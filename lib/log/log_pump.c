#include "lib/log/log_pump.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    PIPE_BYTES = 1 << 20, /* what is logged at once by a process that has a lot to say */
    BUFFER_BYTES = 64 << 10,
    STACK_BYTES = 64 << 10,
    UNFINISHED_MS = 100,      /* a line without an end is copied after that */
    RETRY_MS = 200,           /* a file that cannot be written */
    READER_PATIENCE_MS = 100, /* at the end, for a reader that takes nothing */
    FINISH_MS_MAX = 2000,     /* and for one that takes a little now and then */
    LAST_WORDS_MS = 100,
    FILE_MODE = 0640,
};

struct log_pump {
    int from;
    int to;
    char *path;   /* NULL: a stream */
    bool is_file; /* also a stream may be one */
    int wake;     /* eventfd: the file is to be opened anew */
    pthread_t thread;
    atomic_int trouble, refusal;

    /* the thread's */
    char *data;
    size_t len;
    bool is_torn; /* the last line of the file has no end */
};

ssize_t (*log_pump_write)(int fd, const void *data, size_t len) = write;

int log_file_open(const char *path, mode_t mode)
{
    const int flags = O_CREAT | O_APPEND | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;
    int fd = open(path, O_WRONLY | flags, mode);

    if (fd < 0 && errno == ENXIO)
        fd = open(path, O_RDWR | flags, mode); /* a FIFO whose reader has not come yet */
    return fd < 0 ? -errno : fd;
}

/* ---- on the thread ---- */

/* Does nothing unless somebody has asked for it. */
static void open_anew(struct log_pump *p)
{
    uint64_t ignored;
    int fd;

    if (read(p->wake, &ignored, sizeof(ignored)) < 0)
        return;
    fd = log_file_open(p->path, FILE_MODE);
    if (fd < 0) {
        atomic_store(&p->refusal, -fd);
        return;
    }
    close(p->to);
    p->to = fd;
    p->is_torn = false;
}

/* Whether there is something to read, or nobody left to write it. */
static bool wait_for_input(struct log_pump *p, short events, int timeout_ms)
{
    struct pollfd fds[] = {{.fd = p->from, .events = events}, {.fd = p->wake, .events = POLLIN}};

    if (poll(fds, ARRAY_LEN(fds), timeout_ms) > 0 && fds[1].revents != 0)
        open_anew(p);
    return fds[0].revents != 0;
}

static void copy_to_stream(const struct log_pump *p, const char *data, size_t len)
{
    while (len > 0) {
        ssize_t n = log_pump_write(p->to, data, len);

        if (n >= 0) {
            data += n;
            len -= (size_t)n;
        } else if (errno == EAGAIN) { /* somebody else made it non-blocking */
            poll(&(struct pollfd){.fd = p->to, .events = POLLOUT}, 1, -1);
        } else if (errno != EINTR) {
            return; /* who read it is gone */
        }
    }
}

/* How much of it is written, whole lines only: the rest of one might come behind another process's.
 */
static size_t write_lines(struct log_pump *p, const char *data, size_t len)
{
    const char *end;
    ssize_t n = p->is_torn ? log_pump_write(p->to, "\n", 1) : 0;

    if (n >= 0) {
        p->is_torn = false;
        n = log_pump_write(p->to, data, len);
    }
    atomic_store(&p->trouble, n < 0 ? errno : n < (ssize_t)len ? ENOSPC : 0);
    if (n <= 0 || n == (ssize_t)len)
        return (size_t)MAX(n, 0);
    end = memrchr(data, '\n', (size_t)n);
    p->is_torn = end != data + n - 1;
    return end != NULL ? (size_t)(end + 1 - data) : 0;
}

static void copy_to_file(struct log_pump *p, const char *data, size_t len)
{
    while (len > 0) {
        size_t n;

        /* The last poll is too old: these lines may have been logged after a later request. */
        open_anew(p);
        n = write_lines(p, data, len);
        data += n;
        len -= n;
        if (len > 0 && wait_for_input(p, 0, RETRY_MS))
            return; /* nobody writes any more: the process ends */
    }
}

/* The next bytes to be written at once: whole lines, as many as a pipe takes without mixing them with
 * those of others, or one that is longer. */
static size_t next_piece(const char *data, size_t len, bool with_unfinished)
{
    const char *end = memrchr(data, '\n', MIN(len, (size_t)PIPE_BUF));

    if (end == NULL && len > PIPE_BUF)
        end = memchr(data + PIPE_BUF, '\n', len - PIPE_BUF);
    if (end != NULL)
        return (size_t)(end + 1 - data);
    return with_unfinished || len == BUFFER_BYTES ? len : 0;
}

static void copy(struct log_pump *p, bool with_unfinished)
{
    size_t done = 0, n;

    while ((n = next_piece(p->data + done, p->len - done, with_unfinished)) > 0) {
        if (p->is_file)
            copy_to_file(p, p->data + done, n);
        else
            copy_to_stream(p, p->data + done, n);
        done += n;
    }
    p->len -= done;
    memmove(p->data, p->data + done, p->len);
}

static void *run(void *arg)
{
    struct log_pump *p = arg;
    ssize_t n = 1;

    while (n != 0) {
        bool has_input = wait_for_input(p, POLLIN, p->len > 0 ? UNFINISHED_MS : -1);

        n = has_input ? read(p->from, p->data + p->len, BUFFER_BYTES - p->len) : -1;
        if (n > 0)
            p->len += (size_t)n;
        copy(p, !has_input || n == 0);
    }
    return NULL;
}

/* ---- start and end ---- */

/* The message of a failed assertion is on its way when the process is about to end. Unlike
 * abort(), a sender such as systemd's watchdog does not repeat the signal. */
static void on_abort(int signum)
{
    nanosleep(&(struct timespec){.tv_nsec = LAST_WORDS_MS * 1000000L}, NULL);
    signal(signum, SIG_DFL);
    raise(signum);
}

static void pump_free(struct log_pump *p)
{
    if (p->from >= 0)
        close(p->from);
    if (p->wake >= 0)
        close(p->wake);
    if (p->path != NULL && p->to >= 0)
        close(p->to);
    free(p->path);
    free(p->data);
    free(p);
}

/* No signal is for this thread; SIGTTOU, for one, would stop the process in the background of a
 * terminal. */
static int start_thread(struct log_pump *p)
{
    sigset_t all, old;
    pthread_attr_t attr;
    int r;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    pthread_attr_init(&attr);
    pthread_attr_setstacksize(&attr, STACK_BYTES);
    r = pthread_create(&p->thread, &attr, run, p);
    pthread_attr_destroy(&attr);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    return -r;
}

static int start(struct log_pump *p, struct log_pump **ret, int *ret_fd)
{
    int ends[2] = {-1, -1}, r = 0;

    p->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (p->wake < 0 || pipe2(ends, O_CLOEXEC) < 0)
        r = -errno;
    p->from = ends[0];
    if (r == 0)
        r = start_thread(p);
    if (r < 0) {
        if (ends[1] >= 0)
            close(ends[1]);
        pump_free(p);
        return r;
    }
    (void)fcntl(ends[1], F_SETPIPE_SZ, PIPE_BYTES); /* a user has a limit for all of them */
    fcntl(ends[1], F_SETFL, O_NONBLOCK);
    signal(SIGABRT, on_abort);
    *ret = p;
    *ret_fd = ends[1];
    return 0;
}

static struct log_pump *pump_new(int to)
{
    struct log_pump *p = xcalloc(1, sizeof(*p));
    struct stat st;

    p->to = to;
    p->is_file = fstat(to, &st) == 0 && S_ISREG(st.st_mode);
    p->data = xmalloc(BUFFER_BYTES);
    return p;
}

int log_pump_to_stream(int to, struct log_pump **ret, int *ret_fd)
{
    return start(pump_new(to), ret, ret_fd);
}

int log_pump_to_file(const char *path, struct log_pump **ret, int *ret_fd)
{
    int to = log_file_open(path, FILE_MODE);
    struct log_pump *p;

    if (to < 0)
        return to;
    p = pump_new(to);
    p->path = xstrdup(path);
    p->is_file = true;
    return start(p, ret, ret_fd);
}

void log_pump_reopen(struct log_pump *p)
{
    (void)eventfd_write(p->wake, 1);
}

int log_pump_trouble(const struct log_pump *p)
{
    return atomic_load(&p->trouble);
}

int log_pump_take_refusal(struct log_pump *p)
{
    return atomic_exchange(&p->refusal, 0);
}

bool log_pump_finish(struct log_pump *p)
{
    struct pollfd reader = {.fd = p->path == NULL ? p->to : -1, .events = POLLOUT};
    struct timespec t;

    for (int ms = 0; ms < FINISH_MS_MAX; ms += READER_PATIENCE_MS) {
        if (p->path == NULL && poll(&reader, 1, READER_PATIENCE_MS) <= 0)
            return false;
        clock_gettime(CLOCK_MONOTONIC, &t);
        t.tv_nsec += READER_PATIENCE_MS * 1000000L;
        t.tv_sec += t.tv_nsec / 1000000000;
        t.tv_nsec %= 1000000000;
        if (pthread_clockjoin_np(p->thread, NULL, CLOCK_MONOTONIC, &t) == 0) {
            pump_free(p);
            return true;
        }
    }
    return false;
}
