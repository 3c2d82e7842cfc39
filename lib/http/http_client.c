/*
 * The client connection: connects without blocking, reads, and writes once per turn. The calls and
 * their deadlines are in http_client_call.c. What the bytes mean is the protocol's business
 * (h1_client.c, h2_client.c).
 *
 *   connecting -> up -> [ending: GOAWAY, or "connection: close"] -> down
 */
#include "lib/http/http_client.h"
#include "lib/http/http_client_internal.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum { CONNECT_MS_DEFAULT = 5000, HEADER_BYTES_DEFAULT = 65536 };

static const char unix_prefix[] = "unix:";

/* The connection */

void http_client_dirty(struct http_client *client)
{
    loop_hook_arm(client->flush);
}

void http_client_down(struct http_client *client, int error)
{
    if (client->down)
        return;
    client->down = client->ending = true;
    client->error = error;
    http_client_dirty(client);
}

void http_client_close(struct http_client *client)
{
    http_client_down(client, -ECONNABORTED);
}

void http_client_on_goaway(struct http_client *client)
{
    if (client->ending)
        return;
    client->ending = true;
    client->depth++;
    if (client->on_goaway != NULL)
        client->on_goaway(client->user, client);
    client->depth--;
}

void http_client_release(struct http_client *client)
{
    client->held = false;
    http_client_dirty(client);
}

static void update_io(struct http_client *client)
{
    unsigned int events = client->socket_up ? LOOP_READ : LOOP_WRITE;

    if (http_out_pending(&client->out) != 0 || transport_pending(&client->transport) != 0)
        events |= LOOP_WRITE;
    if (events == client->io_events)
        return;
    client->io_events = events;
    loop_io_set(client->io, events);
}

/* Whoever hears of one call's end may cancel another, which then moves to `over`. */
static void close_calls(struct http_client *client)
{
    while (!list_empty(&client->over) || !list_empty(&client->calls)) {
        struct list *from = !list_empty(&client->over) ? &client->over : &client->calls;
        struct http_call *call = LIST_ENTRY(from->next, struct http_call, link);

        if (call->stream_id != 0 ? call->stream_id >= client->first_unsent_id : !call->started)
            call->reset_code = HTTP_RESET_REFUSED_STREAM;
        http_call_over(call, call->error != 0 ? call->error : -ECONNRESET);
    }
}

/* Top of the stack only. May free the client. */
static void settle(struct http_client *client)
{
    if (!client->down) {
        update_io(client);
        return;
    }
    if (client->told)
        return;
    client->told = true;
    client->connected = false;
    if (client->wrote_secret) {
        buf_wipe(&client->out.buf);
        client->out.off = 0;
    }
    loop_io_free(client->io);
    client->io = NULL;
    client->transport.ops->close(
        &client->transport); /* the server hears of it now, not at x_free */
    loop_timer_stop(client->timer);
    close_calls(client);
    if (client->handler != NULL && client->handler->on_disconnected != NULL)
        client->handler->on_disconnected(client->user, client, client->error);
}

