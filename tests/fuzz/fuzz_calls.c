/*
 * A client's request on its way through the server of gatewayd and proxyd, to a backend that only
 * responds. The second byte chooses the settings and the size of the pieces. For HTTP/2, the rest is
 * lines of fields, an empty line and the body. Every request that starts must finish exactly once.
 */
#include <assert.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <unistd.h>

#include "gatewayd/backend/auth_header.h"
#include "lib/http/h2_encoder.h"
#include "lib/http/h2_frame.h"
#include "lib/server/call.h"
#include "lib/server/client.h"
#include "lib/server/patroni.h"
#include "lib/server/server.h"
#include "tests/fuzz/fuzz_socket.h"

enum part { HTTP1, HTTP2 };

/* ---- the backend, which is the number of unfinished requests ---- */

static bool admit(void *backend, struct server_request *r)
{
    CLEANUP(buf_fini) struct buf credentials = BUF_INIT;
    struct bytes header = http_req_header(r->http, "authorization"),
                 client = server_request_client(r);

    if (auth_read_basic(header, &credentials))
        server_request_set_user(r, buf_bytes(&credentials));
    fuzz_touch(server_bearer_token(header));
    server_request_connection_hash(r);
    for (size_t i = 0; i < client.len; i++)
        assert(client.data[i] > ' ' && client.data[i] < 0x7f);
    return true;
}

static void run_call(void *backend, struct server_call *call)
{
    fuzz_touch(call->message);
    fuzz_touch(call->token);
    patroni_needs_error_in_stream(call, "etcdserver: invalid auth token");
    server_call_arm_deadline(call);
    if (call->method->type == GRPC_UNARY)
        server_call_reply(call, BYTES_EMPTY);
}

static void on_message(struct server_call *call, struct bytes message)
{
    fuzz_touch(message);
    server_call_send(call, BYTES_EMPTY);
}

static void on_half_closed(struct server_call *call)
{
    server_call_end(call, GRPC_OK, "");
}

static void ignore(struct server_call *call)
{
}

static void on_started(void *backend, const struct server_request *r)
{
    ++*(int *)backend;
}

static void on_finished(void *backend, const struct server_request *r)
{
    --*(int *)backend;
}

static struct server_description describe(void *backend)
{
    return (struct server_description){.name = "fuzz"};
}

static const struct server_backend backend = {
    .admit = admit,
    .calls = {.size = sizeof(struct server_call),
              .run = run_call,
              .on_message = on_message,
              .on_half_closed = on_half_closed,
              .on_drained = ignore,
              .on_closed = ignore},
    .fronts = (const struct server_front *const[]){NULL},
    .on_started = on_started,
    .on_finished = on_finished,
    .describe = describe,
};

/* ---- a connection ---- */

/* X-Forwarded-For counts only from an IP address. Closing resets the connection, so no port stays in use. */
static int connect_to(struct server *s)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), fd = socket(AF_INET, SOCK_STREAM, 0);
    socklen_t len = sizeof(address);

    if (bind(listener, (struct sockaddr *)&address, len) != 0 || listen(listener, 1) != 0 ||
        getsockname(listener, (struct sockaddr *)&address, &len) != 0 ||
        server_listen(s, listener, "http://") != 0 ||
        TEMP_FAILURE_RETRY(connect(fd, (struct sockaddr *)&address, len)) != 0)
        PANIC("cannot connect to the server: %s", strerror(errno));
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    close(listener);
    return fd;
}

static void serve(uint8_t choice, struct bytes input)
{
    static char cors[][32] = {"*", "none", "http://b:80,https://c:1"}, hosts[][8] = {"*", "a,::1"};
    const struct server_conf conf = {
        .max_request_bytes = 1024,
        .max_concurrent_streams = 10,
        .max_connections = 10,
        .host_whitelist = hosts[choice % ARRAY_LEN(hosts)],
        .cors = cors[choice % ARRAY_LEN(cors)],
        .enable_grpc_gateway = true,
        .console = (char[]){"on"},
        .console_label = (char[]){""},
        .console_urls = (char[]){""},
        .advertise_client_urls = (char[]){"http://a:1"},
        .trusted_ca_file = (char[]){""},
        .cert_file = (char[]){""},
        .trusted_proxies = (char[]){"127.0.0.1, 10.0.0.0/8,fd00::/8,CN=proxy"},
    };
    CLEANUP(buf_fini) struct buf output = BUF_INIT;
    int open_count = 0;
    struct server *s = server_new(fuzz_loop(), &conf, &backend, &open_count);
    int fd = connect_to(s);

    fuzz_converse(fd, input, choice, &output);
    close(fd);
    server_free(s);
    assert(open_count == 0);
}

