/*
 * A socket on the loop, plain or TLS: what connections in both directions have in common.
 */
#include <assert.h>
#include <errno.h>
#include <linux/pkt_sched.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/uio.h>
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "raftd/peer/peers_internal.h"

static_assert((int)PEER_READ_BYTES >= (int)TLS_READ_BYTES_MIN, "room for a read of TLS");

enum {
    /* For a connection that has nothing to send: seconds of silence, then between probes. */
    KEEPALIVE_IDLE_S = 5,
    KEEPALIVE_INTERVAL_S = 2,
    LINK_MTU_MAX = 16384,      /* only the loopback interface has more */
    SMALL_SEGMENT_BYTES = 536, /* RFC 9293 section 3.7.1 */
};

/* The connection ends if sent bytes stay unacknowledged or unread for dead_ms. After a network
 * failure TCP retransmits at ever longer intervals, and a new connection is established sooner. */
static void set_socket_options(int fd, unsigned int dead_ms)
{
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &(int){1}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &(int){KEEPALIVE_IDLE_S}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &(int){KEEPALIVE_INTERVAL_S}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &dead_ms, sizeof(dead_ms));
}

void peer_conn_open(struct peer_conn *c, const struct peers *p, int fd, loop_io_cb cb, void *user)
{
    *c = (struct peer_conn){0};
    set_socket_options(fd, (unsigned int)p->timeout_ms);
    transport_init_plain(&c->transport, fd);
    c->io = loop_io_new(p->loop, "peer", fd, cb, user);
}

void peer_conn_move(struct peer_conn *to, struct peer_conn *from, const struct peers *p,
                    loop_io_cb cb, void *user)
{
    assert(from->io != NULL);
    loop_io_free(TAKE(from->io));
    *to = (struct peer_conn){.transport = from->transport};
    to->io = loop_io_new(p->loop, "peer", to->transport.fd, cb, user);
}

int peer_conn_error(const struct peer_conn *c)
{
    int error = 0;
    socklen_t len = sizeof(error);

    return getsockopt(c->transport.fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 ? errno : error;
}

bool peer_conn_was_rejected(const struct peer_conn *c)
{
    return recvmsg(c->transport.fd, &(struct msghdr){0}, MSG_ERRQUEUE | MSG_DONTWAIT) >= 0;
}

/* TLS may have answered the end of input with an alert. The reset for that leaves EPIPE. */
bool peer_conn_was_severed(const struct peer_conn *c)
{
    struct tcp_info info;
    socklen_t len = sizeof(info);

    return getsockopt(c->transport.fd, IPPROTO_TCP, TCP_INFO, &info, &len) == 0 &&
           info.tcpi_state == TCP_CLOSE && peer_conn_error(c) != EPIPE;
}

/* The other lanes fill the link's queue, so this one loses packets too. With exponential back-off,
 * three losses in a row would last longer than an election timeout. */
void peer_conn_set_urgent(struct peer_conn *c)
{
    int fd = c->transport.fd;

    setsockopt(fd, IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, &(int){1}, sizeof(int));
    setsockopt(fd, SOL_SOCKET, SO_PRIORITY, &(int){TC_PRIO_INTERACTIVE}, sizeof(int));
}

bool peer_conn_has_large_segments(const struct peer_conn *c)
{
    struct peer_window_input in;

    return peer_conn_measure(c, &in) && in.unacknowledged > SMALL_SEGMENT_BYTES;
}

void peer_conn_use_small_segments(struct peer_conn *c)
{
    setsockopt(c->transport.fd, IPPROTO_TCP, TCP_MAXSEG, &(int){SMALL_SEGMENT_BYTES}, sizeof(int));
}

void peer_conn_begin(struct peer_conn *c, struct tls_context *tls, const char *name)
{
    if (tls != NULL)
        transport_init_tls(&c->transport, c->transport.fd, tls, name, NULL);
}

int peer_conn_handshake(struct peer_conn *c)
{
    return c->transport.ops->handshake != NULL ? c->transport.ops->handshake(&c->transport) : 0;
}

int peer_conn_greet(struct peer_conn *c, struct bytes greeting)
{
    const struct iovec iov = {.iov_base = (void *)(uintptr_t)greeting.data,
                              .iov_len = greeting.len};

    return c->transport.ops->writev(&c->transport, &iov, 1) == (ssize_t)greeting.len ? 0 : -EPIPE;
}

void peer_conn_watch(struct peer_conn *c, unsigned int events)
{
    if (transport_pending(&c->transport) > 0)
        events |= LOOP_WRITE;
    if (events == c->events)
        return;
    c->events = events;
    loop_io_set(c->io, events);
}

bool peer_conn_measure(const struct peer_conn *c, struct peer_window_input *ret)
{
    struct tcp_info info;
    socklen_t len = sizeof(info);
    int bytes, unsent;

    if (getsockopt(c->transport.fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 ||
        info.tcpi_pmtu > LINK_MTU_MAX || ioctl(c->transport.fd, SIOCOUTQ, &bytes) != 0 ||
        ioctl(c->transport.fd, SIOCOUTQNSD, &unsent) != 0)
        return false;
    ret->rtt_us = info.tcpi_rtt;
    ret->unacknowledged = (size_t)bytes;
    ret->unsent = (size_t)unsent;
    return true;
}

int peer_conn_flush(struct peer_conn *c)
{
    return transport_pending(&c->transport) > 0 ? c->transport.ops->flush(&c->transport) : 0;
}

void peer_conn_close(struct peer_conn *c)
{
    if (c->io == NULL)
        return;
    loop_io_free(TAKE(c->io));
    c->transport.ops->close(&c->transport);
}
