/*
 * Load for /v2/keys: connections of HTTP/1.1, each with one request under way at a time.
 *
 * It knows just as much of HTTP as etcd and Conclave use to answer a single key, and asks the
 * kernel twice per request, because what it takes of the processors is missing to the server.
 * `wait` and `idle` hold connections open, with and without a long poll on each, until the input
 * ends: for who wants to measure memory.
 */
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "bench/histogram.h"
#include "lib/util/text/base64.h"
#include "lib/util/buf.h"
#include "lib/util/text/digits.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum {
    ANSWER_BYTES_MAX = 64 << 10,
    READY_MAX = 256,
    KEYS_PER_DIRECTORY = 1000,
};
/* Coprime to round numbers: n * STRIDE visits each key once, and neighbours one after the other
 * never. */
#define STRIDE UINT64_C(7919)

enum workload { WORK_GET, WORK_PUT, WORK_WAIT, WORK_IDLE, WORK_COUNT };
static const char *const workload_names[WORK_COUNT] = {"get", "put", "wait", "idle"};

struct options {
    struct sockaddr_storage address;
    socklen_t address_len;
    enum workload workload;
    size_t connections;
    uint64_t total; /* 0: until the time is over */
    double seconds;
    uint64_t keys;
    size_t value_bytes;
    struct buf authorization; /* a header line, or nothing */
};

struct connection {
    int fd;
    uint64_t sent_ns;
    size_t len; /* of what came of the answer */
    char answer[];
};

struct load {
    struct options o;
    int epoll;
    struct connection **connections;
    struct buf request, tail;
    uint64_t sent, done, failed;
    uint64_t begin_ns, end_ns; /* end_ns: no request begins later */
    struct histogram latency;
};

static uint64_t now_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static NORETURN void fail(const char *what, const char *why)
{
    fprintf(stderr, "v2_load: %s: %s\n", what, why);
    exit(1);
}

/* ---- requests ---- */

/* All of a request but its key is the same each time. */
static void make_tail(struct load *l)
{
    struct buf *b = &l->tail;

    buf_appendf(b, "%s HTTP/1.1\r\nHost: bench\r\n",
                l->o.workload == WORK_WAIT ? "?wait=true" : "");
    buf_append_bytes(b, buf_bytes(&l->o.authorization));
    if (l->o.workload == WORK_PUT) {
        buf_appendf(b,
                    "Content-Type: application/x-www-form-urlencoded\r\n"
                    "Content-Length: %zu\r\n\r\nvalue=",
                    strlen("value=") + l->o.value_bytes);
        memset(buf_reserve(b, l->o.value_bytes), 'x', l->o.value_bytes);
        b->len += l->o.value_bytes;
    } else {
        buf_append(b, "\r\n", 2);
    }
}

static void make_request(struct load *l)
{
    uint64_t key = l->sent * STRIDE % l->o.keys;
    struct buf *b = &l->request;

    buf_clear(b);
    buf_append_bytes(b, l->o.workload == WORK_PUT ? BYTES_LIT("PUT /v2/keys/bench/")
                                                  : BYTES_LIT("GET /v2/keys/bench/"));
    digits_append(b, key / KEYS_PER_DIRECTORY, 10);
    buf_append_u8(b, '/');
    digits_append(b, key, 10);
    buf_append_bytes(b, buf_bytes(&l->tail));
}

static void send_request(struct load *l, struct connection *c)
{
    make_request(l);
    l->sent++;
    c->len = 0;
    c->sent_ns = now_ns();
    if (send(c->fd, l->request.data, l->request.len, 0) != (ssize_t)l->request.len)
        fail("cannot send a request", strerror(errno));
}

