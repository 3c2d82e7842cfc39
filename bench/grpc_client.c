#include "bench/grpc_client.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>
#include "lib/http/h2_fields.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/tls/transport.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum {
    READ_BYTES = 256 * 1024,
    FRAME_HEADER_BYTES = 9,
    FRAME_BYTES_MAX = 16 * 1024, /* RFC 9113 section 4.2, unless somebody asks for more */
    WINDOW_BYTES = 65535,        /* section 6.9.2, before anybody says otherwise */
    /* ours; what the windows of lib/http's client are too */
    CALL_WINDOW_BYTES = 1024 * 1024,
    CONNECTION_WINDOW_BYTES = 16 * 1024 * 1024,
    TABLE_FIRST = 62, /* RFC 7541 section 2.3.3: the newest entry of the dynamic table */
    TABLE_MAX = 16,
    TABLE_BYTES = 4096, /* section 6.5.2 of RFC 9113 */
    OK_BYTES_MAX = 8,
    REFUSED_STREAM = 7,
};

enum frame_type {
    FRAME_DATA = 0,
    FRAME_HEADERS = 1,
    FRAME_RST_STREAM = 3,
    FRAME_SETTINGS = 4,
    FRAME_PING = 6,
    FRAME_GOAWAY = 7,
    FRAME_WINDOW_UPDATE = 8,
};

enum frame_flag {
    FLAG_ACK = 0x1,
    FLAG_END_STREAM = 0x1,
    FLAG_END_HEADERS = 0x4,
    FLAG_PADDED = 0x8,
    FLAG_PRIORITY = 0x20,
};

enum setting { SETTING_TABLE_BYTES = 1, SETTING_PUSH = 2, SETTING_CALLS = 3, SETTING_WINDOW = 4 };

struct frame {
    uint8_t type, flags;
    uint32_t id;
    struct bytes payload;
};

struct grpc_client {
    const struct grpc_client_handler *handler;
    void *user;
    struct tls_context *tls;
    char address[INET6_ADDRSTRLEN];
    char authority[INET6_ADDRSTRLEN + 8];
    enum { CONNECTING, HANDSHAKE, GREETING, UP } state;
    struct transport transport;
    struct loop_io *io;
    struct loop_hook *flush;
    struct buf in;  /* the beginning of a frame, between reads */
    struct buf out; /* of this turn, and what the socket did not take */
    size_t out_at;  /* what it took of that */

    struct hmap by_id;
    struct list calls;
    uint32_t last_id;
    uint32_t calls_max;
    int64_t window;      /* what the server still takes of all calls together */
    int64_t call_window; /* of a new call */
    bool windows_shut;   /* some call waits for them */
    size_t taken;

    /* What the server's table of fields holds, oldest first; compared by address. */
    const char *table[TABLE_MAX];
    size_t table_count;
    struct h2_fields *fields;
    size_t status; /* of the block that is being read */
    /* The trailers of a success as they came last, all references. Until a block changes the table,
     * the same bytes say the same. */
    uint8_t ok[OK_BYTES_MAX];
    size_t ok_len;
};

/* ---- output ---- */

static void put_frame(struct buf *b, size_t len, enum frame_type type, uint8_t flags, uint32_t id)
{
    const uint8_t head[FRAME_HEADER_BYTES] = {
        (uint8_t)(len >> 16), (uint8_t)(len >> 8), (uint8_t)len,       (uint8_t)type, flags,
        (uint8_t)(id >> 24),  (uint8_t)(id >> 16), (uint8_t)(id >> 8), (uint8_t)id};

    buf_append(b, head, sizeof(head));
}

static void put_u32(struct buf *b, uint32_t v)
{
    v = htonl(v);
    buf_append(b, &v, sizeof(v));
}

static void put_setting(struct buf *b, enum setting which, uint32_t value)
{
    buf_append_u8(b, 0);
    buf_append_u8(b, (uint8_t)which);
    put_u32(b, value);
}