/* False: it is down. */
static bool on_socket_up(struct http_client *client)
{
    int error = 0;
    socklen_t len = sizeof(error);

    if (getsockopt(client->transport.fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0)
        error = errno;
    if (error != 0)
        http_client_down(client, -error);
    client->socket_up = error == 0;
    return client->socket_up;
}

/* The server's choice, where it makes one, must be what the caller asked for. */
static bool speaks(const struct http_client *client, const char *alpn)
{
    return alpn == NULL || strcmp(alpn, client->proto == &h2_client_proto ? "h2" : "http/1.1") == 0;
}

static void note_tls_error(struct http_client *client)
{
    const struct transport *t = &client->transport;

    client->tls_error = xstrdup(t->ops->error(t));
    if (t->tls != NULL)
        client->tls_refusal = tls_stream_refusal(t->tls);
}

static void on_connect(struct http_client *client)
{
    struct transport *t = &client->transport;
    int r = 0;

    if (!client->socket_up && !on_socket_up(client))
        return;
    if (t->ops->handshake != NULL)
        r = t->ops->handshake(t);
    if (r == -EAGAIN)
        return;
    if (r == 0 && !speaks(client, t->ops->alpn(t)))
        r = -EPROTONOSUPPORT;
    if (r < 0) {
        note_tls_error(client);
        http_client_down(client, r);
        return;
    }
    client->connected = true;
    client->connect_deadline_ms = 0;
    http_client_watch_silence(client);
    http_client_dirty(client);
    client->depth++;
    if (client->handler != NULL && client->handler->on_connected != NULL)
        client->handler->on_connected(client->user, client);
    client->depth--;
}

/* One read in a turn, so that a proxy passes these responses on while they are in the CPU cache. */
static void client_read(struct http_client *client)
{
    uint8_t data[HTTP_READ_BYTES];
    ssize_t n = client->transport.ops->read(&client->transport, data, sizeof(data));
    int r;

    if (n == -EAGAIN)
        return;
    if (n < 0) {
        if (n == -EPROTO && client->tls_error == NULL) /* with TLS 1.3 a refusal comes late */
            note_tls_error(client);
        http_client_down(client, (int)n);
        return;
    }
    if (n == 0) {
        client->proto->eof(client);
        http_client_down(client, client->ending && list_empty(&client->calls) ? 0 : -ECONNRESET);
        return;
    }
    http_client_heard(client);
    client->load.bytes_in_total += (size_t)n;
    r = client->proto->input(client, data, (size_t)n);
    if (r < 0)
        http_client_down(client, r);
}

static void on_io(void *user, unsigned int events)
{
    struct http_client *client = user;

    if (client->down)
        return;
    if (!client->connected) {
        if ((events & LOOP_WRITE) != 0 && transport_pending(&client->transport) != 0)
            (void)client->transport.ops->flush(&client->transport); /* a read tells what broke */
        on_connect(client);
        if (client->connected && !client->down && client->transport.ops->handshake != NULL)
            client_read(client); /* what came along with the handshake's end */
    } else {
        if ((events & LOOP_WRITE) != 0)
            http_client_dirty(client);
        if ((events & (LOOP_READ | LOOP_HANGUP)) != 0)
            client_read(client);
    }
    settle(client);
}

/* Not while output points at them. */
static void drop_spent(struct http_client *client)
{
    for (struct http_chunk *c = client->spent.head; c != NULL && client->wrote_secret; c = c->next)
        if (c->shared == NULL)
            explicit_bzero(c->data, c->len);
    http_chunk_queue_free(&client->spent, &client->blocks);
}

static void wipe_written(struct http_client *client)
{
    if (!client->wrote_secret)
        return;
    buf_wipe(&client->scratch.buf);
    if (client->transport.ops->wipe != NULL)
        client->transport.ops->wipe(&client->transport);
    if (http_out_pending(&client->out) != 0)
        return; /* it has some */
    buf_wipe(&client->out.buf);
    client->wrote_secret = false;
}

static int client_write(struct http_client *client)
{
    int r = 0;

    if (transport_pending(&client->transport) != 0) {
        r = client->transport.ops->flush(&client->transport);
        if (r < 0 || transport_pending(&client->transport) != 0)
            return r;
    }
    for (int i = 0; i < 8 && r == 0; i++) {
        bool more = http_out_pending(&client->out) >= HTTP_READ_BYTES;

        if (!more) {
            r = client->proto->produce(client);
            more = http_scratch_full(&client->scratch);
        }
        if (r == 0)
            r = http_out_write(&client->out, &client->transport, &client->scratch,
                               &client->bytes_out);
        drop_spent(client);
        wipe_written(client);
        if (http_out_pending(&client->out) != 0 || transport_pending(&client->transport) != 0 ||
            !more)
            return r;
    }
    http_client_dirty(client);
    return r;
}

static void on_flush(void *user)
{
    struct http_client *client = user;
    int r = 0;

    if (client->connected && !client->down)
        r = client_write(client);
    http_scratch_clear(&client->scratch);
    if (r < 0)
        http_client_down(client, r);
    while (!list_empty(&client->over)) {
        struct http_call *call = LIST_ENTRY(client->over.next, struct http_call, link);

        http_call_over(call, call->error);
    }
    drop_spent(client); /* also of calls that were given up, connected or not */
    settle(client);
}

static void on_timer(void *user)
{
    struct http_client *client = user;
    uint64_t now_ms = loop_clock_ns() / 1000000;
    uint64_t next_ms = client->connect_deadline_ms, silence_ms;

    client->timer_ms = 0;
    if (client->connect_deadline_ms != 0 && now_ms >= client->connect_deadline_ms)
        http_client_down(client, -ETIMEDOUT);
    LIST_FOREACH_SAFE(it, tmp, &client->calls) {
        struct http_call *call = LIST_ENTRY(it, struct http_call, link);

        if (call->deadline_ms == 0)
            continue;
        if (now_ms >= call->deadline_ms)
            http_call_cancel_with(call, -ETIMEDOUT);
        else if (next_ms == 0 || call->deadline_ms < next_ms)
            next_ms = call->deadline_ms;
    }
    silence_ms = http_client_check_silence(client, now_ms);
    if (silence_ms != 0 && (next_ms == 0 || silence_ms < next_ms))
        next_ms = silence_ms;
    if (next_ms != 0 && !client->down)
        http_client_timer_want(client, next_ms);
    settle(client);
}

static int parse_path(const char *path, struct sockaddr_storage *ret, socklen_t *ret_len)
{
    struct sockaddr_un *un = (struct sockaddr_un *)(void *)ret;
    size_t len = strlen(path);

    memset(ret, 0, sizeof(*ret));
    if (len == 0 || len >= sizeof(un->sun_path))
        return -EINVAL;
    un->sun_family = AF_UNIX;
    memcpy(un->sun_path, path, len + 1);
    *ret_len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len + 1);
    return 0;
}

