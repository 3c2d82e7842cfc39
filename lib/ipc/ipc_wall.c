/*
 * One end of a link behind calls that never block: its one byte stream of nng, and what makes the
 * next one (ipc_nng.h).
 *
 * nng completes an operation on its own threads: what the kernel does not do at once passes its
 * poller and one of its task threads before the loop hears of it, three wake-ups instead of one. So
 * sending and receiving are only tried (ipc_aio.c), and when to try again the loop learns from the
 * kernel, by the descriptor of the stream.
 */
#include "lib/ipc/ipc_internal.h"

#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/ipc/ipc_nng.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct ipc_wall {
    struct loop *loop;
    const char *name;
    ipc_wall_cb on_ready;
    void *user;

    const struct ipc_maker_ops *maker_ops;
    struct ipc_maker_args maker_args;
    struct ipc_maker *maker; /* NULL: a listener that waits for its directory */
    struct ipc_aio trying;   /* under way within a call only */
    struct loop_wake *wake;

    struct ipc_conn conn; /* .stream NULL: no connection */
    struct loop_io *io;
};

/* ---- connections ---- */

static void on_io(void *user, unsigned int events)
{
    struct ipc_wall *w = user;

    w->on_ready(w->user, events);
}

static void on_wake(void *user)
{
    struct ipc_wall *w = user;

    w->on_ready(w->user, 0);
}

void ipc_wall_wake(struct ipc_wall *w)
{
    loop_wake_send(w->wake);
}

void ipc_wall_disconnect(struct ipc_wall *w)
{
    if (w->conn.stream == NULL)
        return;
    loop_io_free(TAKE(w->io));
    close(w->conn.fd);
    nng_stream_close(w->conn.stream);
    nng_stream_free(TAKE(w->conn.stream)); /* on a thread of nng */
}

int ipc_wall_connect(struct ipc_wall *w)
{
    struct ipc_conn conn;
    int r = w->maker != NULL ? w->maker_ops->next(w->maker, &conn) : -ENOENT;

    if (r < 0)
        return r;
    ipc_wall_disconnect(w);
    w->conn = conn;
    w->io = loop_io_new(w->loop, w->name, conn.fd, on_io, w);
    loop_io_set(w->io, LOOP_READ);
    return 0;
}

void ipc_wall_settle(struct ipc_wall *w)
{
    if (w->maker != NULL)
        w->maker_ops->settle(w->maker);
}

/* ---- bytes ---- */

ssize_t ipc_wall_recv(struct ipc_wall *w, void *data, size_t len)
{
    int r;

    nng_aio_set_iov(w->trying.nng, 1, &(nng_iov){data, len});
    nng_stream_recv(w->conn.stream, w->trying.nng);
    r = ipc_aio_tried(&w->trying);
    return r != 0 ? r : (ssize_t)nng_aio_count(w->trying.nng);
}

ssize_t ipc_wall_send(struct ipc_wall *w, const void *data, size_t len)
{
    int r;

    nng_aio_set_iov(w->trying.nng, 1, &(nng_iov){(void *)(uintptr_t)data, len});
    nng_stream_send(w->conn.stream, w->trying.nng);
    r = ipc_aio_tried(&w->trying);
    loop_io_set(w->io, r == -EAGAIN ? LOOP_READ | LOOP_WRITE : LOOP_READ);
    return r != 0 ? r : (ssize_t)nng_aio_count(w->trying.nng);
}

/* ---- descriptors, which nng cannot pass ---- */

union descriptor_message {
    struct cmsghdr header;
    uint8_t room[CMSG_SPACE(sizeof(int))];
};

