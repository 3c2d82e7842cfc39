/*
 * Connections that nng makes, for versions before 1.7. Their descriptors are found: every process
 * can look at its own, and knows which path each is connected to. A caller is waited for with nng's
 * callback, on one of its threads.
 */
#include "lib/ipc/ipc_nng.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct ipc_maker {
    struct ipc_maker_args args;
    nng_stream_listener *listener; /* one of them is NULL */
    nng_stream_dialer *dialer;
    nng_aio *accepting;
    bool posted; /* `accepting` is with nng, or done and not looked at */
    atomic_bool accepted;
};

/* ---- the descriptor ---- */

enum {
    FOUND = 1,                 /* a socket's priority after that; unix sockets have no use for it */
    DESCRIPTORS_MAX = 1 << 20, /* of a process, unless fs.nr_open was raised */
};

static int socket_option(int fd, int option)
{
    int value;

    return getsockopt(fd, SOL_SOCKET, option, &value, &(socklen_t){sizeof(value)}) == 0 ? value
                                                                                        : -1;
}

/* A connection of our path, on our side of it. */
static bool is_new_stream(const struct ipc_maker *m, int fd)
{
    struct sockaddr_un a = {0};
    socklen_t len = sizeof(a);

    if (socket_option(fd, SO_DOMAIN) != AF_UNIX || socket_option(fd, SO_ACCEPTCONN) != 0 ||
        socket_option(fd, SO_PRIORITY) == FOUND)
        return false;
    return (m->listener != NULL ? getsockname(fd, (struct sockaddr *)&a, &len)
                                : getpeername(fd, (struct sockaddr *)&a, &len)) == 0 &&
           strncmp(a.sun_path, m->args.address.sun_path, sizeof(a.sun_path)) == 0;
}

/* Nobody posts what nng's poller could complete, but it would be woken by a hang-up all the time
 * until our loop has come to it. No other poller knows this descriptor. */
static void leave_poller(int fd, int end)
{
    int poller = 0;

    while (poller < end && epoll_ctl(poller, EPOLL_CTL_DEL, fd, NULL) != 0)
        poller++;
}

/* Of the stream that was just made: a duplicate, or negative errno. The kernel gives out the lowest
 * free number, so this does not take long. */
static int find_descriptor(const struct ipc_maker *m)
{
    int end = (int)MIN(sysconf(_SC_OPEN_MAX), (long)DESCRIPTORS_MAX), fd = 0;

    while (fd < end && !is_new_stream(m, fd))
        fd++;
    if (fd == end || setsockopt(fd, SOL_SOCKET, SO_PRIORITY, &(int){FOUND}, sizeof(int)) != 0)
        return -ENOTCONN;
    leave_poller(fd, end);
    fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
    return fd >= 0 ? fd : -errno;
}

/* ---- connections ---- */

/* On an nng thread. */
static void on_accepted(void *user)
{
    struct ipc_maker *m = user;

    atomic_store_explicit(&m->accepted, true, memory_order_release);
    loop_wake_send(m->args.wake);
}

static int accept_caller(struct ipc_maker *m, nng_stream **ret)
{
    int r;

    if (!m->posted) {
        m->posted = true;
        atomic_store_explicit(&m->accepted, false, memory_order_relaxed);
        nng_stream_listener_accept(m->listener, m->accepting);
    }
    if (!atomic_load_explicit(&m->accepted, memory_order_acquire))
        return -EAGAIN;
    m->posted = false;
    r = ipc_errno_of(nng_aio_result(m->accepting));
    if (r == 0)
        *ret = nng_aio_get_output(m->accepting, 0);
    return r;
}

/* A listener does not notice a datagram socket, which gets another error from it. */
static bool is_absent(const struct sockaddr_un *address)
{
    CLEANUP(closep) int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    return fd >= 0 && connect(fd, (const struct sockaddr *)address, sizeof(*address)) != 0 &&
           (errno == ENOENT || errno == ECONNREFUSED);
}

static int dial(struct ipc_maker *m, nng_stream **ret)
{
    int r;

    /* After a failed dial, nng's poller spins until another thread has closed the socket. */
    if (is_absent(&m->args.address))
        return -ECONNREFUSED;
    nng_stream_dialer_dial(m->dialer, m->args.trying->nng);
    r = ipc_aio_tried(m->args.trying);
    if (r == 0)
        *ret = nng_aio_get_output(m->args.trying->nng, 0);
    return r;
}

static int found_next(struct ipc_maker *m, struct ipc_conn *ret)
{
    nng_stream *stream;
    int r = m->listener != NULL ? accept_caller(m, &stream) : dial(m, &stream);

    if (r != 0)
        return r;
    r = find_descriptor(m);
    if (r < 0) {
        nng_stream_free(stream);
        return r;
    }
    *ret = (struct ipc_conn){stream, r};
    return 0;
}

/* A caller may come while it is cancelled. */
static void found_settle(struct ipc_maker *m)
{
    nng_stream *stream;

    if (!m->posted)
        return;
    nng_aio_cancel(m->accepting);
    nng_aio_wait(m->accepting);
    m->posted = false;
    stream = nng_aio_get_output(m->accepting, 0);
    if (stream == NULL)
        return;
    close(find_descriptor(m)); /* so that nobody finds it later */
    nng_stream_free(stream);
}

/* ---- life ---- */

static void found_close(struct ipc_maker *m)
{
    if (m == NULL)
        return;
    found_settle(m);
    nng_stream_listener_free(m->listener);
    nng_stream_dialer_free(m->dialer);
    nng_aio_free(m->accepting);
    free(m);
}

static int listen_at(struct ipc_maker *m, const char *url)
{
    int r = nng_stream_listener_alloc(&m->listener, url);

    if (r == 0)
        r = nng_stream_listener_set_int(m->listener, NNG_OPT_IPC_PERMISSIONS, 0600);
    return r != 0 ? r : nng_stream_listener_listen(m->listener);
}

static int found_open(const struct ipc_maker_args *args, struct ipc_maker **ret)
{
    struct ipc_maker *m = xcalloc(1, sizeof(*m));
    CLEANUP(freep) char *url = xasprintf("ipc://%s", args->address.sun_path);
    int r;

    m->args = *args;
    r = nng_aio_alloc(&m->accepting, on_accepted, m);
    if (r == 0)
        r = args->listen ? listen_at(m, url) : nng_stream_dialer_alloc(&m->dialer, url);
    if (r != 0) {
        found_close(m);
        return ipc_errno_of(r);
    }
    *ret = m;
    return 0;
}

const struct ipc_maker_ops ipc_found = {found_open, found_close, found_next, found_settle};