static void put_window(struct buf *b, uint32_t id, size_t bytes)
{
    put_frame(b, 4, FRAME_WINDOW_UPDATE, 0, id);
    put_u32(b, (uint32_t)bytes);
}

static void put_text(struct buf *b, const char *text)
{
    size_t len = strlen(text);

    assert(len < 127); /* one byte holds it */
    buf_append_u8(b, (uint8_t)len);
    buf_append(b, text, len);
}

/* A reference to what the server has in its table, or the text, which it then keeps there.
 * name_index: of the static table, 0: none. */
static void put_field(struct grpc_client *c, struct buf *b, uint8_t name_index, const char *name,
                      const char *value)
{
    for (size_t i = 0; i < c->table_count; i++) {
        if (c->table[i] == value) {
            buf_append_u8(b, (uint8_t)(0x80 | (TABLE_FIRST + c->table_count - 1 - i)));
            return;
        }
    }
    assert(c->table_count < TABLE_MAX);
    c->table[c->table_count++] = value;
    buf_append_u8(b, 0x40 | name_index);
    if (name_index == 0)
        put_text(b, name);
    put_text(b, value);
}

static void put_headers(struct grpc_client *c, uint32_t id, const char *path)
{
    enum { METHOD_POST = 3, SCHEME_HTTP = 6, SCHEME_HTTPS = 7, PATH = 4, AUTHORITY = 1 };
    enum { CONTENT_TYPE = 31, USER_AGENT = 58 };
    struct buf *b = &c->out;
    size_t at = b->len, len;

    put_frame(b, 0, FRAME_HEADERS, FLAG_END_HEADERS, id);
    buf_append_u8(b, 0x80 | METHOD_POST);
    buf_append_u8(b, 0x80 | (c->tls != NULL ? SCHEME_HTTPS : SCHEME_HTTP));
    put_field(c, b, PATH, NULL, path);
    put_field(c, b, AUTHORITY, NULL, c->authority);
    put_field(c, b, CONTENT_TYPE, NULL, "application/grpc");
    put_field(c, b, USER_AGENT, NULL, "conclave-bench");
    put_field(c, b, 0, "te", "trailers");
    len = b->len - at - FRAME_HEADER_BYTES;
    b->data[at + 1] = (uint8_t)(len >> 8);
    b->data[at + 2] = (uint8_t)len;
}

static void put_data(struct grpc_call *call, struct bytes data)
{
    struct grpc_client *c = call->client;

    c->window -= (int64_t)data.len;
    call->window -= (int64_t)data.len;
    while (data.len > 0) {
        size_t len = MIN(data.len, (size_t)FRAME_BYTES_MAX);
        bool last = len == data.len && !call->open && call->waiting_at == call->waiting.len;

        put_frame(&c->out, len, FRAME_DATA, last ? FLAG_END_STREAM : 0, call->id);
        buf_append(&c->out, data.data, len);
        data.data += len;
        data.len -= len;
    }
    loop_hook_arm(c->flush);
}

/* What waits for the windows, as far as they are open. */
static void put_waiting(struct grpc_call *call)
{
    int64_t window = MIN(call->client->window, call->window);
    size_t len = MIN(call->waiting.len - call->waiting_at, (size_t)MAX(window, (int64_t)0));

    if (len == 0)
        return;
    call->waiting_at += len;
    put_data(call, bytes_of(call->waiting.data + call->waiting_at - len, len));
    if (call->waiting_at == call->waiting.len) {
        buf_fini(&call->waiting);
        call->waiting_at = 0;
    }
}

static void put_all_waiting(struct grpc_client *c)
{
    if (!c->windows_shut)
        return;
    c->windows_shut = false;
    LIST_FOREACH(it, &c->calls) {
        struct grpc_call *call = LIST_ENTRY(it, struct grpc_call, link);

        put_waiting(call);
        c->windows_shut = c->windows_shut || call->waiting.len > 0;
    }
}