ssize_t ipc_wall_send_descriptor(struct ipc_wall *w, struct bytes data, int fd)
{
    union descriptor_message control = {.room = {0}};
    struct iovec iov = {(void *)(uintptr_t)data.data, data.len};
    struct msghdr m = {.msg_iov = &iov,
                       .msg_iovlen = 1,
                       .msg_control = &control,
                       .msg_controllen = sizeof(control)};
    ssize_t n;

    control.header = (struct cmsghdr){
        .cmsg_len = CMSG_LEN(sizeof(fd)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    memcpy(control.room + CMSG_LEN(0), &fd, sizeof(fd));
    n = sendmsg(w->conn.fd, &m, MSG_DONTWAIT | MSG_NOSIGNAL);
    return n < 0 ? -errno : n;
}

int ipc_wall_peek_descriptor(struct ipc_wall *w)
{
    union descriptor_message control;
    struct iovec iov = {&(uint8_t){0}, 1};
    struct msghdr m = {.msg_iov = &iov,
                       .msg_iovlen = 1,
                       .msg_control = &control,
                       .msg_controllen = CMSG_LEN(sizeof(int))}; /* the padding would fit two */
    int fd;

    if (recvmsg(w->conn.fd, &m, MSG_PEEK | MSG_DONTWAIT | MSG_CMSG_CLOEXEC) < 0)
        return errno == EAGAIN ? -EAGAIN : -ENOENT; /* the read will report it */
    if (m.msg_controllen < CMSG_LEN(sizeof(fd)) || control.header.cmsg_type != SCM_RIGHTS)
        return (m.msg_flags & MSG_CTRUNC) != 0 ? -EMFILE : -ENOENT;
    memcpy(&fd, control.room + CMSG_LEN(0), sizeof(fd));
    return fd;
}

/* ---- life ---- */

static int open_maker(struct ipc_wall *w)
{
    int r;

    w->maker_ops = &ipc_given;
    r = w->maker_ops->open(&w->maker_args, &w->maker);
    if (r != -ENOTSUP)
        return r;
    w->maker_ops = &ipc_found;
    return w->maker_ops->open(&w->maker_args, &w->maker);
}

void ipc_wall_keep_name(struct ipc_wall *w)
{
    if (!w->maker_args.listen || access(w->maker_args.address.sun_path, F_OK) == 0 ||
        errno != ENOENT)
        return;
    if (w->maker != NULL) /* it takes the socket's name with it, so it goes first */
        w->maker_ops->close(TAKE(w->maker));
    if (w->maker_ops->open(&w->maker_args, &w->maker) == 0)
        ipc_wall_wake(w);
}

int ipc_wall_open(const struct ipc_wall_args *args, struct ipc_wall **ret_wall)
{
    struct ipc_maker_args maker = {.loop = args->loop,
                                   .name = args->name,
                                   .address = {.sun_family = AF_UNIX},
                                   .listen = args->listen};
    struct ipc_wall *w;
    int r;

    if (strncmp(args->url, "ipc://", 6) != 0 || args->url[6] == '\0')
        return -EINVAL;
    if (strlen(args->url + 6) >= sizeof(maker.address.sun_path))
        return -ENAMETOOLONG;
    memcpy(maker.address.sun_path, args->url + 6, strlen(args->url + 6));
    w = xcalloc(1, sizeof(*w));
    w->loop = args->loop;
    w->name = args->name;
    w->on_ready = args->on_ready;
    w->user = args->user;
    w->wake = loop_wake_new(w->loop, w->name, on_wake, w);
    maker.wake = w->wake;
    maker.trying = &w->trying;
    w->maker_args = maker;
    r = ipc_aio_init(&w->trying);
    if (r == 0)
        r = open_maker(w);
    if (r != 0) {
        ipc_wall_close(w);
        return r;
    }
    *ret_wall = w;
    return 0;
}

void ipc_wall_close(struct ipc_wall *w)
{
    if (w == NULL)
        return;
    ipc_wall_disconnect(w);
    if (w->maker != NULL)
        w->maker_ops->close(w->maker);
    ipc_aio_fini(&w->trying);
    loop_wake_free(w->wake);
    free(w);
}
