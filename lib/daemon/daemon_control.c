/*
 * The daemon's end of the control channel to the supervisor. It sends status messages, handles the
 * supervisor's commands, and stops the daemon when the supervisor closes the channel.
 */
#include "lib/daemon/daemon_internal.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"

enum {
    CONTROL_QUEUE_MAX = 64, /* messages waiting for a supervisor that does not read */
    ORPHAN_EXIT_MS = 900,   /* the contract says within a second */
};

static void control_lost(struct daemon *d)
{
    loop_io_free(d->control_io);
    d->control_io = NULL;
    log_warn("the supervisor closed the control channel, stopping");
    daemon_begin_stop(d);
}

int daemon_control_try_send(const struct daemon *d, const char *text, size_t len)
{
    ssize_t n;

    do {
        n = send(d->control_fd, text, len, MSG_DONTWAIT | MSG_NOSIGNAL);
    } while (n < 0 && errno == EINTR);
    return n < 0 ? -errno : 0;
}

static void control_send_queued(struct daemon *d)
{
    while (!list_empty(&d->control_queue)) {
        struct control_packet *packet =
            LIST_ENTRY(d->control_queue.next, struct control_packet, node);

        if (daemon_control_try_send(d, packet->text, packet->len) == -EAGAIN)
            break;
        list_remove(&packet->node);
        free(packet);
        d->control_queued--;
    }
    if (d->control_io != NULL)
        loop_io_set(d->control_io,
                    list_empty(&d->control_queue) ? LOOP_READ : LOOP_READ | LOOP_WRITE);
}

/* Messages that do not fit in the socket wait in order; a supervisor that does not read for long
 * loses the ones past the limit, and it will have restarted us before it misses them. */
void daemon_control_send(struct daemon *d, const char *text)
{
    size_t len = MIN(strlen(text), (size_t)CONTROL_BYTES_MAX);
    struct control_packet *packet;

    if (d->control_fd < 0)
        return;
    if (list_empty(&d->control_queue) && daemon_control_try_send(d, text, len) != -EAGAIN)
        return; /* sent, or the channel is broken, which its end of file will tell */
    if (d->control_queued == CONTROL_QUEUE_MAX)
        return;
    packet = xmalloc(sizeof(*packet) + len);
    list_init(&packet->node);
    packet->len = len;
    memcpy(packet->text, text, len);
    list_push_back(&d->control_queue, &packet->node);
    d->control_queued++;
    if (d->control_io != NULL)
        loop_io_set(d->control_io, LOOP_READ | LOOP_WRITE);
}

static void control_message(struct daemon *d, const char *text, int fd)
{
    if (strncmp(text, "PING ", 5) == 0) {
        CLEANUP(freep) char *pong = xasprintf("PONG %s", text + 5);

        daemon_control_send(d, pong);
    } else if (strcmp(text, "STOP") == 0) {
        daemon_begin_stop(d);
    } else if (strcmp(text, "HANDOVER") == 0) {
        if (d->info->handover != NULL && !d->stopping)
            d->info->handover(d->state);
        else
            daemon_handed_over(d);
    } else if (strcmp(text, "RELOAD") == 0) {
        daemon_reload(d, fd);
    } else if (strcmp(text, "REOPEN-LOG") == 0) {
        log_reopen();
    } else {
        log_warn("control message not understood: %.40s", text);
    }
}

/* One packet. 0: handled; 1: nothing there; negative: the channel is gone. */
static int control_receive(struct daemon *d)
{
    char text[CONTROL_BYTES_MAX + 1];
    union {
        struct cmsghdr align;
        char bytes[CMSG_SPACE(sizeof(int))];
    } ancillary;
    struct iovec iov = {text, CONTROL_BYTES_MAX};
    struct msghdr msg = {.msg_iov = &iov,
                         .msg_iovlen = 1,
                         .msg_control = ancillary.bytes,
                         .msg_controllen = sizeof(ancillary.bytes)};
    struct cmsghdr *c;
    ssize_t n;
    int fd = -1;

    do {
        n = recvmsg(d->control_fd, &msg, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    } while (n < 0 && errno == EINTR);
    if (n < 0)
        return errno == EAGAIN ? 1 : -errno;
    c = CMSG_FIRSTHDR(&msg);
    if (c != NULL && c->cmsg_level == SOL_SOCKET && c->cmsg_type == SCM_RIGHTS &&
        c->cmsg_len == CMSG_LEN(sizeof(int)))
        memcpy(&fd, CMSG_DATA(c), sizeof(int));
    if (n == 0) {
        closep(&fd);
        return -ECONNRESET;
    }
    text[n] = '\0';
    control_message(d, text, fd);
    closep(&fd);
    return 0;
}

static void on_control(void *user, unsigned int events)
{
    struct daemon *d = user;
    int r = 0;

    if ((events & LOOP_WRITE) != 0)
        control_send_queued(d);
    while (r == 0)
        r = control_receive(d);
    if (r < 0)
        control_lost(d);
}

static void *watch_for_orphaning(void *arg)
{
    const struct daemon *d = arg;
    struct pollfd p = {.fd = d->control_fd, .events = POLLRDHUP};
    struct timespec rest = {.tv_nsec = ORPHAN_EXIT_MS * 1000000L};

    while (poll(&p, 1, -1) < 0 && errno == EINTR)
        ;
    while (nanosleep(&rest, &rest) < 0 && errno == EINTR)
        ;
    _exit(EXIT_SUCCESS);
}

void daemon_set_up_control(struct daemon *d)
{
    sigset_t all, old;
    pthread_t thread;
    pthread_attr_t attr;
    int r;

    d->control_io = loop_io_new(d->loop, "control channel", d->control_fd, on_control, d);
    loop_io_set(d->control_io, LOOP_READ);

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    pthread_attr_init(&attr);
    pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attr, 64 << 10);
    r = pthread_create(&thread, &attr, watch_for_orphaning, d);
    pthread_attr_destroy(&attr);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    if (r != 0)
        log_warn("cannot start the thread that monitors the supervisor: %s", strerror(r));
}