/* *ret_error: what connect said at once; it is reported like what it says later. */
static int open_socket(const char *host, uint16_t port, int *ret_error)
{
    struct sockaddr_storage addr;
    socklen_t len;
    bool local = strncmp(host, unix_prefix, sizeof(unix_prefix) - 1) == 0;
    int fd, r = 0;

    if (local)
        r = parse_path(host + sizeof(unix_prefix) - 1, &addr, &len);
    else if (!tcp_parse_address(host, port, &addr, &len))
        r = -EINVAL;
    if (r < 0)
        return r;
    fd = socket(addr.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    if (!local)
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (connect(fd, (struct sockaddr *)&addr, len) != 0 && errno != EINPROGRESS)
        *ret_error = -errno;
    return fd;
}

static void set_tcp_keepalive(int fd, int seconds)
{
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &(int){1}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &(int){1}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &(int){2000 * seconds}, sizeof(int));
}

struct http_client *http_client_connect(struct loop *loop, const char *host, uint16_t port,
                                        const struct http_client_options *options,
                                        const struct http_client_handler *handler, void *user)
{
    static const struct http_client_options defaults = {.version = HTTP_VERSION_2};
    struct http_client *client;
    int error = 0;
    int fd =
        options != NULL && options->fd != NULL ? *options->fd : open_socket(host, port, &error);

    if (fd < 0) {
        errno = -fd;
        return NULL;
    }
    if (options == NULL)
        options = &defaults;
    if (options->tcp_keepalive_s != 0)
        set_tcp_keepalive(fd, (int)options->tcp_keepalive_s);
    client = xcalloc(1, sizeof(*client));
    client->held = options->held;
    client->on_goaway = options->on_goaway;
    client->on_settings = options->on_settings;
    client->loop = loop;
    client->handler = handler;
    client->user = user;
    if (options->tls != NULL)
        transport_init_tls(&client->transport, fd, options->tls,
                           options->tls_name != NULL ? options->tls_name : host,
                           options->version == HTTP_VERSION_2 ? "h2" : "http/1.1");
    else
        transport_init_plain(&client->transport, fd);
    list_init(&client->calls);
    list_init(&client->over);
    list_init(&client->pool);
    client->header_bytes_max =
        options->header_bytes_max != 0 ? options->header_bytes_max : HEADER_BYTES_DEFAULT;
    client->window_bytes = options->window_bytes;
    if (options->version == HTTP_VERSION_2) {
        client->keepalive_ms = options->keepalive_ms;
        client->keepalive_timeout_ms = options->keepalive_timeout_ms;
    }
    if (options->authority != NULL)
        client->authority = xstrdup(options->authority);
    else if (strncmp(host, unix_prefix, sizeof(unix_prefix) - 1) == 0)
        client->authority = xstrdup("localhost");
    else
        client->authority = xasprintf(strchr(host, ':') != NULL ? "[%s]:%u" : "%s:%u", host, port);
    client->io = loop_io_new(loop, "http client", fd, on_io, client);
    client->flush = loop_hook_new(loop, "http client flush", LOOP_PHASE_FLUSH, on_flush, client);
    client->timer = loop_timer_new(loop, "http client timer", on_timer, client);
    client->connect_deadline_ms =
        loop_clock_ns() / 1000000 +
        (options->connect_ms_max != 0 ? options->connect_ms_max : CONNECT_MS_DEFAULT);
    client->proto = options->version == HTTP_VERSION_2 ? &h2_client_proto : &h1_client_proto;
    client->proto->start(client);
    http_client_timer_want(client, client->connect_deadline_ms);
    if (error != 0)
        http_client_down(client, error);
    else
        update_io(client);
    return client;
}

void http_client_free(struct http_client *client)
{
    struct list *node;

    if (client == NULL)
        return;
    assert(client->depth == 0); /* not from within the callbacks of its own calls */
    client->handler = NULL;
    client->down = client->ending = true;
    settle(client); /* closes, unless that has happened */
    client->proto->fini(client);
    drop_spent(client);
    while ((node = list_pop_front(&client->pool)) != NULL)
        http_call_free(LIST_ENTRY(node, struct http_call, link));
    loop_hook_free(client->flush);
    loop_timer_free(client->timer);
    http_blocks_fini(&client->blocks);
    http_out_fini(&client->out);
    buf_fini(&client->scratch.buf);
    free(client->authority);
    free(client->tls_error);
    free(client);
}

bool http_client_was_accepted(const struct http_client *client)
{
    return client->socket_up;
}

struct tls_refusal http_client_tls_refusal(const struct http_client *client)
{
    return client->tls_refusal;
}

const char *http_client_tls_error(const struct http_client *client)
{
    return client->tls_error != NULL ? client->tls_error : "";
}

bool http_client_connected(const struct http_client *client)
{
    return client->connected && !client->down;
}

bool http_client_accepts_calls(const struct http_client *client)
{
    return !client->ending;
}

const struct http_client_load *http_client_load(const struct http_client *client)
{
    return &client->load;
}

size_t http_client_call_count(const struct http_client *client)
{
    return client->call_count;
}

uint32_t http_client_streams_max(const struct http_client *client)
{
    return client->proto->streams_max(client);
}