static struct connection *connection_new(struct load *l)
{
    struct connection *c = xmalloc(sizeof(*c) + ANSWER_BYTES_MAX + 1);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};

    *c = (struct connection){.fd = socket(l->o.address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0)};
    if (c->fd < 0 || connect(c->fd, (struct sockaddr *)&l->o.address, l->o.address_len) != 0 ||
        epoll_ctl(l->epoll, EPOLL_CTL_ADD, c->fd, &event) != 0)
        fail("cannot connect", strerror(errno));
    return c;
}

/* ---- answers ---- */

/* What the whole answer comes to, once its headers are there; 0: they are not. */
static size_t answer_len(const struct load *l, struct connection *c)
{
    char *end, *field;

    c->answer[c->len] = '\0';
    end = strstr(c->answer, "\r\n\r\n");
    if (end == NULL)
        return 0;
    if (l->o.workload == WORK_WAIT)
        return (size_t)(end + 4 - c->answer);          /* the event will not come */
    field = strstr(c->answer, "\r\nContent-Length: "); /* as both write it */
    if (field == NULL || field > end)
        fail("an answer does not say how long it is", c->answer);
    return (size_t)(end + 4 - c->answer) + strtoul(field + 18, NULL, 10);
}

/* True: the answer is complete. */
static bool receive(struct load *l, struct connection *c)
{
    ssize_t n = recv(c->fd, c->answer + c->len, ANSWER_BYTES_MAX - c->len, 0);
    size_t whole;

    if (n <= 0)
        fail("a connection ended", n < 0 ? strerror(errno) : "by the server");
    c->len += (size_t)n;
    whole = answer_len(l, c);
    if (whole > ANSWER_BYTES_MAX)
        fail("an answer is too large", workload_names[l->o.workload]);
    return whole != 0 && c->len >= whole;
}

static void note_answer(struct load *l, struct connection *c)
{
    static const char ok[] = "HTTP/1.1 20"; /* 200, or 201 for a new key */

    histogram_add(&l->latency, now_ns() - c->sent_ns);
    l->done++;
    if (strncmp(c->answer, ok, sizeof(ok) - 1) != 0 && l->failed++ == 0)
        fprintf(stderr, "v2_load: the first answer that failed: %.*s\n", (int)c->len, c->answer);
}

static bool may_send(const struct load *l)
{
    return l->o.total != 0 ? l->sent < l->o.total : now_ns() < l->end_ns;
}

static void run(struct load *l)
{
    struct epoll_event ready[READY_MAX];

    l->begin_ns = now_ns();
    l->end_ns = l->begin_ns + (uint64_t)(l->o.seconds * 1e9);
    for (size_t i = 0; i < l->o.connections && may_send(l); i++)
        send_request(l, l->connections[i]);
    while (l->done < l->sent) {
        int n = epoll_wait(l->epoll, ready, READY_MAX, -1);

        for (int i = 0; i < n; i++) {
            struct connection *c = ready[i].data.ptr;

            if (!receive(l, c))
                continue;
            note_answer(l, c);
            if (may_send(l))
                send_request(l, c);
        }
    }
    l->end_ns = now_ns();
}

/* ---- the program ---- */

static void report(const struct load *l)
{
    const struct histogram *h = &l->latency;

    printf("{\"workload\": \"%s\", \"connections\": %zu, \"requests\": %" PRIu64
           ", \"errors\": %" PRIu64 ", \"rate\": %.1f, \"p50_us\": %.1f, \"p99_us\": %.1f, "
           "\"max_us\": %.1f}\n",
           workload_names[l->o.workload], l->o.connections, l->done, l->failed,
           (double)(l->done - l->failed) * 1e9 / (double)(l->end_ns - l->begin_ns),
           (double)histogram_quantile(h, 0.5) / 1000, (double)histogram_quantile(h, 0.99) / 1000,
           (double)h->max_ns / 1000);
}

static void hold(void)
{
    char bytes[64];

    printf("ready\n");
    fflush(stdout);
    while (read(STDIN_FILENO, bytes, sizeof(bytes)) > 0)
        ;
}

