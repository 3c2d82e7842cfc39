/*
 * The server: listeners with an accept budget, the list of connections, one timer that looks at their
 * deadlines (a scan: with a field per connection it costs less than a timer each, and deadlines here
 * need no precision), and drain.
 */
#include "lib/http/http_server.h"
#include "lib/http/http_internal.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/util/xmalloc.h"

const struct http_limits http_limits_default = {
    .connections_max = 20000,
    .streams_max = UINT32_MAX,
    .requests_max = 200000,
    .header_bytes_max = 65536,
    .body_bytes_max = 2 * 1024 * 1024,
    .buffered_bytes_max = 256 * 1024 * 1024,
    .output_bytes_max = 256 * 1024,
    .queued_bytes_max = 64 * 1024 * 1024,
    .header_ms_max = 10 * 1000,
    .body_ms_max = 60 * 1000,
    .idle_ms_max = 120 * 1000,
    .resets_per_s_max = 100000,
    .ping_ms_min = 5 * 1000,
    .ping_strikes_max = 2,
    .keepalive_ms = 2 * 3600 * 1000,
    .keepalive_timeout_ms = 20 * 1000,
};

enum {
    TICK_MS_MAX = 1000,
    TICK_MS_MIN = 5,
    CROWD = 256, /* of TLS handshakes in progress */
};

static uint64_t min_time(uint64_t a, uint64_t b)
{
    return b != 0 && b < a ? b : a;
}

/* Fine enough for the shortest deadline. */
static uint64_t tick_ms(const struct http_limits *l)
{
    uint64_t ms = 8 * TICK_MS_MAX;

    ms = min_time(ms, l->header_ms_max);
    ms = min_time(ms, l->body_ms_max);
    ms = min_time(ms, l->idle_ms_max);
    ms = min_time(ms, l->keepalive_ms);
    ms = min_time(ms, l->keepalive_timeout_ms) / 8;
    return MAX(MIN(ms, (uint64_t)TICK_MS_MAX), (uint64_t)TICK_MS_MIN);
}

static void listener_free(struct http_listener *l)
{
    http_steer_reopen(l);
    loop_io_free(l->io);
    close(l->fd);
    list_remove(&l->link);
    free(l);
}

static void drain_check(struct http_server *server)
{
    void (*done)(void *user) = server->drain_done;

    if (!server->draining || done == NULL || !list_empty(&server->conns))
        return;
    server->drain_done = NULL;
    done(server->drain_user);
}

/* Returns whether any was paused. */
static bool resume_listeners(struct http_server *server)
{
    bool paused = false;

    LIST_FOREACH(it, &server->listeners) {
        struct http_listener *l = LIST_ENTRY(it, struct http_listener, link);

        paused = paused || l->paused;
        if (l->paused)
            loop_io_set(l->io, LOOP_READ);
        l->paused = false;
    }
    return paused;
}

static bool is_new_tls(const struct http_conn *conn)
{
    return conn->proto == NULL && !conn->lingering && conn->transport.ops->handshake != NULL;
}

static bool has_spoken(const struct http_conn *conn)
{
    return conn->has_begun_handshake || !list_empty(&conn->unread_link);
}

/* A crowd of handshakes keeps the clients' hosts as busy as the server, so the deadline for a slow
 * client would close them all. They get as long as an idle connection. A silent connection makes no
 * crowd, but may be the next of such a host, so it is spared while the crowd lasts. */
static void prolong_crowd(struct http_server *server, uint64_t now_ms)
{
    size_t count = 0;

    LIST_FOREACH(it, &server->conns) {
        const struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        count += is_new_tls(conn) && has_spoken(conn);
    }
    if (count < CROWD)
        return;
    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);
        uint64_t end_ms = conn->opened_ms + server->limits.idle_ms_max;

        if (!has_spoken(conn))
            end_ms = MIN(end_ms, now_ms + server->limits.header_ms_max);
        if (is_new_tls(conn) && conn->deadline_ms != 0)
            conn->deadline_ms = MAX(conn->deadline_ms, end_ms);
    }
}

static void server_on_tick(void *user)
{
    struct http_server *server = user;
    uint64_t now_ms = loop_now_ms(server->loop);
    bool cut = server->draining && now_ms >= server->drain_deadline_ms;

    prolong_crowd(server, now_ms);
    LIST_FOREACH_SAFE(it, next, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (cut)
            http_conn_destroy(conn);
        else
            http_conn_tick(conn, now_ms);
    }
    if (!resume_listeners(server) && list_empty(&server->conns))
        loop_timer_stop(server->tick);
    drain_check(server);
}

