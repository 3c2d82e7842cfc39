#include <criterion/criterion.h>

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>
#include <nng/nng.h>
#include "lib/ipc/ipc.h"
#include "lib/ipc/ipc_internal.h"
#include "lib/ipc/ipc_ring.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "tests/unit/memory_search.h"

enum { TYPE_DATA = 16, TYPE_ECHO, TYPE_DIE };

static char dir[64], url[128];

static void make_dir(void)
{
    strcpy(dir, "/tmp/conclave-test-ipc-XXXXXX");
    cr_assert_not_null(mkdtemp(dir));
    snprintf(url, sizeof(url), "ipc://%s/link", dir);
}

static void remove_dir(void)
{
    unlink(url + 6);
    rmdir(dir);
}

TestSuite(ipc, .init = make_dir, .fini = remove_dir, .timeout = 60);

/* One end of a link and what happened to it. */
struct end {
    struct loop *loop;
    struct ipc_link *link;
    const char *hello;   /* what it says */
    char peer_hello[32]; /* what it heard */
    int refusals;        /* refuse that many HELLOs */
    int ups, downs, writables;
    uint64_t next_id; /* frames must come in order of id */
    uint64_t frames, bytes;
    bool echo;
};

static void fill_hello(void *user, struct buf *body)
{
    struct end *e = user;

    buf_append_bytes(body, bytes_str(e->hello));
}

static int on_hello(void *user, struct bytes body)
{
    struct end *e = user;

    cr_assert(body.len < sizeof(e->peer_hello));
    if (body.len != 0)
        memcpy(e->peer_hello, body.data, body.len);
    e->peer_hello[body.len] = '\0';
    if (e->refusals > 0) {
        e->refusals--;
        return -EPROTO;
    }
    return 0;
}

static void on_up(void *user)
{
    struct end *e = user;

    cr_assert_eq(e->ups, e->downs);
    e->ups++;
    e->next_id = 0;
}

static void on_down(void *user)
{
    struct end *e = user;

    e->downs++;
    cr_assert_eq(e->ups, e->downs);
    cr_assert_not(ipc_link_is_up(e->link));
    cr_assert_not(ipc_link_writable(e->link));
}

static void on_frame(void *user, const struct ipc_frame *frame)
{
    struct end *e = user;

    cr_assert_eq(e->ups, e->downs + 1, "frame while down");
    if (frame->type == TYPE_DATA)
        cr_assert_eq(frame->id, e->next_id++);
    e->frames++;
    e->bytes += frame->body.len;
    for (size_t i = 0; i < frame->body.len; i += 4093)
        cr_assert_eq(frame->body.data[i], (uint8_t)(i + frame->id));
    if (e->echo)
        ipc_link_send(e->link, TYPE_ECHO, frame->id, frame->body);
}

static void on_writable(void *user)
{
    struct end *e = user;

    e->writables++;
}

static const struct ipc_link_ops ops = {
    .fill_hello = fill_hello,
    .on_hello = on_hello,
    .on_up = on_up,
    .on_down = on_down,
    .on_frame = on_frame,
    .on_writable = on_writable,
};

static void start(struct end *e, struct loop *loop, bool listen, const char *hello,
                  size_t credit_bytes)
{
    struct ipc_link_args args = {.loop = loop,
                                 .name = hello,
                                 .url = url,
                                 .listen = listen,
                                 .credit_bytes = credit_bytes,
                                 .ops = &ops,
                                 .user = e};

    e->loop = loop;
    e->hello = hello;
    cr_assert_eq(ipc_link_start(&args, &e->link), 0);
}

/* The timeout of the test ends a wait that never comes true. */
#define WAIT_FOR(loop, condition)                                                                  \
    do {                                                                                           \
        while (!(condition))                                                                       \
            loop_run_once((loop), 100);                                                            \
    } while (0)

static void queue(struct end *e, uint64_t id, size_t len, bool secret)
{
    struct buf *b = ipc_link_begin(e->link, TYPE_DATA, id);
    uint8_t *p;

    cr_assert_not_null(b);
    if (secret)
        ipc_link_set_secret(e->link);
    p = buf_reserve(b, len);
    for (size_t i = 0; i < MIN(len, (size_t)256); i++)
        p[i] = (uint8_t)(i + id);
    for (size_t done = 256; done < len; done *= 2)
        memcpy(p + done, p, MIN(done, len - done));
    b->len += len;
    ipc_link_end(e->link);
}

static void send_data(struct end *e, uint64_t id, size_t len)
{
    queue(e, id, len, false);
}

static void send_secret(struct end *e, uint64_t id, size_t len)
{
    queue(e, id, len, true);
}

static struct ipc_link_stats stats(const struct end *e)
{
    struct ipc_link_stats s;

    ipc_link_get_stats(e->link, &s);
    return s;
}