static const char usage[] =
    "usage: v2_load --endpoint ADDRESS:PORT [OPTION ...]\n"
    "  --workload WHAT       get, put; wait, idle: prints \"ready\" and holds its connections,\n"
    "                        with a long poll or after one GET, until its input ends\n"
    "  --connections N       each with one request at a time (1)\n"
    "  --duration S          seconds (5)\n"
    "  --total N             so many requests instead; put with as many as --keys writes each once\n"
    "  --keys N              keys that the load goes over (100000)\n"
    "  --value-size N        bytes (256)\n"
    "  --user NAME:PASSWORD  basic authentication\n"
    "Prints one line of JSON; the rate is that of answers without an error.\n";

static NORETURN void fail_usage(void)
{
    fputs(usage, stderr);
    exit(2);
}

static void read_endpoint(struct options *o, char *text)
{
    char *port = strrchr(text, ':');

    if (port == NULL)
        fail_usage();
    *port++ = '\0';
    if (!tcp_parse_address(text, (uint16_t)strtoul(port, NULL, 10), &o->address, &o->address_len))
        fail_usage();
}

static void read_workload(struct options *o, const char *text)
{
    o->workload = 0;
    while (o->workload < WORK_COUNT && strcmp(workload_names[o->workload], text) != 0)
        o->workload++;
    if (o->workload == WORK_COUNT)
        fail_usage();
}

static void read_user(struct options *o, const char *text)
{
    buf_appendf(&o->authorization, "Authorization: Basic ");
    base64_encode(&o->authorization, bytes_str(text));
    buf_append(&o->authorization, "\r\n", 2);
}

static void read_options(struct options *o, int argc, char **argv)
{
    static const struct option names[] = {
        {"endpoint", required_argument, NULL, 'e'},
        {"workload", required_argument, NULL, 'w'},
        {"connections", required_argument, NULL, 'c'},
        {"duration", required_argument, NULL, 'd'},
        {"total", required_argument, NULL, 'n'},
        {"keys", required_argument, NULL, 'k'},
        {"value-size", required_argument, NULL, 'v'},
        {"user", required_argument, NULL, 'u'},
        {NULL, 0, NULL, 0},
    };

    *o = (struct options){.connections = 1, .seconds = 5, .keys = 100000, .value_bytes = 256};
    for (int name; (name = getopt_long(argc, argv, "", names, NULL)) != -1;) {
        switch (name) {
        case 'e':
            read_endpoint(o, optarg);
            break;
        case 'w':
            read_workload(o, optarg);
            break;
        case 'c':
            o->connections = strtoul(optarg, NULL, 10);
            break;
        case 'd':
            o->seconds = strtod(optarg, NULL);
            break;
        case 'n':
            o->total = strtoull(optarg, NULL, 10);
            break;
        case 'k':
            o->keys = strtoull(optarg, NULL, 10);
            break;
        case 'v':
            o->value_bytes = strtoul(optarg, NULL, 10);
            break;
        case 'u':
            read_user(o, optarg);
            break;
        default:
            fail_usage();
        }
    }
    if (optind != argc || o->address_len == 0 || o->connections == 0 || o->keys == 0)
        fail_usage();
    if (o->workload == WORK_WAIT || o->workload == WORK_IDLE)
        o->total = o->connections;
}

int main(int argc, char **argv)
{
    struct load *l = xcalloc(1, sizeof(*l));

    signal(SIGPIPE, SIG_IGN);
    read_options(&l->o, argc, argv);
    make_tail(l);
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    l->connections = xcalloc(l->o.connections, sizeof(l->connections[0]));
    for (size_t i = 0; i < l->o.connections; i++)
        l->connections[i] = connection_new(l);
    run(l);
    if (l->o.workload == WORK_WAIT || l->o.workload == WORK_IDLE)
        hold();
    else
        report(l);
    return l->failed == l->done; /* the kernel frees what is left */
}