static void read_http1(struct bytes input)
{
    uint8_t choice = fuzz_take_byte(&input);

    serve(choice, input);
}

static void read_http2(struct bytes input)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint8_t choice = fuzz_take_byte(&input);

    buf_append_bytes(&b, BYTES_LIT(NGHTTP2_CLIENT_MAGIC));
    h2_put_frame(&b, NGHTTP2_SETTINGS, 0, 0, BYTES_EMPTY);
    fuzz_put_headers(&b, &(struct h2_encoder){0}, 1, 0, fuzz_take_until(&input, "\n\n"));
    h2_put_frame(&b, NGHTTP2_DATA, NGHTTP2_FLAG_END_STREAM, 1,
                 bytes_of(input.data, MIN(input.len, (size_t)H2_FRAME_BYTES)));
    serve(choice, buf_bytes(&b));
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[HTTP1] = read_http1, [HTTP2] = read_http2};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void add_grpc(struct fuzz_corpus *c, const char *method, const char *fields,
                     struct bytes body)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    buf_appendf(&b,
                "x:method: POST\n:scheme: http\n:path: /etcdserverpb.%s\n:authority: a\n"
                "content-type: application/grpc\n%s\n\n",
                method, fields);
    buf_append_bytes(&b, body);
    fuzz_add_kind(c, HTTP2, buf_bytes(&b));
}

static void seed(struct fuzz_corpus *c)
{
    static const char *const requests[] = {
        "POST /v3/kv/put?pretty HTTP/1.1\r\nHost: a:1\r\nOrigin: http://a:1\r\nGrpc-Timeout: 5S\r\n"
        "Authorization: Basic YTpi\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}",
        "POST /v3/lease/keepalive HTTP/1.1\r\nHost: a\r\nUser-Agent: Patroni/3.0.2 Python\r\n"
        "Transfer-Encoding: chunked\r\n\r\n8\r\n{\"ID\":1}\r\n0\r\n\r\n",
        "OPTIONS /v2/keys/%61/../b?x HTTP/1.1\r\nHost: [::1]:1\r\nOrigin: https://c:1\r\n"
        "X-Forwarded-For: 192.0.2.1:7, [fd00::1]:2\r\nX-Forwarded-For: 10.0.0.1\r\n\r\n",
        "GET /v3/watch HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
        "Sec-WebSocket-Protocol: Bearer, t\r\nCookie: token=t\r\n\r\n\x81\x82\1\1\1\1z|",
        "POST /console/v3/kv/range HTTP/1.1\r\nHost: a\r\nOrigin: http://b\r\nSec-Fetch-Site: none\r\n"
        "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}",
        "POST /console/snapshot HTTP/1.1\r\nHost: a\r\nOrigin: http://a\r\n"
        "Content-Length: 9\r\n\r\ntoken=%61",
        "GET /console/config HTTP/1.1\r\nHost: localhost\r\n\r\nGET http://a/console/ HTTP/1.0\r\n\r\n",
    };

    for (size_t i = 0; i < ARRAY_LEN(requests); i++) {
        for (int choice = 250; choice < 253; choice++) {
            CLEANUP(freep) char *text = xasprintf("%c%s", choice, requests[i]);

            fuzz_add_kind(c, HTTP1, bytes_str(text));
        }
    }
    add_grpc(c, "KV/Range", "grpc-timeout: 99999999H\ntoken: t.1\nhasleader: true",
             BYTES_LIT("\0\0\0\0\3\n\1a"));
    add_grpc(c, "KV/Txn",
             "grpc-timeout: 9000m\nauthorization: Basic YTpi\nx-conclave-proxy: 1\n"
             "x-conclave-waited: 5\nx-conclave-connection: 2",
             BYTES_LIT("\0\0\0\0\7\x12\5\x12\3\n\1a"));
    add_grpc(c, "Watch/Watch", "authorization: Bearer t",
             BYTES_LIT("\0\0\0\0\5\n\3\n\1a\0\0\0\0\0"));
    add_grpc(c, "Auth/Authenticate", "grpc-encoding: gzip",
             BYTES_LIT("\1\0\0\0\x14\x1f\x8b\x08\0\0\0\0\0\0\3\3\0\0\0\0\0\0\0\0\0"));
}

const struct fuzz_target fuzz_calls = {
    .name = "calls", .runs = 1000, .long_runs = 10000, .seed = seed, .run = run};
