#include "tests/unit/peers_pair.h"

#include <arpa/inet.h>
#include <criterion/criterion.h>
#include <net/if.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static struct sockaddr_in address_of(const char *host, int port)
{
    return (struct sockaddr_in){.sin_family = AF_INET,
                                .sin_addr.s_addr = inet_addr(host),
                                .sin_port = htons((uint16_t)port)};
}

void set_network(bool up)
{
    CLEANUP(closep) int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct ifreq lo = {.ifr_name = "lo", .ifr_flags = up ? IFF_UP : 0};

    cr_assert_eq(ioctl(fd, SIOCSIFFLAGS, &lo), 0);
}

void leave_network(void)
{
    if (unshare(CLONE_NEWNET) == 0)
        set_network(true);
    else
        setenv("RES_OPTIONS", "timeout:1 attempts:1", 1);
}

int listen_at(int *port)
{
    struct sockaddr_in address = address_of("127.0.0.1", *port);
    socklen_t len = sizeof(address);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    cr_assert_eq(bind(fd, (struct sockaddr *)&address, sizeof(address)), 0);
    cr_assert_eq(listen(fd, 512), 0);
    cr_assert_eq(getsockname(fd, (struct sockaddr *)&address, &len), 0);
    *port = ntohs(address.sin_port);
    return fd;
}

static void on_frame(void *user, const struct peer_header *h, const struct peer_frame *f)
{
    struct end *e = user;
    struct peer_hello hello;
    uint64_t number;

    if (f->type == PEER_HELLO) {
        e->hellos++;
        return;
    }
    if (f->type == PEER_RAFT) {
        cr_assert_neq(h->from, e->id);
        cr_assert_eq(h->to, e->id);
    }
    if (peer_hello_decode(f->hello, &hello) == 0)
        snprintf(e->caller_urls, sizeof(e->caller_urls), "%.*s", (int)hello.peer_urls.len,
                 (const char *)hello.peer_urls.data);
    e->frames++;
    e->bytes += f->body.len;
    for (size_t i = 0; i < f->body.len; i++)
        e->sum = e->sum * 31 + f->body.data[i];
    if (f->body.len < sizeof(number))
        return;
    memcpy(&number, f->body.data, sizeof(number));
    e->out_of_order += number != e->last + 1;
    e->last = number;
}

static void on_up(void *user, uint64_t id)
{
    ((struct end *)user)->ups++;
}

static void on_down(void *user, uint64_t id)
{
    ((struct end *)user)->downs++;
}

static void on_bulk_down(void *user, uint64_t id)
{
    ((struct end *)user)->bulk_downs++;
}

static const struct peers_ops ops = {
    .on_frame = on_frame, .on_up = on_up, .on_down = on_down, .on_bulk_down = on_bulk_down};

static char *url_of(const struct end *e)
{
    return xasprintf("%s://127.0.0.1:%d", e->scheme, e->port);
}

void end_restart(struct end *e)
{
    int fd = listen_at(&e->port);
    CLEANUP(freep) char *url = url_of(e);
    CLEANUP(freep) char *error = NULL;
    struct peers_listener listener = {.fd = fd, .url = url};
    struct peers_args args = {.loop = e->loop,
                              .listeners = &listener,
                              .listener_count = 1,
                              .self_urls = url,
                              .cluster_id = CLUSTER,
                              .member_id = e->id,
                              .generation = ++e->generation,
                              .tls = e->tls.ca_file != NULL ? &e->tls : NULL,
                              .ops = &ops,
                              .user = e};

    e->fd = fd;
    cr_assert_eq(peers_start(&args, &e->peers, &error), 0, "%s", error);
}

void end_start(struct end *e, struct loop *loop, uint64_t id, const char *scheme,
               const struct peer_tls_conf *tls)
{
    *e = (struct end){.loop = loop, .id = id, .scheme = scheme};
    if (tls != NULL)
        e->tls = *tls;
    end_restart(e);
}

void end_stop(struct end *e)
{
    peers_stop(e->peers);
    close(e->fd);
}

void end_meet_at(struct end *from, uint64_t id, const char *text)
{
    struct url_list urls;

    url_list_split(bytes_str(text), &urls);
    cr_assert_eq(peers_set(from->peers, id, &urls), 0);
    url_list_fini(&urls);
}

void end_meet(struct end *from, const struct end *to)
{
    CLEANUP(freep) char *url = url_of(to);

    end_meet_at(from, to->id, url);
}

bool end_say(struct end *from, uint64_t to, enum peer_lane lane, uint64_t number, size_t len)
{
    struct buf *b = peers_begin(from->peers, to, lane, PEER_RAFT);

    if (b == NULL)
        return false;
    memset(buf_reserve(b, len), 0, len);
    memcpy(b->data + b->len, &number, MIN(len, sizeof(number)));
    b->len += len;
    peers_end(from->peers);
    return true;
}

void end_converse(struct end *a, struct end *b)
{
    unsigned int heard_a = a->frames, heard_b = b->frames;

    while (a->frames == heard_a || b->frames == heard_b) {
        end_say(a, b->id, PEER_LANE_MAIN, 0, 0);
        end_say(b, a->id, PEER_LANE_MAIN, 0, 0);
        loop_run_once(a->loop, 20);
    }
}

int end_call(const struct end *e, const char *from)
{
    struct sockaddr_in local = address_of(from, 0), to = address_of("127.0.0.1", e->port);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    cr_assert_eq(bind(fd, (struct sockaddr *)&local, sizeof(local)), 0);
    cr_assert_eq(connect(fd, (struct sockaddr *)&to, sizeof(to)), 0);
    return fd;
}