void http_server_tick_start(struct http_server *server)
{
    uint64_t ms = tick_ms(&server->limits);

    if (!loop_timer_active(server->tick))
        loop_timer_start_chore(server->tick, ms);
}

void http_server_conn_gone(struct http_server *server)
{
    resume_listeners(server);
    /* drain_check runs from the tick, which is the loop's own context */
    if (server->draining && list_empty(&server->conns))
        loop_timer_start(server->tick, 0, TICK_MS_MIN);
}

const char *http_server_date(struct http_server *server)
{
    struct timespec ts;
    struct tm tm;

    clock_gettime(CLOCK_REALTIME_COARSE, &ts);
    if (ts.tv_sec != server->date_s) {
        server->date_s = ts.tv_sec;
        gmtime_r(&ts.tv_sec, &tm);
        strftime(server->date, sizeof(server->date), "%a, %d %b %Y %H:%M:%S GMT", &tm);
    }
    return server->date;
}

struct http_server *http_server_new(struct loop *loop, const struct http_handler *handler,
                                    void *user, const struct http_limits *limits)
{
    struct http_server *server = xcalloc(1, sizeof(*server));

    assert(handler->on_headers != NULL);
    assert(handler->on_closed != NULL);
    server->loop = loop;
    server->handler = handler;
    server->user = user;
    server->limits = limits != NULL ? *limits : http_limits_default;
    list_init(&server->listeners);
    list_init(&server->conns);
    list_init(&server->dirty);
    list_init(&server->unread);
    list_init(&server->paused);
    rr_init(&server->intake.waiting);
    list_init(&server->req_pool);
    server->flush = loop_hook_new(loop, "http flush", LOOP_PHASE_FLUSH, http_turns_flush, server);
    server->read_on =
        loop_hook_new(loop, "http input", LOOP_PHASE_WORK, http_turns_read_on, server);
    server->tick = loop_timer_new(loop, "http tick", server_on_tick, server);
    list_init(&server->handshakes.begun);
    list_init(&server->handshakes.fresh);
    server->handshakes.hook =
        loop_hook_new(loop, "http handshakes", LOOP_PHASE_WORK, http_turns_handshake, server);
    http_steer_init(server);
    server->read_buf = xmalloc(HTTP_READ_BYTES);
    return server;
}

void http_server_free(struct http_server *server)
{
    if (server == NULL)
        return;
    server->drain_done = NULL;
    while (!list_empty(&server->conns))
        http_conn_destroy(LIST_ENTRY(server->conns.next, struct http_conn, link));
    while (!list_empty(&server->listeners))
        listener_free(LIST_ENTRY(server->listeners.next, struct http_listener, link));
    loop_hook_free(server->flush);
    loop_hook_free(server->read_on);
    loop_hook_free(server->handshakes.hook);
    loop_timer_free(server->tick);
    http_steer_fini(server);
    http_req_pool_free(server);
    http_blocks_fini(&server->blocks);
    buf_fini(&server->scratch.buf);
    free(server->read_buf);
    free(server);
}

void http_server_report(const struct http_server *server, enum http_limit limit, uint64_t value,
                        const char *peer)
{
    if (server->handler->on_limit != NULL)
        server->handler->on_limit(server->user, limit, value, peer);
}

static void listener_pause(struct http_listener *l)
{
    l->paused = true;
    loop_io_set(l->io, 0);
    http_server_tick_start(l->server);
}

static void listener_lacks_descriptors(struct http_listener *l)
{
    http_server_report(l->server, HTTP_LIMIT_DESCRIPTORS, l->server->counters.connections, NULL);
    listener_pause(l);
}

