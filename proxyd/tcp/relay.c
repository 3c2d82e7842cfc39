#include "proxyd/tcp/relay.h"

#include <errno.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum {
    CHUNKS_PER_TURN = 4, /* a busy connection lets others have theirs */
    PROBE_S = 15,        /* as etcd */
};

struct side {
    struct relay *relay;
    int fd;
    struct loop_io *io;
    uint8_t *held; /* for fd, from the other side */
    size_t held_at;
    size_t held_len;
    bool ended;  /* no more comes from fd */
    bool closed; /* no more goes to fd */
};

struct relay {
    struct side sides[2];
};

int relay_prepare(int fd)
{
    return tcp_set_client_options(fd, PROBE_S);
}

static struct side *other(struct side *s)
{
    return s == &s->relay->sides[0] ? &s->relay->sides[1] : &s->relay->sides[0];
}

static void drop_held(struct side *s)
{
    free(TAKE(s->held));
    s->held_at = s->held_len = 0;
}

/* Nothing goes to it any more, whatever it was to get. */
static void close_output(struct side *s)
{
    drop_held(s);
    s->closed = true;
}

/* How much of it was taken. */
static size_t put(struct side *s, const uint8_t *data, size_t len)
{
    ssize_t n = send(s->fd, data, len, MSG_NOSIGNAL);

    if (n >= 0)
        return (size_t)n;
    if (errno != EAGAIN && errno != EINTR && errno != ENOBUFS)
        close_output(s);
    return 0;
}

static void give(struct side *s, const uint8_t *data, size_t len)
{
    size_t taken = put(s, data, len);

    if (taken == len || s->closed)
        return;
    s->held_len = len - taken;
    s->held = xmemdup(data + taken, s->held_len);
}

static void give_held(struct side *s)
{
    size_t taken = put(s, s->held + s->held_at, s->held_len);

    if (s->closed)
        return;
    s->held_at += taken;
    s->held_len -= taken;
    if (s->held_len == 0)
        drop_held(s);
}

static bool wants_input(struct side *s)
{
    const struct side *to = other(s);

    return !s->ended && !to->closed && to->held_len == 0;
}

static void take(struct side *s)
{
    uint8_t chunk[RELAY_CHUNK_BYTES];

    for (int i = 0; i < CHUNKS_PER_TURN && wants_input(s); i++) {
        ssize_t n = recv(s->fd, chunk, sizeof(chunk), 0);

        if (n < 0 && (errno == EAGAIN || errno == EINTR))
            return;
        if (n <= 0)
            s->ended = true;
        if (n < 0)
            close_output(s); /* it is reset: both its directions are over */
        if (n <= 0)
            return;
        give(other(s), chunk, (size_t)n);
        if ((size_t)n < sizeof(chunk))
            return; /* that was all */
    }
}

/* An end is passed on when all that came before it was. */
static void pass_end(struct side *s)
{
    struct side *to = other(s);

    if (!s->ended || to->closed || to->held_len != 0)
        return;
    (void)shutdown(to->fd, SHUT_WR);
    to->closed = true;
}

static unsigned int events_of(struct side *s)
{
    if (wants_input(s))
        return LOOP_READ | (s->held_len != 0 ? LOOP_WRITE : 0);
    if (s->held_len != 0)
        return LOOP_WRITE | LOOP_ERROR;
    /* Who was sent nothing for long may have vanished meanwhile; probes find out. One whose input
     * waits is heard when that is read. */
    return s->ended && !s->closed ? LOOP_ERROR : 0;
}

static void side_fini(struct side *s)
{
    drop_held(s);
    loop_io_free(s->io);
    close(s->fd);
}

static void on_io(void *user, unsigned int events)
{
    struct side *s = user;
    struct relay *r = s->relay;
    bool is_error = s->ended && (events & LOOP_HANGUP) != 0; /* nothing else is told of it then */

    if ((events & LOOP_WRITE) != 0 && s->held_len != 0)
        give_held(s);
    if ((events & (LOOP_READ | LOOP_HANGUP)) != 0)
        take(s);
    if (is_error)
        close_output(s);
    for (size_t i = 0; i < ARRAY_LEN(r->sides); i++)
        pass_end(&r->sides[i]);
    if (r->sides[0].closed && r->sides[1].closed) {
        side_fini(&r->sides[0]);
        side_fini(&r->sides[1]);
        free(r);
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(r->sides); i++)
        loop_io_set(r->sides[i].io, events_of(&r->sides[i]));
}

void relay_start(struct loop *loop, int a, int b)
{
    struct relay *r = xcalloc(1, sizeof(*r));

    r->sides[0].fd = a;
    r->sides[1].fd = b;
    for (size_t i = 0; i < ARRAY_LEN(r->sides); i++) {
        struct side *s = &r->sides[i];

        s->relay = r;
        s->io = loop_io_new(loop, "relay", s->fd, on_io, s);
        loop_io_set(s->io, LOOP_READ);
    }
}
