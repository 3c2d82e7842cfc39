/* See fetches.h. A thread owns its request until it has sent the pointer to it. */
#include "lib/survey/fetches.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/loop/loop.h"
#include "lib/survey/pool.h"
#include "lib/util/xmalloc.h"

enum { NS_PER_MS = 1000000, GRACE_MS = 300 };

struct request {
    struct arena pool;
    size_t tag;
    struct request_args args;
    uint64_t deadline_ms;
    int fd;
    struct reply result;
};

static uint64_t left_ms(uint64_t deadline_ms)
{
    return deadline_ms - MIN(deadline_ms, loop_clock_ns() / NS_PER_MS);
}

static void request_free(struct request *q)
{
    arena_fini(&q->pool);
    reply_fini(&q->result);
    free(q);
}

static void *run(void *arg)
{
    struct request *q = arg;
    int fd = q->fd;

    q->args.timeout_ms = left_ms(q->deadline_ms);
    (void)request_send(&q->args, &q->result);
    if (send(fd, &arg, sizeof(arg), MSG_NOSIGNAL) < 0)
        request_free(q);
    close(fd);
    return NULL;
}

void fetches_init(struct fetches *f, uint64_t timeout_ms)
{
    *f = (struct fetches){.deadline_ms = loop_clock_ns() / NS_PER_MS + timeout_ms,
                          .grace_ms = GRACE_MS};
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, f->fds) < 0)
        f->fds[0] = f->fds[1] = -1; /* No request will start. */
}

void fetches_fini(struct fetches *f)
{
    void *q;

    shutdown(f->fds[0], SHUT_RD);
    while (recv(f->fds[0], &q, sizeof(q), MSG_DONTWAIT) > 0)
        request_free(q);
    closep(&f->fds[0]);
    closep(&f->fds[1]);
}

void fetches_start(struct fetches *f, size_t tag, const struct request_args *args)
{
    struct request *q = xmalloc(sizeof(*q));
    const char **texts[] = {&q->args.url, &q->args.tls.cert, &q->args.tls.key, &q->args.tls.ca,
                            &q->args.tls_name};
    pthread_t thread;

    *q = (struct request){.tag = tag,
                          .args = *args,
                          .deadline_ms = f->deadline_ms,
                          .fd = fcntl(f->fds[1], F_DUPFD_CLOEXEC, 0)};
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        if (*texts[i] != NULL)
            *texts[i] = pool_printf(&q->pool, "%s", *texts[i]);
    if (q->fd < 0 || pthread_create(&thread, NULL, run, q) != 0) {
        closep(&q->fd);
        request_free(q);
        return;
    }
    pthread_detach(thread);
    f->pending++;
}

bool fetches_next(struct fetches *f, size_t *ret_tag, struct reply *ret)
{
    struct pollfd readable = {.fd = f->fds[0], .events = POLLIN};

    while (f->pending > 0) {
        int ready = poll(&readable, 1,
                         (int)MIN(left_ms(f->deadline_ms + f->grace_ms), (uint64_t)INT32_MAX));
        struct request *q;
        void *message;

        if (ready < 0 && errno == EINTR)
            continue;
        if (ready <= 0 || recv(f->fds[0], &message, sizeof(message), 0) <= 0)
            break;
        q = message;
        f->pending--;
        *ret_tag = q->tag;
        *ret = q->result;
        q->result = (struct reply){0};
        request_free(q);
        return true;
    }
    return false;
}