Test(ipc, frames_come_in_order_and_in_batches)
{
    struct loop *loop = loop_new();
    struct end a = {.echo = true}, b = {0};

    start(&b, loop, false, "dialer", 0); /* before anyone listens */
    loop_run_once(loop, 1);
    cr_assert_not(ipc_link_is_up(b.link));
    cr_assert_null(ipc_link_begin(b.link, TYPE_DATA, 0));
    cr_assert_not(ipc_link_send(b.link, TYPE_DATA, 0, BYTES_EMPTY));
    start(&a, loop, true, "listener", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    cr_assert_str_eq(a.peer_hello, "dialer");
    cr_assert_str_eq(b.peer_hello, "listener");
    for (uint64_t id = 0; id < 200; id++)
        send_data(&b, id, id % 100);
    WAIT_FOR(loop, b.frames == 200);
    cr_assert_eq(a.frames, 200);
    cr_assert_eq(a.bytes, b.bytes);
    cr_assert_eq(stats(&b).frames_sent, 200 + 1);     /* HELLO */
    cr_assert_leq(stats(&b).batches_sent, 1 + 1 + 2); /* one batch, and maybe reports */
    cr_assert_eq(stats(&a).connects, 1);
    ipc_link_stop(a.link, 0);
    WAIT_FOR(loop, b.downs == 1);
    ipc_link_stop(b.link, 100);
    ipc_link_stop(NULL, 0);
    loop_free(loop);
}

Test(ipc, refused_hello_is_retried)
{
    struct loop *loop = loop_new();
    struct end a = {.refusals = 3}, b = {.refusals = 2};

    start(&a, loop, true, "listener", 0);
    start(&b, loop, false, "dialer", 0);
    WAIT_FOR(loop, a.refusals == 0 && b.refusals == 0 && ipc_link_is_up(a.link) &&
                       ipc_link_is_up(b.link));
    send_data(&a, 0, 10);
    WAIT_FOR(loop, b.frames == 1);
    cr_assert_geq(stats(&a).connects, 4);
    ipc_link_stop(b.link, 0);
    WAIT_FOR(loop, !ipc_link_is_up(a.link));
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* Each end on its own loop: an end whose loop is not run consumes nothing. */
Test(ipc, credit_runs_out_and_comes_back)
{
    struct loop *la = loop_new(), *lb = loop_new();
    struct end a = {0}, b = {0};
    uint64_t id = 0;

    start(&a, la, true, "listener", 1 << 20);
    start(&b, lb, false, "dialer", 64 << 10);
    while (a.ups == 0 || b.ups == 0) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    while (ipc_link_writable(b.link)) {
        send_data(&b, id++, 1000);
        loop_run_once(lb, 0);
    }
    cr_assert(id >= 64 && id <= 66, "credit counts frame bytes");
    cr_assert_eq(b.writables, 0);
    send_data(&b, id++, 100000); /* an answer is always accepted */
    while (b.writables == 0) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    cr_assert(ipc_link_writable(b.link));
    cr_assert_eq(b.writables, 1);
    while (a.frames < id)
        loop_run_once(la, 10);
    for (int round = 0; round < 2000; round++) { /* the window slides for ever */
        while (!ipc_link_writable(b.link)) {
            loop_run_once(la, 0);
            loop_run_once(lb, 0);
        }
        send_data(&b, id++, 1000);
    }
    while (a.frames < id) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(la);
    loop_free(lb);
}

Test(ipc, held_bytes_keep_the_credit_used)
{
    struct loop *la = loop_new(), *lb = loop_new();
    struct end a = {0}, b = {0};
    uint64_t id = 0;

    start(&a, la, true, "listener", 1 << 20);
    start(&b, lb, false, "dialer", 64 << 10);
    while (a.ups == 0 || b.ups == 0) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    ipc_link_set_held(a.link, UINT64_MAX); /* whatever comes is not worked off */
    while (ipc_link_writable(b.link)) {
        send_data(&b, id++, 1000);
        loop_run_once(lb, 0);
    }
    while (a.frames < id) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    for (int i = 0; i < 20; i++) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    cr_assert_eq(b.writables, 0);
    ipc_link_set_held(a.link, 60000); /* a little is */
    for (int i = 0; i < 20; i++) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    cr_assert_eq(b.writables, 0);
    ipc_link_set_held(a.link, 0);
    while (b.writables == 0) {
        loop_run_once(la, 1);
        loop_run_once(lb, 1);
    }
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(la);
    loop_free(lb);
}

Test(ipc, large_frames)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};
    uint64_t id = 0;

    start(&a, loop, true, "listener", 0);
    start(&b, loop, false, "dialer", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    send_data(&b, id++, IPC_FRAME_BYTES_MAX);
    for (int i = 0; i < 40; i++)
        send_data(&b, id++, (1 << 20) - 100 + (size_t)i * 10000);
    send_data(&b, id++, 0);
    WAIT_FOR(loop, a.frames == id);
    cr_assert_eq(stats(&b).malformed + stats(&a).malformed, 0);
    cr_assert_eq(b.downs, 0);
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(loop);
}

/* Each leaves at once, in order with what was queued before, also while the kernel takes nothing.
 */
Test(ipc, secrets_keep_their_place)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};
    uint64_t id = 0;

    start(&a, loop, true, "listener", 0);
    start(&b, loop, false, "dialer", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    for (size_t i = 0; i < 100; i++) {
        static const size_t lens[] = {0, 1, 100, 5000, 300000};

        send_data(&b, id++, i);
        send_secret(&b, id++, lens[i % ARRAY_LEN(lens)]);
    }
    send_data(&b, id++, 10);
    WAIT_FOR(loop, a.frames == id);
    cr_assert_eq(stats(&b).malformed + stats(&a).malformed, 0);
    cr_assert_geq(stats(&b).batches_sent, 100);
    cr_assert_eq(b.downs, 0);
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(loop);
}

static const struct {
    const char *url;
    bool listen;
    int error;
} start_rows[] = {
    {"tcp://127.0.0.1:1", true, -EINVAL},
    {"ipc://", true, -EINVAL},
    {"", false, -EINVAL},
    {"ipc:///tmp/0123456789012345678901234567890123456789012345678901234567890123456789012345678901"
     "2345678901234567890123456789",
     true, -ENAMETOOLONG},
    {"ipc:///nonexistent/dir/link", true, -ENOENT},
    {NULL, true, -EADDRINUSE},
};