/* The limit is read each time, because an operator can raise it with prlimit(1). */
static uint64_t descriptors_for_clients(const struct http_server *server)
{
    uint64_t reserved = server->limits.descriptors_reserved;
    struct rlimit limit;

    if (reserved == 0 || getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return UINT64_MAX;
    return limit.rlim_cur - MIN(reserved, (uint64_t)limit.rlim_cur / 2);
}

static void refuse_connection(struct http_server *server, int fd, const struct sockaddr *addr)
{
    char peer[HTTP_PEER_BYTES];

    close(fd);
    server->counters.connections_refused++;
    http_format_peer(peer, sizeof(peer), addr);
    http_server_report(server, HTTP_LIMIT_CONNECTIONS, server->limits.connections_max, peer);
}

static void listener_on_io(void *user, unsigned int events)
{
    struct http_listener *l = user;
    struct http_server *server = l->server;
    uint64_t room = descriptors_for_clients(server);

    if (server->counters.connections >= room) {
        listener_lacks_descriptors(l);
        return;
    }
    for (int i = 0; i < HTTP_ACCEPTS_PER_TURN && server->counters.connections < room; i++) {
        struct sockaddr_storage addr = {0};
        socklen_t len = sizeof(addr);
        int fd = accept4(l->fd, (struct sockaddr *)&addr, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);

        if (fd < 0) {
            int error = errno;

            if (error == ECONNABORTED || error == EINTR)
                continue;
            if (error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM)
                listener_lacks_descriptors(l);
            else if (error == EINVAL) /* It refuses connections, and is always reported ready. */
                listener_pause(l);
            return;
        }
        if (server->counters.connections >= server->limits.connections_max ||
            http_conn_new(server, l->fd, fd, (const struct sockaddr *)&addr, l->scheme,
                          l->optional) != 0)
            refuse_connection(server, fd, (const struct sockaddr *)&addr);
    }
}

static int make_nonblocking(int fd)
{
    int flags = fcntl(fd, F_GETFL);

    if (flags < 0 || ((flags & O_NONBLOCK) == 0 && fcntl(fd, F_SETFL, flags | O_NONBLOCK) < 0))
        return -errno;
    return 0;
}

int http_server_listen(struct http_server *server, int fd)
{
    return http_server_listen_tls(server, fd, NULL);
}

int http_server_listen_tls(struct http_server *server, int fd, struct tls_context *tls)
{
    return http_server_listen_tagged(server, fd, tls, 0);
}

/* The listener that already has this socket, with the other scheme only. */
static struct http_listener *find_sharer(const struct http_server *server, int fd, bool tls)
{
    struct stat st, other;

    LIST_FOREACH(it, &server->listeners) {
        struct http_listener *l = LIST_ENTRY(it, struct http_listener, link);

        if ((l->scheme.tls != NULL) != tls && l->optional.tls == NULL && fstat(fd, &st) == 0 &&
            fstat(l->fd, &other) == 0 && st.st_ino == other.st_ino)
            return l;
    }
    return NULL;
}

int http_server_listen_tagged(struct http_server *server, int fd, struct tls_context *tls,
                              unsigned int tag)
{
    const struct http_scheme scheme = {.tls = tls, .tag = tag};
    struct http_listener *l = find_sharer(server, fd, tls != NULL);
    int r = make_nonblocking(fd);

    if (r < 0)
        return r;
    if (l != NULL) {
        l->optional = tls != NULL ? scheme : l->scheme;
        l->scheme = tls != NULL ? l->scheme : scheme;
        close(fd);
        return 0;
    }
    l = xcalloc(1, sizeof(*l));
    l->server = server;
    l->fd = fd;
    l->scheme = scheme;
    l->io = loop_io_new(server->loop, "http listener", fd, listener_on_io, l);
    if (l->io == NULL) {
        free(l);
        return -ENOMEM;
    }
    list_push_back(&server->listeners, &l->link);
    loop_io_set(l->io, LOOP_READ);
    return 0;
}

int http_server_adopt(struct http_server *server, int fd)
{
    return http_server_adopt_tls(server, fd, NULL);
}

int http_server_adopt_tls(struct http_server *server, int fd, struct tls_context *tls)
{
    struct sockaddr_storage addr = {0};
    socklen_t len = sizeof(addr);
    int r = make_nonblocking(fd);

    if (r < 0)
        return r;
    if (getpeername(fd, (struct sockaddr *)&addr, &len) != 0)
        return -errno;
    if (server->draining || server->counters.connections >= server->limits.connections_max) {
        server->counters.connections_refused++;
        return -EMFILE;
    }
    return http_conn_new(server, -1, fd, (const struct sockaddr *)&addr,
                         (struct http_scheme){.tls = tls}, (struct http_scheme){0});
}

enum { DRAIN_IDLE_MS = 500 };

void http_server_drain(struct http_server *server, uint64_t deadline_ms, void (*done)(void *user),
                       void *user)
{
    assert(!server->draining);
    server->draining = true;
    server->drain_deadline_ms = loop_now_ms(server->loop) + deadline_ms;
    server->drain_idle_ms =
        loop_now_ms(server->loop) + MIN(deadline_ms / 2, (uint64_t)DRAIN_IDLE_MS);
    server->drain_done = done;
    server->drain_user = user;
    while (!list_empty(&server->listeners))
        listener_free(LIST_ENTRY(server->listeners.next, struct http_listener, link));
    LIST_FOREACH(it, &server->conns)
        http_conn_drain(LIST_ENTRY(it, struct http_conn, link));
    loop_timer_start(server->tick, list_empty(&server->conns) ? 0 : TICK_MS_MIN,
                     MIN(tick_ms(&server->limits), (uint64_t)50));
}

const struct http_counters *http_server_counters(const struct http_server *server)
{
    return &server->counters;
}