void grpc_call_send(struct grpc_call *call, struct bytes messages)
{
    struct grpc_client *c = call->client;

    if (call->waiting.len == 0 && (int64_t)messages.len <= MIN(c->window, call->window)) {
        put_data(call, messages);
        return;
    }
    buf_append_bytes(&call->waiting, messages);
    c->windows_shut = true;
    put_waiting(call);
}

bool grpc_call_start(struct grpc_client *c, struct grpc_call *call, const char *path,
                     struct bytes messages, bool open, const struct grpc_call_handler *handler,
                     void *user)
{
    assert(!grpc_call_is_open(call));
    assert(open || messages.len > 0);
    if (c == NULL || c->state != UP)
        return false;
    if (c->by_id.count >= c->calls_max) {
        fprintf(stderr, "conclave-bench: %s takes only %u calls at once on a connection\n",
                c->authority, c->calls_max);
        return false;
    }
    c->last_id += 2;
    *call = (struct grpc_call){.client = c,
                               .handler = handler,
                               .user = user,
                               .id = c->last_id,
                               .window = c->call_window,
                               .open = open};
    hmap_put(&c->by_id, call->id, call);
    list_push_back(&c->calls, &call->link);
    put_headers(c, call->id, path);
    grpc_call_send(call, messages);
    loop_hook_arm(c->flush);
    return true;
}

static int write_out(struct grpc_client *c)
{
    struct transport *t = &c->transport;
    int r = transport_pending(t) > 0 ? t->ops->flush(t) : 0;

    if (r == 0 && c->out.len > 0) {
        struct iovec iov = {.iov_base = c->out.data + c->out_at, .iov_len = c->out.len - c->out_at};
        ssize_t n = t->ops->writev(t, &iov, 1);

        c->out_at += (size_t)MAX(n, (ssize_t)0);
        if (c->out_at > c->out.len / 2) {
            buf_consume(&c->out, c->out_at);
            c->out_at = 0;
        }
        r = n < 0 && n != -EAGAIN ? (int)n : 0;
    }
    loop_io_set(c->io,
                c->out.len > 0 || transport_pending(t) > 0 ? LOOP_READ | LOOP_WRITE : LOOP_READ);
    return r;
}

static void on_flush(void *user)
{
    struct grpc_client *c = user;

    if (c->state >= GREETING && write_out(c) < 0)
        shutdown(c->transport.fd, SHUT_RDWR); /* on_io is told */
}

/* ---- input ---- */

static uint32_t get_u32(const uint8_t *p)
{
    return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}

static void call_end(struct grpc_call *call, size_t outcome)
{
    struct grpc_client *c = call->client;

    hmap_remove(&c->by_id, call->id);
    list_remove(&call->link);
    buf_fini(&call->waiting);
    call->client = NULL;
    call->handler->on_closed(call->user, outcome);
}

static void on_field(void *user, struct bytes name, struct bytes value)
{
    struct grpc_client *c = user;
    int code;

    if (!bytes_eq(name, BYTES_LIT("grpc-status")))
        return;
    code = grpc_code_parse(value);
    c->status = code >= 0 && code < GRPC_CODE_COUNT ? (size_t)code : GRPC_NO_STATUS;
}

/* Nothing but references of one byte each: such a block changes no table. */
static bool is_references(struct bytes block)
{
    for (size_t i = 0; i < block.len; i++) {
        if (block.data[i] < 0x80 || block.data[i] == 0xff)
            return false;
    }
    return block.len > 0;
}

static int read_status(struct grpc_client *c, struct bytes block, bool last)
{
    bool references = is_references(block);

    if (references && (!last || bytes_eq(block, bytes_of(c->ok, c->ok_len)))) {
        c->status = 0;
        return 0;
    }
    c->status = GRPC_NO_STATUS;
    if (!references)
        c->ok_len = 0;
    if (h2_fields_read(c->fields, block, on_field, c) != 0)
        return -EBADMSG;
    if (references && c->status == 0 && block.len <= sizeof(c->ok)) {
        memcpy(c->ok, block.data, block.len);
        c->ok_len = block.len;
    }
    return 0;
}