Test(ipc, start_errors)
{
    struct loop *loop = loop_new();
    struct end a = {0}, e = {0};

    start(&a, loop, true, "first", 0);
    for (size_t i = 0; i < ARRAY_LEN(start_rows); i++) {
        struct ipc_link_args args = {.loop = loop,
                                     .name = "x",
                                     .listen = start_rows[i].listen,
                                     .url = start_rows[i].url != NULL ? start_rows[i].url : url,
                                     .ops = &ops,
                                     .user = &e};

        cr_assert_eq(ipc_link_start(&args, &e.link), start_rows[i].error, "row %zu", i);
    }
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* ---- what the log says ---- */

/* Runs the loop until the log has the text, and returns the log. */
static const char *until_logged(struct loop *loop, const char *log, const char *text)
{
    static char content[4096];

    content[0] = '\0';
    while (strstr(content, text) == NULL) {
        FILE *f = fopen(log, "re");

        loop_run_once(loop, 10);
        cr_assert_not_null(f);
        content[fread(content, 1, sizeof(content) - 1, f)] = '\0';
        fclose(f);
    }
    return content;
}

/* A link warns only once a minute, and on a busy machine its time may be up before it has met the
 * cause. Then a new one gets more time, but less than a second, which would show in the text. */
static void start_until_warned(struct ipc_link_args args, const char *log, const char *text)
{
    CLEANUP(freep) char *warning = xasprintf("%s has not been up", args.name);
    struct end *e = args.user;

    for (;; args.late_ms = MIN(2 * args.late_ms, 500U)) {
        cr_assert_eq(truncate(log, 0), 0);
        cr_assert_eq(ipc_link_start(&args, &e->link), 0);
        if (strstr(until_logged(args.loop, log, warning), text) != NULL)
            return;
        ipc_link_stop(e->link, 0);
    }
}

Test(ipc, a_link_that_does_not_come_up_says_why)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {.refusals = INT_MAX};
    struct ipc_link_args args = {
        .loop = loop, .name = "link a-b", .url = url, .late_ms = 1, .ops = &ops, .user = &b};
    CLEANUP(freep) char *log = xasprintf("%s/log", dir);

    cr_assert_eq(log_open("test", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, log), 0);
    b.hello = "dialer";
    start_until_warned(args, log, "link a-b has not been up for 0 s: nobody listens (ipc:///");
    ipc_link_stop(b.link, 0);
    start(&a, loop, true, "listener", 0);
    args.late_ms = 50;
    start_until_warned(args, log, "s: the other side is of another version (");
    b.refusals = 0;
    until_logged(loop, log, "link a-b is up");
    ipc_link_stop(b.link, 0);
    ipc_link_stop(a.link, 0);
    args.listen = true;
    cr_assert_eq(ipc_link_start(&args, &b.link), 0);
    until_logged(loop, log, "s: nobody has called (");
    ipc_link_stop(b.link, 0);
    log_close();
    unlink(log);
    loop_free(loop);
}

/* ---- against a bare socket ---- */

static int unix_socket(struct sockaddr_un *addr)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    cr_assert(fd >= 0);
    *addr = (struct sockaddr_un){.sun_family = AF_UNIX};
    cr_assert(strlen(url) - strlen("ipc://") < sizeof(addr->sun_path));
    strcpy(addr->sun_path, url + strlen("ipc://"));
    return fd;
}

static int nng_dials;

__typeof__(nng_stream_dialer_dial) __real_nng_stream_dialer_dial, __wrap_nng_stream_dialer_dial;

void __wrap_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio)
{
    nng_dials++;
    __real_nng_stream_dialer_dial(dialer, aio);
}

static void fail_to_dial(void)
{
    struct end e = {.loop = loop_new(), .hello = "dialer"};
    struct ipc_link_args args = {
        .loop = e.loop, .name = "link", .url = url, .late_ms = 1, .ops = &ops, .user = &e};
    CLEANUP(freep) char *log = xasprintf("%s/log", dir);

    cr_assert_eq(log_open("test", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, log), 0);
    start_until_warned(args, log, "nobody listens");
    ipc_link_stop(e.link, 0);
    log_close();
    unlink(log);
    loop_free(e.loop);
}

