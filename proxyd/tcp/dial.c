#include "proxyd/tcp/dial.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>
#include "proxyd/tcp/place.h"
#include "proxyd/tcp/relay.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* A lost first packet is sent again after a second; etcd's clients give up after two. */
enum { PATIENCE_MS = 1500 };

struct dial {
    struct loop *loop;
    struct place *place;
    struct place_waiter waiter;
    size_t turn, next_address;
    int fd; /* -1: none is under way */
    struct loop_io *io;
    struct loop_timer *timer;
    int error; /* of the last address */
    bool over;
    void (*done)(void *user, int fd);
    void *user;
};

bool dial_is_own_fault(int error)
{
    return error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM;
}

static void drop_attempt(struct dial *d)
{
    loop_io_free(d->io);
    closep(&d->fd);
    d->io = NULL;
    d->fd = -1;
}

static void finish(struct dial *d, int fd)
{
    void (*done)(void *user, int fd) = d->done;
    void *user = d->user;

    loop_io_free(d->io);
    loop_timer_free(d->timer);
    free(d);
    done(user, fd);
}

static void on_io(void *user, unsigned int events);

/* False: that failed at once. */
static bool attempt(struct dial *d, const struct sockaddr_storage *address, socklen_t len)
{
    d->fd = socket(address->ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (d->fd < 0 || relay_prepare(d->fd) < 0 ||
        (connect(d->fd, (const struct sockaddr *)address, len) < 0 && errno != EINPROGRESS)) {
        d->error = errno;
        drop_attempt(d);
        return false;
    }
    d->io = loop_io_new(d->loop, "dial", d->fd, on_io, d);
    loop_io_set(d->io, LOOP_WRITE);
    loop_timer_start(d->timer, PATIENCE_MS, 0);
    return true;
}

static void try_next(struct dial *d)
{
    struct sockaddr_storage address;
    socklen_t len;

    while (!dial_is_own_fault(d->error) &&
           place_address(d->place, d->turn, d->next_address++, &address, &len))
        if (attempt(d, &address, len))
            return;
    place_mark_stale(d->place);
    d->over = true;
    loop_timer_start(d->timer, 0, 0); /* who started this does not expect the end yet */
}

static void on_io(void *user, unsigned int events)
{
    struct dial *d = user;
    socklen_t len = sizeof(d->error);

    if (getsockopt(d->fd, SOL_SOCKET, SO_ERROR, &d->error, &len) < 0)
        d->error = errno;
    if (d->error == 0) {
        finish(d, d->fd);
        return;
    }
    drop_attempt(d);
    try_next(d);
}

static void on_place(void *user)
{
    try_next(user);
}

static void on_timer(void *user)
{
    struct dial *d = user;

    if (d->over) {
        finish(d, -d->error);
        return;
    }
    d->error = ETIMEDOUT;
    place_forget(&d->waiter); /* a name service that hangs: the last answer will do */
    drop_attempt(d);
    try_next(d);
}

void dial_start(struct loop *loop, struct place *place, void (*done)(void *user, int fd),
                void *user)
{
    struct dial *d = xcalloc(1, sizeof(*d));

    d->loop = loop;
    d->place = place;
    d->turn = place_next_turn(place);
    d->waiter = (struct place_waiter){.ready = on_place, .user = d};
    list_init(&d->waiter.node);
    d->fd = -1;
    d->error = EHOSTUNREACH; /* until an address has another */
    d->done = done;
    d->user = user;
    d->timer = loop_timer_new(loop, "dial", on_timer, d);
    loop_timer_start(d->timer, PATIENCE_MS, 0);
    if (place_ready(place, &d->waiter))
        try_next(d);
}