static int on_headers(struct grpc_client *c, struct grpc_call *call, const struct frame *f)
{
    bool last = (f->flags & FLAG_END_STREAM) != 0;
    int r;

    if ((f->flags & FLAG_END_HEADERS) == 0)
        return -ENOTSUP;
    r = read_status(c, f->payload, last);
    if (r == 0 && last && call != NULL)
        call_end(call, c->status);
    return r;
}

static void give_back(struct grpc_client *c, uint32_t id, size_t *taken, size_t len, size_t window)
{
    *taken += len;
    if (*taken < window / 2)
        return;
    put_window(&c->out, id, *taken);
    *taken = 0;
    loop_hook_arm(c->flush);
}

static void on_data(struct grpc_client *c, struct grpc_call *call, const struct frame *f,
                    size_t frame_len)
{
    bool last = (f->flags & FLAG_END_STREAM) != 0;

    give_back(c, 0, &c->taken, frame_len, CONNECTION_WINDOW_BYTES);
    if (call == NULL)
        return;
    if (!last)
        give_back(c, call->id, &call->taken, frame_len, CALL_WINDOW_BYTES);
    if (call->handler->on_data != NULL)
        call->handler->on_data(call->user, f->payload);
    if (last)
        call_end(call, GRPC_NO_STATUS);
}

static int take_setting(struct grpc_client *c, unsigned int which, uint32_t value)
{
    if (which == SETTING_TABLE_BYTES && value < TABLE_BYTES)
        return -ENOTSUP;
    if (which == SETTING_CALLS)
        c->calls_max = value;
    if (which == SETTING_WINDOW) {
        LIST_FOREACH(it, &c->calls)
            LIST_ENTRY(it, struct grpc_call, link)->window += value - c->call_window;
        c->call_window = value;
    }
    return 0;
}

static int on_settings(struct grpc_client *c, const struct frame *f)
{
    int r = 0;

    if ((f->flags & FLAG_ACK) != 0)
        return 0;
    for (size_t at = 0; at + 6 <= f->payload.len && r == 0; at += 6) {
        const uint8_t *p = f->payload.data + at;

        r = take_setting(c, (unsigned int)p[0] << 8 | p[1], get_u32(p + 2));
    }
    put_frame(&c->out, 0, FRAME_SETTINGS, FLAG_ACK, 0);
    loop_hook_arm(c->flush);
    if (r == 0 && c->state == GREETING) {
        c->state = UP;
        c->handler->on_connected(c->user);
    }
    put_all_waiting(c);
    return r;
}

static void on_window(struct grpc_client *c, struct grpc_call *call, const struct frame *f)
{
    uint32_t bytes = f->payload.len == 4 ? get_u32(f->payload.data) & INT32_MAX : 0;

    if (f->id == 0) {
        c->window += bytes;
        put_all_waiting(c);
    } else if (call != NULL) {
        call->window += bytes;
        put_waiting(call);
    }
}

static void on_ping(struct grpc_client *c, const struct frame *f)
{
    if ((f->flags & FLAG_ACK) != 0)
        return;
    put_frame(&c->out, f->payload.len, FRAME_PING, FLAG_ACK, 0);
    buf_append_bytes(&c->out, f->payload);
    loop_hook_arm(c->flush);
}

/* RFC 9113 section 6.1 and 6.2: padding, and what is left of priorities. */
static int unwrap(struct frame *f)
{
    size_t skip = (f->flags & FLAG_PADDED) != 0 ? 1 : 0, pad = 0;

    if (skip > f->payload.len)
        return -EBADMSG;
    if (skip == 1)
        pad = f->payload.data[0];
    if (f->type == FRAME_HEADERS && (f->flags & FLAG_PRIORITY) != 0)
        skip += 5;
    if (skip + pad > f->payload.len)
        return -EBADMSG;
    f->payload = bytes_of(f->payload.data + skip, f->payload.len - skip - pad);
    return 0;
}