/* Its poller would spin on the failed socket. */
Test(ipc, nng_does_not_dial_where_nobody_listens)
{
    struct sockaddr_un addr;
    int fd = unix_socket(&addr);

    fail_to_dial();
    cr_assert_eq(nng_dials, 0, "without a file");
    cr_assert_eq(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    close(fd);
    fail_to_dial();
    cr_assert_eq(nng_dials, 0, "with the file of a dead listener");
}

static int call(void)
{
    struct sockaddr_un addr;
    int fd = unix_socket(&addr);

    cr_assert_eq(connect(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    return fd;
}

struct small_batch {
    struct ipc_batch_header h;
    struct ipc_frame_header f;
    uint8_t body[8], extra;
};
enum { SMALL_BATCH_BYTES = offsetof(struct small_batch, extra) };

static struct small_batch small_batch(uint16_t type, uint64_t id)
{
    return (struct small_batch){
        .h = {.magic = IPC_BATCH_MAGIC,
              .version = IPC_BATCH_VERSION,
              .frame_count = 1,
              .frames_len = SMALL_BATCH_BYTES - sizeof(struct ipc_batch_header)},
        .f = {.body_len = 8, .type = type, .id = id},
        .body = {(uint8_t)id},
    };
}

static void send_bytes(int fd, const void *data, size_t len)
{
    cr_assert_eq(send(fd, data, len, MSG_NOSIGNAL), (ssize_t)len);
}

static void send_small(int fd, uint16_t type, uint64_t id)
{
    struct small_batch b = small_batch(type, id);

    send_bytes(fd, &b, SMALL_BATCH_BYTES);
}

static void read_bytes(int fd, struct end *e, void *data, size_t len)
{
    for (size_t got = 0; got < len;) {
        ssize_t n = recv(fd, (char *)data + got, len - got, MSG_DONTWAIT);

        cr_assert(n > 0 || (n < 0 && errno == EAGAIN));
        if (n > 0)
            got += (size_t)n;
        else
            loop_run_once(e->loop, 1);
    }
}

/* The next batch, which must have one frame of that type. */
static void expect_frame(int fd, struct end *e, uint16_t type)
{
    struct {
        struct ipc_batch_header h;
        struct ipc_frame_header f;
    } m;
    char body[100];

    read_bytes(fd, e, &m, sizeof(m));
    cr_assert_eq(m.h.magic, IPC_BATCH_MAGIC);
    cr_assert_eq(m.h.frame_count, 1);
    cr_assert_eq(m.f.type, type);
    cr_assert_eq(m.h.frames_len, sizeof(m.f) + m.f.body_len);
    cr_assert_leq(m.f.body_len, sizeof(body));
    read_bytes(fd, e, body, m.f.body_len);
}

/* A connection that is up, to a listener. */
static int call_and_greet(struct end *e)
{
    int fd = call();

    expect_frame(fd, e, IPC_TYPE_HELLO);
    send_small(fd, IPC_TYPE_HELLO, 1000000);
    WAIT_FOR(e->loop, ipc_link_is_up(e->link));
    return fd;
}

/* One valid batch with a frame of 8 bytes, damaged: `set` is the 32-bit word at `offset`. */
static const struct {
    const char *what;
    size_t offset;
    uint32_t set;
} malformed_rows[] = {
    {"magic", 0, 0x12345678},
    {"version", 4, 1},
    {"in a ring that only a listener has", 4, IPC_BATCH_IN_RING << 16 | IPC_BATCH_VERSION},
    {"longer than any batch", 8, IPC_BATCH_BYTES_MAX},
    {"4 GiB", 8, 0xffffffff},
    {"no bytes for its frame", 8, 0},
    {"cut in the frame header", 8, 10},
    {"cut in the body", 8, 23},
    {"a byte after the last frame", 8, 25},
    {"more frames than bytes", 12, 2},
    {"many more frames", 12, 0xffffffff},
    {"fewer frames", 12, 0},
    {"consumed more than was sent", 16, 1},
    {"body longer than the batch", 32, 9},
    {"body shorter", 32, 7},
    {"body of 4 GiB", 32, 0xffffffff},
    {"type 0", 36, 0},
    {"reserved type", 36, 2},
    {"a second HELLO", 36, IPC_TYPE_HELLO},
    {"reserved field", 36, 0x10000 + TYPE_DATA},
};

Test(ipc, malformed_batch_costs_the_connection_only)
{
    struct loop *loop = loop_new();
    struct end a = {0};

    start(&a, loop, true, "listener", 0);
    for (size_t i = 0; i < ARRAY_LEN(malformed_rows); i++) {
        struct small_batch b = small_batch(TYPE_DATA, 0);
        int fd = call_and_greet(&a);

        memcpy((char *)&b + malformed_rows[i].offset, &malformed_rows[i].set, 4);
        send_bytes(fd, &b, SMALL_BATCH_BYTES + 1);
        WAIT_FOR(loop, a.downs == (int)i + 1);
        cr_assert_eq(stats(&a).malformed, i + 1, "%s", malformed_rows[i].what);
        cr_assert_eq(a.frames, 0, "%s", malformed_rows[i].what);
        close(fd);
    }
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* ---- who ends a connection, or makes one and does not go on ---- */

/* What may connect to a link's socket and is no peer. Each returns what to close at the end. */
static int hangs_up_at_once(void)
{
    close(call());
    return -1;
}

static int says_nothing(void)
{
    return call();
}

static int sends_half_a_header(void)
{
    struct small_batch b = small_batch(IPC_TYPE_HELLO, 0);
    int fd = call();

    send_bytes(fd, &b, 11);
    return fd;
}

static int sends_half_a_header_and_leaves(void)
{
    close(sends_half_a_header());
    return -1;
}

static int sends_garbage(void)
{
    int fd = call();

    send_bytes(fd, "GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", 36);
    return fd;
}

static int sends_data_before_hello(void)
{
    int fd = call();

    send_small(fd, TYPE_DATA, 0);
    return fd;
}

static int takes_nothing(void)
{
    int fd = call();

    shutdown(fd, SHUT_RD);
    return fd;
}

static int (*const strangers[])(void) = {
    hangs_up_at_once,    says_nothing,
    sends_half_a_header, sends_half_a_header_and_leaves,
    sends_garbage,       sends_data_before_hello,
    takes_nothing,
};

Test(ipc, strangers_do_not_keep_a_peer_out)
{
    enum { ROUNDS = 40 };
    struct loop *loop = loop_new();
    struct end a = {0};
    int fds[ROUNDS * ARRAY_LEN(strangers)];
    size_t count = 0;

    start(&a, loop, true, "listener", 0);
    for (int i = 0; i < ROUNDS; i++) {
        struct end b = {0};

        for (size_t k = 0; k < ARRAY_LEN(strangers); k++) {
            fds[count++] = strangers[(k + (size_t)i) % ARRAY_LEN(strangers)]();
            if (i % 2 == 0) /* else they wait in a row */
                loop_run_once(loop, 0);
        }
        start(&b, loop, false, "dialer", 0);
        WAIT_FOR(loop, ipc_link_is_up(a.link) && ipc_link_is_up(b.link));
        cr_assert_str_eq(a.peer_hello, "dialer");
        fds[count - 1] < 0 ? 0 : close(fds[count - 1]);
        fds[count - 1] = strangers[(size_t)i % ARRAY_LEN(strangers)]();
        for (uint64_t id = 0; id < 5; id++) {
            send_data(&b, id, 100);
            loop_run_once(loop, 0);
        }
        WAIT_FOR(loop, a.frames == 5 * ((uint64_t)i + 1));
        ipc_link_stop(b.link, 100);
        WAIT_FOR(loop, !ipc_link_is_up(a.link));
    }
    for (size_t i = 0; i < count; i++) {
        if (fds[i] >= 0)
            close(fds[i]);
    }
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

Test(ipc, a_listener_that_hangs_up_does_not_silence_the_dialer)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};
    struct sockaddr_un addr;
    int fd = unix_socket(&addr), caller;

    cr_assert_eq(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(listen(fd, 16), 0);
    cr_assert_eq(fcntl(fd, F_SETFL, O_NONBLOCK), 0);
    start(&b, loop, false, "dialer", 0);
    for (int i = 0; i < 50; i++) {
        WAIT_FOR(loop, (caller = accept4(fd, NULL, NULL, SOCK_CLOEXEC)) >= 0);
        close(caller);
    }
    close(fd);
    unlink(addr.sun_path);
    start(&a, loop, true, "listener", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    ipc_link_stop(b.link, 0);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

static void *close_fd(void *user)
{
    close(*(int *)user);
    return NULL;
}

Test(ipc, connections_end_while_frames_are_sent)
{
    struct loop *loop = loop_new();
    struct end a = {0};

    start(&a, loop, true, "listener", 0);
    for (int i = 0; i < 100; i++) {
        int fd = call_and_greet(&a);
        pthread_t thread;

        cr_assert_eq(pthread_create(&thread, NULL, close_fd, &fd), 0);
        for (uint64_t id = 0; ipc_link_is_up(a.link); id++) {
            send_data(&a, id, i % 2 == 0 ? 100 : 100000);
            loop_run_once(loop, 0);
        }
        pthread_join(thread, NULL);
    }
    cr_assert_eq(a.downs, 100);
    cr_assert_eq(stats(&a).malformed, 0);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* The kernel reports a peer that ends with something unread as an error, before what it sent was
 * read. */
Test(ipc, what_arrived_before_the_end_is_delivered)
{
    struct loop *loop = loop_new();
    struct end a = {0};

    start(&a, loop, true, "listener", 0);
    for (int i = 0; i < 50; i++) {
        int fd = call_and_greet(&a);

        a.frames = 0;
        send_data(&a, 0, 100); /* never read */
        loop_run_once(loop, 0);
        for (uint64_t id = 0; id < 200; id++)
            send_small(fd, TYPE_ECHO, 0);
        close(fd);
        if (i % 2 == 0) /* it ends while we send */
            send_data(&a, 1, 100);
        WAIT_FOR(loop, a.downs == i + 1);
        cr_assert_eq(a.frames, 200);
    }
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

Test(ipc, who_takes_nothing_any_more_is_left)
{
    struct loop *loop = loop_new();
    struct end a = {0};
    int fd;

    start(&a, loop, true, "listener", 0);
    fd = call_and_greet(&a);
    shutdown(fd, SHUT_RD);
    send_data(&a, 0, 100);
    WAIT_FOR(loop, a.downs == 1);
    close(call_and_greet(&a));
    close(fd);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

Test(ipc, nothing_queued_for_a_peer_reaches_its_successor)
{
    struct loop *loop = loop_new();
    struct end a = {0};
    int fd;

    start(&a, loop, true, "listener", 0);
    for (int i = 0; i < 10; i++) {
        fd = call_and_greet(&a);
        for (uint64_t id = 0; id < 10; id++) { /* more than the kernel takes */
            send_data(&a, id, 500000);
            loop_run_once(loop, 0);
        }
        close(fd);
        WAIT_FOR(loop, a.downs == 2 * i + 1);
        fd = call_and_greet(&a);
        ipc_link_send(a.link, TYPE_ECHO, 0, BYTES_EMPTY);
        expect_frame(fd, &a, TYPE_ECHO);
        close(fd);
        WAIT_FOR(loop, a.downs == 2 * i + 2);
    }
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* ---- descriptors ---- */

/* So many may still be opened. */
static void leave_descriptors(struct rlimit *old, rlim_t count)
{
    struct rlimit few;
    int fds[8];

    cr_assert_eq(getrlimit(RLIMIT_NOFILE, old), 0);
    few = *old;
    for (rlim_t i = 0; i <= count; i++) /* the lowest that are free */
        fds[i] = dup(STDIN_FILENO);
    few.rlim_cur = (rlim_t)fds[count];
    for (rlim_t i = 0; i <= count; i++)
        close(fds[i]);
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &few), 0);
}

/* A caller comes while another one, who says nothing, is there, and descriptors run out: with none
 * left he cannot be accepted, with one left not be waited for. */
Test(ipc, a_listener_out_of_descriptors_goes_on_later)
{
    for (rlim_t left = 0; left < 2; left++) {
        struct loop *loop = loop_new();
        struct end a = {0}, b = {0};
        struct sockaddr_un addr;
        struct rlimit old;
        int silent, late;

        start(&a, loop, true, "listener", 0);
        loop_run_once(loop, 0);
        silent = call();
        expect_frame(silent, &a, IPC_TYPE_HELLO);
        late = unix_socket(&addr);
        leave_descriptors(&old, left);
        cr_assert_eq(connect(late, (struct sockaddr *)&addr, sizeof(addr)), 0);
        for (int i = 0; i < 20; i++)
            loop_run_once(loop, 5);
        cr_assert_eq(setrlimit(RLIMIT_NOFILE, &old), 0);
        start(&b, loop, false, "dialer", 0);
        WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
        close(silent);
        close(late);
        ipc_link_stop(b.link, 0);
        ipc_link_stop(a.link, 0);
        loop_free(loop);
    }
}

static int count_descriptors(void)
{
    int n = 0;

    for (int fd = 0; fd < 1000; fd++)
        n += fcntl(fd, F_GETFD) >= 0;
    return n;
}

Test(ipc, connections_leave_no_descriptors)
{
    struct loop *loop = loop_new();
    struct end a = {0};
    int before;

    start(&a, loop, true, "listener", 0);
    close(call_and_greet(&a));
    WAIT_FOR(loop, a.downs == 1);
    before = count_descriptors();
    for (int i = 0; i < 2000; i++) {
        close(call_and_greet(&a));
        if (i % 3 == 0) /* two at once: one waits, or is let go when the other is up */
            close(call());
        WAIT_FOR(loop, a.downs == i + 2);
    }
    WAIT_FOR(loop, count_descriptors() <= before); /* a thread of nng closes them */
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* ---- shared memory ---- */

static size_t random_len(struct prng *p)
{
    return 1 + prng_below(p, 1ULL << (8 + prng_below(p, 14)));
}

/* The oracle is a list of the places in use. */
Test(ipc, places_of_the_ring_never_overlap)
{
    enum { STEPS = 4000 };
    static struct ipc_ring_place places[STEPS];
    CLEANUP(freep) uint8_t *data = xcalloc(1, IPC_RING_BYTES + 1);
    struct ipc_ring *ring, *view;
    size_t first = 0, end = 0, refused = 0, overlaps = 0;
    struct prng p;
    int fd;

    prng_init(&p, 1);
    cr_assert_eq(ipc_ring_new(&ring, &fd), 0);
    cr_assert_eq(ipc_ring_map(fd, &view), 0);
    cr_assert_neq(ftruncate(fd, 0), 0);
    for (size_t step = 0; step < STEPS; step++) {
        struct bytes tail = bytes_of(data, step < 600 ? 1 : random_len(&p));
        struct ipc_ring_place *new = &places[end];

        if (!ipc_ring_put(ring, bytes_of(&end, sizeof(end)), tail, end + 1, new)) {
            cr_assert_lt(first, end);
            refused++;
        } else {
            for (size_t i = first; i < end; i++)
                overlaps += new->offset < places[i].offset + places[i].len &&places[i].offset <
                            new->offset + new->len;
            end++;
        }
        if (step < 600 || prng_below(&p, 12) != 0)
            continue;
        ipc_ring_rest(ring);
        ipc_ring_rest(ring);
        for (size_t n = prng_below(&p, end - first + 1); n > 0; n--, first++)
            cr_assert_arr_eq(ipc_ring_get(view, places[first]).data, &first, sizeof(first));
        ipc_ring_release(ring, first);
    }
    cr_assert_eq(overlaps, 0);
    cr_assert(refused > 100 && end > STEPS / 2, "%zu refused, %zu taken", refused, end);
    ipc_ring_release(ring, end);
    cr_assert_not(ipc_ring_put(ring, bytes_of(data, IPC_RING_BYTES + 1), BYTES_EMPTY, 0, places));
    cr_assert_eq(ipc_ring_get(view, (struct ipc_ring_place){IPC_RING_BYTES, 1}).len, 0);
    cr_assert_eq(ipc_ring_get(view, (struct ipc_ring_place){UINT32_MAX, 2}).len, 0);
    ipc_ring_free(ring);
    ipc_ring_free(view);
    close(fd);
}

Test(ipc, a_ring_that_could_shrink_is_refused)
{
    CLEANUP(closep) int fd = memfd_create("unsealed", MFD_ALLOW_SEALING);
    struct ipc_ring *ring;

    cr_assert_eq(ftruncate(fd, IPC_RING_BYTES), 0);
    cr_assert_eq(ipc_ring_map(fd, &ring), -EPROTO);
}

/* The resident kB of all rings of this process; -1 if it has none. */
static long ring_kb(void)
{
    FILE *f = fopen("/proc/self/smaps", "re");
    bool is_ring = false;
    long sum = -1, kb;
    char line[512];

    cr_assert_not_null(f);
    while (fgets(line, sizeof(line), f) != NULL) {
        is_ring = is_ring || strstr(line, "conclave-link") != NULL;
        if (is_ring && sscanf(line, "Rss: %ld", &kb) == 1) {
            sum = MAX(sum, 0L) + kb;
            is_ring = false;
        }
    }
    fclose(f);
    return sum;
}

Test(ipc, ring_and_stream_keep_the_order_and_the_ring_rests)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};
    CLEANUP(freep) uint8_t *data = xmalloc((2 << 20) + 256);
    uint64_t id = 0;
    struct prng p;

    for (size_t i = 0; i < (2 << 20) + 256; i++)
        data[i] = (uint8_t)i;
    prng_init(&p, 2);
    start(&a, loop, true, "listener", 0);
    start(&b, loop, false, "dialer", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    while (id < 600) {
        for (uint64_t n = prng_below(&p, 80); n > 0; n--, id++) /* often more than the ring holds */
            ipc_link_send(a.link, TYPE_DATA, id, bytes_of(data + id % 256, random_len(&p)));
        loop_run_once(loop, 0);
        if (prng_below(&p, 2) == 0)
            WAIT_FOR(loop, b.frames == id);
    }
    WAIT_FOR(loop, b.frames == id);
    cr_assert_gt(stats(&a).batches_shared, 20);
    cr_assert_lt(stats(&a).batches_shared + 20, stats(&a).batches_sent);
    cr_assert_gt(ring_kb(), 1000);
    WAIT_FOR(loop, ring_kb() == 0);
    ipc_link_stop(a.link, 0);
    WAIT_FOR(loop, b.downs == 1);
    cr_assert_eq(ring_kb(), -1);
    ipc_link_stop(b.link, 0);
    loop_free(loop);
}

Test(ipc, what_is_in_the_ring_outlives_its_sender)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};

    start(&b, loop, false, "dialer", 0);
    for (int round = 1; round <= 3; round++) {
        start(&a, loop, true, "listener", 0);
        WAIT_FOR(loop, a.ups == round && b.ups == round);
        send_data(&a, 0, 1000000);
        cr_assert_eq(stats(&a).batches_shared, 1);
        ipc_link_stop(a.link, 0);
        a.downs++;
        WAIT_FOR(loop, b.downs == round);
        cr_assert_eq(b.frames, (uint64_t)round);
    }
    ipc_link_stop(b.link, 0);
    loop_free(loop);
}

static struct end *overwriter;

/* Lets the sender see a response and send again, before it looks at the frame. */
static void on_frame_late(void *user, const struct ipc_frame *frame)
{
    if (frame->id == 0) {
        send_data(user, 0, 60000);
        WAIT_FOR(overwriter->loop, overwriter->frames == 1);
        send_data(overwriter, 1, frame->body.len);
    }
    on_frame(user, frame);
}

Test(ipc, a_frame_stays_whole_until_its_callback_returns)
{
    struct ipc_link_ops late_ops = ops;
    struct end a = {0}, b = {.loop = loop_new(), .hello = "dialer"};
    struct ipc_link_args args = {
        .loop = b.loop, .name = "b", .url = url, .ops = &late_ops, .user = &b};

    late_ops.on_frame = on_frame_late;
    overwriter = &a;
    start(&a, loop_new(), true, "listener", 0);
    cr_assert_eq(ipc_link_start(&args, &b.link), 0);
    while (a.ups == 0) {
        loop_run_once(a.loop, 1);
        loop_run_once(b.loop, 1);
    }
    send_data(&a, 0, 100000);
    WAIT_FOR(b.loop, b.frames == 2);
    cr_assert_eq(stats(&a).batches_shared, 2);
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(a.loop);
    loop_free(b.loop);
}

/* ---- secrets ---- */

/* The mark lies at the end of a frame of len bytes. */
static void send_marked(struct end *e, size_t len, const uint8_t masked[MARK_BYTES], bool secret)
{
    struct buf *b = ipc_link_begin(e->link, TYPE_ECHO, 0);
    uint8_t *p = buf_reserve(b, len);

    if (secret)
        ipc_link_set_secret(e->link);
    memset(p, 0, len - MARK_BYTES);
    put_mark(p + len - MARK_BYTES, masked);
    b->len += len;
    ipc_link_end(e->link);
}

static void on_any_frame(void *user, const struct ipc_frame *frame)
{
    struct end *e = user;

    e->frames++;
}

Test(ipc, secrets_leave_nothing_in_memory, .disabled = SHADOWED)
{
    static const size_t lens[] = {100, 60000, 3000000};
    struct ipc_link_ops quiet_ops = ops;
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0};
    struct ipc_link_args args = {
        .loop = loop, .name = "b", .url = url, .ops = &quiet_ops, .user = &b};
    uint8_t masked[MARK_BYTES];

    quiet_ops.on_frame = on_any_frame;
    start(&a, loop, true, "listener", 0);
    b.hello = "dialer";
    cr_assert_eq(ipc_link_start(&args, &b.link), 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    for (int secret = 1; secret >= 0; secret--) {
        for (size_t i = 0; i < sizeof(masked); i++)
            masked[i] = (uint8_t)(i * 37 + (size_t)secret);
        b.frames = 0;
        for (uint64_t i = 0; i < 60; i++) { /* those in front and behind move it about */
            ipc_link_send(a.link, TYPE_ECHO, 0, bytes_of(lens, sizeof(lens)));
            send_marked(&a, lens[i % ARRAY_LEN(lens)], masked, secret != 0);
        }
        WAIT_FOR(loop, b.frames == 120);
        if (secret) /* the sender learns a little later than the receiver that the last one is
                       through */
            WAIT_FOR(loop, !memory_has(masked));
    }
    cr_assert(memory_has(masked), "the search finds what is there");
    ipc_link_stop(a.link, 0);
    ipc_link_stop(b.link, 0);
    loop_free(loop);
}

Test(ipc, second_dialer_gets_in_when_the_first_is_gone)
{
    struct loop *loop = loop_new();
    struct end a = {0}, b = {0}, c = {0};

    start(&a, loop, true, "listener", 0);
    start(&b, loop, false, "first", 0);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    start(&c, loop, false, "second", 0);
    for (int i = 0; i < 20; i++) { /* b is served while c knocks */
        send_data(&b, (uint64_t)i, 100);
        WAIT_FOR(loop, a.frames == (uint64_t)i + 1);
        loop_run_once(loop, 5);
    }
    cr_assert_eq(c.ups, 0);
    cr_assert_eq(a.ups, 1);
    cr_assert_str_eq(a.peer_hello, "first");
    ipc_link_stop(b.link, 0);
    WAIT_FOR(loop, a.ups == 2 && c.ups == 1);
    cr_assert_str_eq(a.peer_hello, "second");
    send_data(&c, 0, 100);
    WAIT_FOR(loop, a.frames == 21);
    ipc_link_stop(c.link, 0);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

/* ---- across processes ---- */

/* ipc_peer lies beside this program. */
static pid_t spawn(bool listen, const char *role)
{
    char self[4096] = {0}, *program;
    pid_t pid;

    cr_assert(readlink("/proc/self/exe", self, sizeof(self) - 1) > 0);
    *strrchr(self, '/') = '\0';
    program = xasprintf("%s/ipc_peer", self);
    pid = fork();
    cr_assert(pid >= 0);
    if (pid == 0) {
        execl(program, program, url, listen ? "listen" : "dial", role, NULL);
        _exit(127);
    }
    free(program);
    return pid;
}

static int reap(pid_t pid)
{
    int status;

    cr_assert_eq(waitpid(pid, &status, 0), pid);
    return status;
}

/* The inode of a process's descriptor; 0: it is no socket. */
static unsigned long socket_inode(pid_t pid, int fd)
{
    char path[64], target[64] = "";
    unsigned long inode = 0;

    snprintf(path, sizeof(path), "/proc/%d/fd/%d", (int)pid, fd);
    if (readlink(path, target, sizeof(target) - 1) > 0)
        sscanf(target, "socket:[%lu]", &inode);
    return inode;
}

/* Does more than one epoll of a process wait for the same socket? proc(5), fdinfo. */
static bool is_any_watched_twice(pid_t pid)
{
    unsigned long inodes[100];
    size_t count = 0;

    for (int fd = 0; fd < 1000; fd++) {
        char path[64], line[256];
        int watched;
        FILE *f;

        snprintf(path, sizeof(path), "/proc/%d/fdinfo/%d", (int)pid, fd);
        f = fopen(path, "re");
        while (f != NULL && fgets(line, sizeof(line), f) != NULL && count < ARRAY_LEN(inodes)) {
            if (sscanf(line, "tfd: %d", &watched) == 1 && socket_inode(pid, watched) != 0)
                inodes[count++] = socket_inode(pid, watched);
        }
        if (f != NULL)
            fclose(f);
    }
    cr_assert(count > 0 && count < ARRAY_LEN(inodes));
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < i; k++) {
            if (inodes[i] == inodes[k])
                return true;
        }
    }
    return false;
}

/* nng's poller would spin from a hang-up on until our loop has come to it. */
Test(ipc, only_the_loop_waits_for_a_connection)
{
    for (int child_listens = 0; child_listens < 2; child_listens++) {
        struct loop *loop = loop_new();
        struct end a = {0};
        pid_t child;

        start(&a, loop, !child_listens, "parent", 0);
        child = spawn(child_listens, "serve");
        WAIT_FOR(loop, a.ups == 1);
        send_data(&a, 0, 100);
        WAIT_FOR(loop, a.frames == 1);
        cr_expect_not(is_any_watched_twice(getpid()));
        cr_expect_not(is_any_watched_twice(child));
        kill(child, SIGKILL);
        reap(child);
        ipc_link_stop(a.link, 0);
        loop_free(loop);
    }
}

/* SIGKILL, also with a listener's socket file left behind, with sends in flight. */
static void peer_is_killed(bool child_listens)
{
    enum { LIVES = 4 };
    struct loop *loop = loop_new();
    struct end a = {0};

    start(&a, loop, !child_listens, "parent", 0);
    for (int i = 0; i < LIVES; i++) {
        pid_t child = spawn(child_listens, "serve");

        a.frames = 0;
        WAIT_FOR(loop, a.ups == i + 1);
        for (uint64_t id = 0; id < 100; id++)
            send_data(&a, id, 100);
        WAIT_FOR(loop, a.frames == 100);
        if (i == 1) { /* much queued in the kernel, and behind it */
            kill(child, SIGSTOP);
            for (uint64_t id = 100; id < 140; id++) {
                send_data(&a, id, 500000);
                loop_run_once(loop, 0);
            }
            cr_assert_not(ipc_link_writable(a.link));
            cr_assert(ipc_link_is_up(a.link));
        }
        if (i == 2)
            ipc_link_send(a.link, TYPE_DIE, 0, BYTES_EMPTY);
        else
            kill(child, SIGKILL);
        WAIT_FOR(loop, a.downs == i + 1);
        cr_assert(WIFSIGNALED(reap(child)));
    }
    cr_assert_eq(stats(&a).malformed, 0);
    ipc_link_stop(a.link, 1000);
    loop_free(loop);
}

Test(ipc, dialing_peer_is_killed)
{
    peer_is_killed(false);
}

Test(ipc, listening_peer_is_killed)
{
    peer_is_killed(true);
}

Test(ipc, stopped_peer_keeps_the_link_and_uses_up_its_credit)
{
    struct loop *loop = loop_new();
    struct end a = {0};
    uint64_t id = 0;
    pid_t child;

    start(&a, loop, true, "parent", 1 << 20);
    child = spawn(false, "serve");
    WAIT_FOR(loop, a.ups == 1);
    kill(child, SIGSTOP);
    while (ipc_link_writable(a.link)) {
        send_data(&a, id++, 10000);
        loop_run_once(loop, 0);
    }
    cr_assert(ipc_link_is_up(a.link));
    kill(child, SIGCONT);
    WAIT_FOR(loop, a.writables == 1 && a.frames == id);
    cr_assert_eq(a.downs, 0);
    kill(child, SIGKILL);
    reap(child);
    WAIT_FOR(loop, a.downs == 1);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}

Test(ipc, stop_delivers_what_was_queued)
{
    struct loop *loop = loop_new();
    struct end a = {0};
    pid_t child;

    start(&a, loop, true, "parent", 0);
    child = spawn(false, "send");
    WAIT_FOR(loop, a.downs == 1);
    cr_assert_eq(a.frames, 20000);
    cr_assert_eq(reap(child), 0);
    ipc_link_stop(a.link, 0);
    loop_free(loop);
}