static int on_frame(struct grpc_client *c, struct frame *f)
{
    struct grpc_call *call = f->id != 0 ? hmap_get(&c->by_id, f->id) : NULL;
    size_t len = f->payload.len;
    int r = 0;

    switch (f->type) {
    case FRAME_DATA:
        r = unwrap(f);
        if (r == 0)
            on_data(c, call, f, len);
        break;
    case FRAME_HEADERS:
        r = unwrap(f);
        if (r == 0)
            r = on_headers(c, call, f);
        break;
    case FRAME_RST_STREAM:
        if (call != NULL)
            call_end(call, len == 4 && get_u32(f->payload.data) == REFUSED_STREAM ? GRPC_REFUSED
                                                                                  : GRPC_BROKEN);
        break;
    case FRAME_SETTINGS:
        r = on_settings(c, f);
        break;
    case FRAME_PING:
        on_ping(c, f);
        break;
    case FRAME_GOAWAY:
        return -ESHUTDOWN;
    case FRAME_WINDOW_UPDATE:
        on_window(c, call, f);
        break;
    default:
        break; /* section 5.5: what is not known is passed over */
    }
    return r;
}

/* Every whole frame; the rest goes to c->in. */
static int take_frames(struct grpc_client *c, struct bytes in)
{
    size_t at = 0;
    int r = 0;

    while (r == 0 && in.len - at >= FRAME_HEADER_BYTES) {
        const uint8_t *p = in.data + at;
        size_t len = (size_t)p[0] << 16 | (size_t)p[1] << 8 | p[2];
        struct frame f = {.type = p[3],
                          .flags = p[4],
                          .id = get_u32(p + 5) & INT32_MAX,
                          .payload = bytes_of(p + FRAME_HEADER_BYTES, len)};

        if (len > FRAME_BYTES_MAX)
            return -EBADMSG;
        if (in.len - at < FRAME_HEADER_BYTES + len)
            break;
        at += FRAME_HEADER_BYTES + len;
        r = on_frame(c, &f);
    }
    buf_clear(&c->in);
    if (r == 0)
        buf_append(&c->in, in.data + at, in.len - at);
    return r;
}

static int receive(struct grpc_client *c)
{
    struct transport *t = &c->transport;
    /* One for all connections, so that it stays in the CPU's cache. */
    static uint8_t room[FRAME_HEADER_BYTES + FRAME_BYTES_MAX + READ_BYTES];
    uint8_t *at = room + sizeof(room) - READ_BYTES;
    ssize_t n = t->ops->read(t, at, READ_BYTES);

    if (n == -EAGAIN)
        return 0;
    if (n <= 0)
        return n == 0 ? -ECONNRESET : (int)n;
    assert(c->in.len <= (size_t)(at - room));
    if (c->in.len > 0)
        memcpy(at - c->in.len, c->in.data, c->in.len);
    return take_frames(c, bytes_of(at - c->in.len, c->in.len + (size_t)n));
}

/* ---- life ---- */

static void greet(struct grpc_client *c)
{
    enum { SETTING_BYTES = 6 };
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

    buf_append(&c->out, preface, sizeof(preface) - 1);
    put_frame(&c->out, 2 * SETTING_BYTES, FRAME_SETTINGS, 0, 0);
    put_setting(&c->out, SETTING_PUSH, 0);
    put_setting(&c->out, SETTING_WINDOW, CALL_WINDOW_BYTES);
    put_window(&c->out, 0, CONNECTION_WINDOW_BYTES - WINDOW_BYTES);
    c->state = GREETING;
    loop_hook_arm(c->flush);
}

static int on_connected(struct grpc_client *c)
{
    int error = 0;
    socklen_t len = sizeof(error);

    if (getsockopt(c->transport.fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 || error != 0)
        return error != 0 ? -error : -errno;
    if (c->tls != NULL)
        transport_init_tls(&c->transport, c->transport.fd, c->tls, c->address, "h2");
    c->state = HANDSHAKE;
    return 0;
}

static int shake_hands(struct grpc_client *c)
{
    struct transport *t = &c->transport;
    int r = t->ops->handshake != NULL ? t->ops->handshake(t) : 0;

    if (r == 0)
        greet(c);
    return r;
}

static void close_calls(struct grpc_client *c)
{
    while (!list_empty(&c->calls))
        call_end(LIST_ENTRY(c->calls.next, struct grpc_call, link), GRPC_BROKEN);
}

/* The last act of on_io. */
static void disconnect(struct grpc_client *c, int error)
{
    const char *why = c->transport.ops->error(&c->transport);

    if (*why != '\0' || error == -EBADMSG || error == -ENOTSUP)
        fprintf(stderr, "conclave-bench: %s: %s\n", c->authority,
                *why != '\0' ? why : "HTTP/2 that is not spoken here");
    c->state = CONNECTING; /* no calls any more */
    loop_io_set(c->io, 0);
    close_calls(c);
    c->handler->on_disconnected(c->user);
}

static void on_io(void *user, unsigned int events)
{
    struct grpc_client *c = user;
    int r = 0;

    if (c->state == CONNECTING)
        r = on_connected(c);
    if (r == 0 && c->state == HANDSHAKE)
        r = shake_hands(c);
    if (r == 0 && c->state >= GREETING && (events & (LOOP_READ | LOOP_HANGUP)) != 0)
        r = receive(c);
    if ((r == 0 && (events & LOOP_WRITE) != 0) || r == -EAGAIN)
        r = write_out(c);
    if (r < 0)
        disconnect(c, r);
}

struct grpc_client *grpc_client_connect(struct loop *loop, const char *host, uint16_t port,
                                        struct tls_context *tls,
                                        const struct grpc_client_handler *handler, void *user)
{
    struct sockaddr_storage address;
    struct grpc_client *c;
    socklen_t len;
    int fd;

    if (!tcp_parse_address(host, port, &address, &len)) {
        errno = EINVAL;
        return NULL;
    }
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return NULL;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (connect(fd, (const struct sockaddr *)&address, len) != 0 && errno != EINPROGRESS) {
        close(fd);
        return NULL;
    }
    c = xcalloc(1, sizeof(*c));
    c->handler = handler;
    c->user = user;
    c->tls = tls;
    c->last_id = UINT32_MAX; /* the first is 1 */
    c->calls_max = UINT32_MAX;
    c->window = c->call_window = WINDOW_BYTES;
    list_init(&c->calls);
    snprintf(c->address, sizeof(c->address), "%s", host);
    snprintf(c->authority, sizeof(c->authority), strchr(host, ':') != NULL ? "[%s]:%u" : "%s:%u",
             host, port);
    c->fields = h2_fields_new();
    transport_init_plain(&c->transport, fd);
    c->flush = loop_hook_new(loop, "requests", LOOP_PHASE_FLUSH, on_flush, c);
    c->io = loop_io_new(loop, "connection", fd, on_io, c);
    loop_io_set(c->io, LOOP_WRITE);
    return c;
}

void grpc_client_free(struct grpc_client *c)
{
    if (c == NULL)
        return;
    c->state = CONNECTING;
    close_calls(c);
    loop_io_free(c->io);
    loop_hook_free(c->flush);
    c->transport.ops->close(&c->transport);
    h2_fields_free(c->fields);
    hmap_fini(&c->by_id);
    buf_fini(&c->in);
    buf_fini(&c->out);
    free(c);
}

bool grpc_client_connected(const struct grpc_client *c)
{
    return c != NULL && c->state == UP;
}
