/*
 * API 2 from the client's bytes to stored's messages and back. The test is stored and raftd; what
 * etcd 3.4 answered to the same bytes is what is expected.
 */
#include <criterion/criterion.h>

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include "gatewayd/availability.h"
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/dispatch.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/steering.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2.h"
#include "lib/util/xmalloc.h"
#include "tests/unit/backend_sides.h"

static char dir[64];
static struct gatewayd_conf conf;
static struct gatewayd gw;
static struct side raftd, stored;

/* The newest that came for API 2. */
static struct {
    uint64_t count, id;
    uint16_t type;
    struct proto_payload payload;
    struct proto_read read;
    struct buf body; /* what they point at */
} last;

/* gatewayd asks for the view every few seconds, and checks both daemons while it has requests. */
static bool is_upkeep(const struct ipc_frame *f)
{
    struct proto_read read;

    return f->type == PROTO_VIEW_GET || f->type == PROTO_STATUS_GET ||
           (f->type == PROTO_READ && proto_read_decode(f->body, &read) == 0 &&
            read.kind == PROTO_READ_STATUS);
}

static void on_frame(struct side *s, const struct ipc_frame *f)
{
    if (is_upkeep(f))
        return;
    buf_clear(&last.body);
    buf_append_bytes(&last.body, f->body);
    last.type = f->type;
    last.id = f->id;
    if (f->type == PROTO_PROPOSE)
        cr_assert_eq(proto_payload_decode(buf_bytes(&last.body), &last.payload), 0);
    else if (f->type == PROTO_READ)
        cr_assert_eq(proto_read_decode(buf_bytes(&last.body), &last.read), 0);
    last.count++;
}

static void auth_is_off(void)
{
    struct buf *b = ipc_link_begin(stored.link, PROTO_AUTH_CHANGED, 0);

    proto_auth_state_encode(b,
                            &(struct proto_auth_state){.v2_in_use = true, .v2_guests_write = true});
    ipc_link_end(stored.link);
    WAIT(gw.loop, backend_auth_is_off(gw.backend));
}

static void listen_at(const char *name)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    struct sockaddr_un addr = {.sun_family = AF_UNIX};

    snprintf(addr.sun_path, sizeof(addr.sun_path), "%s/%s", dir, name);
    cr_assert_eq(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(listen(fd, 8), 0);
    cr_assert_eq(server_listen(gw.server, fd, "unix://client"), 0);
    close(fd);
}

static void setup(void)
{
    strcpy(dir, "/tmp/conclave-test-v2-XXXXXX");
    cr_assert_not_null(mkdtemp(dir));
    conf = (struct gatewayd_conf){.server = {.host_whitelist = "*",
                                             .advertise_client_urls = "",
                                             .max_connections = 100,
                                             .cors = "*",
                                             .max_request_bytes = 100000,
                                             .max_concurrent_streams = 100},
                                  .enable_v2 = true};
    gw = (struct gatewayd){.conf = &conf, .loop = loop_new()};
    list_init(&gw.withdrawals);
    list_init(&gw.health_watches);
    gw.v2_waits = v2_waits_new(&gw);
    raftd.on_frame = stored.on_frame = on_frame;
    side_start(&raftd, gw.loop, PROTO_DAEMON_RAFTD, dir);
    side_start(&stored, gw.loop, PROTO_DAEMON_STORED, dir);
    cr_assert_eq(backend_new(&(struct backend_args){.loop = gw.loop,
                                                    .run_dir = dir,
                                                    .generation = 5,
                                                    .inflight_bytes_max = 16 << 20,
                                                    .v2_wait_ops = &v2_wait_backend_ops,
                                                    .user = &gw},
                             &gw.backend),
                 0);
    gw.server = server_new(gw.loop, &conf.server, &gatewayd_backend, &gw);
    gw.availability = availability_new(&gw);
    gw.steering = steering_new(&gw, gatewayd_backend.calls.run);
    listen_at("client");
    WAIT(gw.loop, raftd.up && stored.up && backend_ready(gw.backend));
    auth_is_off();
}

static void teardown(void)
{
    CLEANUP(freep) char *path = xasprintf("%s/client", dir);

    server_free(gw.server);
    steering_free(gw.steering);
    availability_free(gw.availability);
    cr_expect_eq(backend_call_count(gw.backend), 0u);
    backend_free(gw.backend);
    v2_waits_free(gw.v2_waits);
    side_stop(&raftd);
    side_stop(&stored);
    loop_free(gw.loop);
    buf_fini(&last.body);
    unlink(path);
    rmdir(dir);
}

TestSuite(v2_http, .init = setup, .fini = teardown, .timeout = 60);

/* ---- a client ---- */

struct client {
    int fd;
    struct buf got;
    bool closed;
};

static struct client dial(void)
{
    struct client c = {.fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0)};
    struct sockaddr_un addr = {.sun_family = AF_UNIX};

    snprintf(addr.sun_path, sizeof(addr.sun_path), "%s/client", dir);
    cr_assert_eq(connect(c.fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    return c;
}

static void hang_up(struct client *c)
{
    close(c->fd);
    buf_fini(&c->got);
}

static void say(struct client *c, const char *method, const char *path, const char *type,
                const char *body)
{
    CLEANUP(freep)
    char *text =
        xasprintf("%s %s HTTP/1.1\r\nHost: x\r\n%s%s%sContent-Length: %zu\r\n\r\n%s", method, path,
                  type != NULL ? "Content-Type: " : "", type != NULL ? type : "",
                  type != NULL ? "\r\n" : "", strlen(body), body);

    cr_assert_eq(send(c->fd, text, strlen(text), MSG_NOSIGNAL), (ssize_t)strlen(text));
}

static const char *heard(struct client *c)
{
    for (;;) {
        ssize_t n = recv(c->fd, buf_reserve(&c->got, 65536), 65535, MSG_DONTWAIT);

        c->closed = c->closed || n == 0 || (n < 0 && errno != EAGAIN);
        if (n <= 0)
            break;
        c->got.len += (size_t)n;
    }
    *buf_reserve(&c->got, 1) = '\0';
    return (const char *)c->got.data;
}

static bool has(struct client *c, const char *text)
{
    return strstr(heard(c), text) != NULL;
}

static const char form[] = "application/x-www-form-urlencoded";

/* ---- what is refused here ---- */

Test(v2_http, refusals)
{
#define ERROR(code, message, cause)                                                                \
    "{\"errorCode\":" #code ",\"message\":\"" message "\",\"cause\":\"" cause "\",\"index\":0}\n"
#define FIELD(name) ERROR(209, "Invalid field", "invalid value for \\\"" name "\\\"")
#define INDEX(name)                                                                                \
    ERROR(203, "The given index in POST form is not a number", "invalid value for \\\"" name "\\\"")
#define TTL                                                                                        \
    ERROR(202, "The given TTL in POST form is not a number", "invalid value for \\\"ttl\\\"")
#define FORM(cause) ERROR(210, "Invalid POST form", cause)
#define PREV_VALUE                                                                                 \
    ERROR(201, "PrevValue is Required in POST form", "\\\"prevValue\\\" cannot be empty")
    static const struct {
        const char *method, *path, *body, *answer;
    } rows[] = {
        {"PUT", "/v2/keys/m", "value=%zz", FORM("invalid URL escape \\\"%zz\\\"")},
        {"PUT", "/v2/keys/m?x=%zz", "value=1", FORM("invalid URL escape \\\"%zz\\\"")},
        {"PUT", "/v2/keys/m", "a=b;value=2", FORM("invalid semicolon separator in query")},
        {"GET", "/v2/keys/m?a=b;c", "", FORM("invalid semicolon separator in query")},
        {"DELETE", "/v2/keys/nope?prevValue=", "", PREV_VALUE},
        {"PUT", "/v2/keys/m", "prevValue=", PREV_VALUE},
        {"PUT", "/v2/keys/m", "value=1&ttl=-1", TTL},
        {"PUT", "/v2/keys/m", "value=1&ttl=%2B1", TTL},
        {"PUT", "/v2/keys/m", "value=1&ttl=99999999999999999999", TTL},
        {"PUT", "/v2/keys/m", "value=1&prevIndex=", INDEX("prevIndex")},
        {"PUT", "/v2/keys/m", "prevValue&prevIndex=x", INDEX("prevIndex")},
        {"GET", "/v2/keys/m?waitIndex=x", "", INDEX("waitIndex")},
        {"PUT", "/v2/keys/m", "value=1&prevExist=&dir=x", FIELD("dir")},
        {"PUT", "/v2/keys/m", "dir=", FIELD("dir")},
        {"GET", "/v2/keys/m?recursive=", "", FIELD("recursive")},
        {"GET", "/v2/keys/m?sorted=yes", "", FIELD("sorted")},
        {"GET", "/v2/keys/m?quorum=x", "", FIELD("quorum")},
        {"GET", "/v2/keys/m?stream=x", "", FIELD("stream")},
        {"PUT", "/v2/keys/m?noValueOnSuccess=x", "", FIELD("noValueOnSuccess")},
        {"PUT", "/v2/keys/m", "prevExist=x",
         ERROR(209, "Invalid field", "invalid value for prevExist")},
        {"PUT", "/v2/keys/m", "refresh=x",
         ERROR(209, "Invalid field", "invalid value for refresh")},
        {"PUT", "/v2/keys/m?wait=true", "value=1",
         ERROR(209, "Invalid field", "\\\"wait\\\" can only be used with GET requests")},
        {"PUT", "/v2/keys/m", "refresh=true&value=1",
         ERROR(211, "Value provided on refresh", "A value was provided on a refresh")},
        {"PUT", "/v2/keys/m", "refresh=true",
         ERROR(212, "A TTL must be provided on refresh", "No TTL value set")},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct client c = dial();

        say(&c, rows[i].method, rows[i].path, form, rows[i].body);
        WAIT(gw.loop, has(&c, "\n\r\n") && has(&c, "0}\n"));
        cr_expect(has(&c, rows[i].answer), "%s %s %s: %s", rows[i].method, rows[i].path,
                  rows[i].body, heard(&c));
        cr_expect(has(&c, "HTTP/1.1 400 Bad Request\r\n") && has(&c, "X-Etcd-Index: 0\r\n") &&
                      has(&c, "X-Etcd-Cluster-Id: 9\r\n") && !has(&c, "X-Raft"),
                  "%s", heard(&c));
        hang_up(&c);
    }
    cr_expect_eq(last.count, 0u, "something was asked of others");
}

Test(v2_http, limits_are_named)
{
    CLEANUP(buf_fini) struct buf deep = BUF_INIT;
    CLEANUP(buf_fini) struct buf large = BUF_INIT;
    struct client c = dial();

    buf_appendf(&deep, "/v2/keys");
    for (int i = 0; i < PROTO_V2_DEPTH_MAX + 1; i++)
        buf_appendf(&deep, "/a");
    buf_append_u8(&deep, '\0');
    say(&c, "PUT", (const char *)deep.data, form, "value=1");
    WAIT(gw.loop, has(&c, "a key has at most 256 names"));

    deep.len = strlen("/v2/keys/");
    memset(buf_reserve(&deep, PROTO_V2_PATH_BYTES_MAX + 1), 'a', PROTO_V2_PATH_BYTES_MAX);
    deep.data[deep.len + PROTO_V2_PATH_BYTES_MAX] = '\0';
    say(&c, "GET", (const char *)deep.data, NULL, "");
    WAIT(gw.loop, has(&c, "a key has at most 16384 bytes"));

    buf_appendf(&large, "value=");
    memset(buf_reserve(&large, 100002), 'a', 100001);
    large.data[large.len + 100001] = '\0';
    say(&c, "PUT", "/v2/keys/m", form, (const char *)large.data);
    WAIT(gw.loop, has(&c, "etcdserver: request is too large: max-request-bytes is 100000"));
    hang_up(&c);
    cr_expect_eq(last.count, 0u);
}

Test(v2_http, routes)
{
    static const struct {
        const char *method, *path, *answer;
    } rows[] = {
        {"PATCH", "/v2/keys/a", "Allow: HEAD,GET,PUT,POST,DELETE\r\n"},
        {"HEAD", "/v2/members", "Allow: GET,POST,DELETE,PUT\r\n"},
        {"POST", "/v2/machines", "Allow: GET,HEAD\r\n"},
        {"POST", "/%762/m%61chines", "Allow: GET,HEAD\r\n"},
        {"PUT", "/v2/stats/self", "Allow: GET\r\n"},
        {"GET", "/v2/keysx", "HTTP/1.1 404 Not Found\r\n"},
        {"GET", "/v2", "HTTP/1.1 404 Not Found\r\n"},
        {"GET", "/v2/machines/", "HTTP/1.1 404 Not Found\r\n"},
        {"OPTIONS", "/v2/keys/a", "Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE"},
        {"GET", "/v2//keys/a?x=1&y", "Location: /v2/keys/a?x=1&y\r\n"},
        {"GET", "//v2/keys/a", "<a href=\"/v2/keys/a\">Moved Permanently</a>.\n\n"},
        {"PUT", "/v2/keys/a%2F%2Fc%3f", "Location: /v2/keys/a/c%3F\r\n"},
        {"PUT", "/v2/keys/%2e%2e/x", "HTTP/1.1 301 Moved Permanently\r\n"},
        {"PUT", "/v2/keys/bad%zz", "HTTP/1.1 400 Bad Request\r\n"},
        {"PUT", "/v2/keys/bad%zz", "Connection: close\r\n"},
        {"DELETE", "/v2/members", "Method Not Allowed\n"},
        {"DELETE", "/v2/members/xyz", "{\"message\":\"No such member: xyz\"}"},
        {"GET", "/v2/members/x", "{\"message\":\"Not found\"}"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct client c = dial();

        say(&c, rows[i].method, rows[i].path, NULL, "");
        WAIT(gw.loop, has(&c, "\r\n\r\n"));
        cr_expect(has(&c, rows[i].answer), "%s %s: %s", rows[i].method, rows[i].path, heard(&c));
        hang_up(&c);
    }
    conf.enable_v2 = false;
    for (size_t i = 0; i < 3; i++) {
        static const char *const paths[] = {"/v2/keys/a", "/v2/members", "/v2/stats/store"};
        struct client c = dial();

        say(&c, "GET", paths[i], NULL, "");
        WAIT(gw.loop, has(&c, "404 page not found\n"));
        hang_up(&c);
    }
    cr_expect_eq(last.count, 0u);
}

/* ---- what is asked of the others ---- */

static void answer(uint64_t id, int outcome, const struct proto_v2_head *head, const char *json,
                   uint64_t total)
{
    CLEANUP(buf_fini) struct buf part = BUF_INIT;
    struct buf *b;

    if (head != NULL)
        proto_v2_head_encode(&part, head);
    buf_appendf(&part, "%s", json);
    b = ipc_link_begin(stored.link, PROTO_RESULT, id);
    proto_result_encode(b, &(struct proto_result){.outcome = (uint16_t)outcome,
                                                  .total_bytes = total != 0 ? total : part.len,
                                                  .part = buf_bytes(&part)});
    ipc_link_end(stored.link);
}

Test(v2_http, writes)
{
    static const struct {
        const char *method, *path, *type, *body;
        struct proto_v2_write want;
        const char *key, *value, *prev_value;
    } rows[] = {
        {"PUT", "/v2/keys/a", form, "value=x+y", {.op = PROTO_V2_SET}, "/a", "x y", ""},
        {"PUT", "/v2/keys/a?value=q", form, "value=b", {.op = PROTO_V2_SET}, "/a", "b", ""},
        {"PUT",
         "/v2/keys/a?value=q",
         form,
         "ttl=100",
         {.op = PROTO_V2_SET, .flags = PROTO_V2_TTL, .ttl_s = 100},
         "/a",
         "q",
         ""},
        {"PUT", "/v2/keys/a", "text/plain", "value=b", {.op = PROTO_V2_SET}, "/a", "", ""},
        {"PUT", "/v2/keys/a?value=b", NULL, "value=c", {.op = PROTO_V2_SET}, "/a", "b", ""},
        {"PUT",
         "/v2/keys/sp%20a%2fb/",
         form,
         "ttl=",
         {.op = PROTO_V2_SET, .flags = PROTO_V2_SLASH},
         "/sp a/b",
         "",
         ""},
        {"PUT",
         "/v2/keys/d",
         form,
         "dir=true&noValueOnSuccess=1",
         {.op = PROTO_V2_SET, .flags = PROTO_V2_DIR | PROTO_V2_NO_VALUE},
         "/d",
         "",
         ""},
        {"PUT",
         "/v2/keys/a?prevExist=false",
         form,
         "value=1&prevIndex=4",
         {.op = PROTO_V2_CREATE, .prev_index = 4},
         "/a",
         "1",
         ""},
        {"PUT",
         "/v2/keys/a?prevExist=true",
         form,
         "value=1",
         {.op = PROTO_V2_UPDATE},
         "/a",
         "1",
         ""},
        {"PUT",
         "/v2/keys/a?prevExist=true&prevIndex=4",
         form,
         "value=1",
         {.op = PROTO_V2_COMPARE_AND_SWAP, .prev_index = 4},
         "/a",
         "1",
         ""},
        {"PUT", "/v2/keys/a?prevIndex=0", form, "value=1", {.op = PROTO_V2_SET}, "/a", "1", ""},
        {"PUT",
         "/v2/keys/a",
         form,
         "value=1&prevValue=0",
         {.op = PROTO_V2_COMPARE_AND_SWAP},
         "/a",
         "1",
         "0"},
        {"PUT",
         "/v2/keys/a",
         form,
         "refresh=true&ttl=9&prevExist=true",
         {.op = PROTO_V2_UPDATE, .flags = PROTO_V2_REFRESH | PROTO_V2_TTL, .ttl_s = 9},
         "/a",
         "",
         ""},
        {"POST",
         "/v2/keys/q",
         form,
         "value=1&prevExist=true",
         {.op = PROTO_V2_CREATE_IN_ORDER},
         "/q",
         "1",
         ""},
        {"POST", "/v2/keys", form, "value=1", {.op = PROTO_V2_CREATE_IN_ORDER}, "/", "1", ""},
        {"DELETE",
         "/v2/keys/a?recursive=true&dir=true&value=1",
         NULL,
         "",
         {.op = PROTO_V2_DELETE, .flags = PROTO_V2_DIR | PROTO_V2_RECURSIVE},
         "/a",
         "",
         ""},
        {"DELETE",
         "/v2/keys/a?prevValue=b",
         form,
         "prevValue=c",
         {.op = PROTO_V2_COMPARE_AND_DELETE},
         "/a",
         "",
         "b"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct client c = dial();
        struct proto_v2_write w;

        say(&c, rows[i].method, rows[i].path, rows[i].type, rows[i].body);
        WAIT(gw.loop, last.count == i + 1);
        cr_assert_eq(last.type, PROTO_PROPOSE);
        cr_assert_eq(last.payload.kind, PROTO_KIND_V2_WRITE);
        cr_assert_eq(proto_v2_write_decode(last.payload.body, &w), 0);
        cr_expect(w.op == rows[i].want.op && w.flags == rows[i].want.flags &&
                      w.ttl_s == rows[i].want.ttl_s && w.prev_index == rows[i].want.prev_index &&
                      bytes_eq(w.path, bytes_str(rows[i].key)) &&
                      bytes_eq(w.value, bytes_str(rows[i].value)) &&
                      bytes_eq(w.prev_value, bytes_str(rows[i].prev_value)),
                  "%s %s %s", rows[i].method, rows[i].path, rows[i].body);
        answer(last.id, OUT_OK,
               &(struct proto_v2_head){.status = 201, .index = 8, .raft_index = 11, .raft_term = 2},
               "{\"action\":\"set\"}\n", 0);
        WAIT(gw.loop, has(&c, "{\"action\":\"set\"}\n"));
        cr_expect(has(&c, "HTTP/1.1 201 Created\r\n") && has(&c, "X-Etcd-Index: 8\r\n") &&
                  has(&c, "X-Raft-Index: 11\r\n") && has(&c, "X-Raft-Term: 2\r\n") &&
                  has(&c, "Content-Type: application/json\r\n"));
        hang_up(&c);
    }
}

Test(v2_http, what_the_cluster_cannot_do)
{
    static const struct {
        int outcome;
        const char *cause;
    } rows[] = {
        {OUT_TIMEOUT, "etcdserver: request timed out"},
        {OUT_NOT_PROPOSED, "etcdserver: request timed out"},
        {OUT_NOT_CAPABLE, "etcdserver: not capable"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep)
        char *body = xasprintf("{\"errorCode\":300,\"message\":\"Raft Internal Error\",\"cause\":"
                               "\"%s\",\"index\":0}\n",
                               rows[i].cause);
        struct client c = dial();

        say(&c, "PUT", "/v2/keys/a", form, "value=1");
        WAIT(gw.loop, last.count == i + 1);
        answer(last.id, rows[i].outcome, NULL, "", 0);
        WAIT(gw.loop, has(&c, body));
        cr_expect(has(&c, "HTTP/1.1 500 Internal Server Error\r\n"));
        hang_up(&c);
    }
}

Test(v2_http, reads_and_long_answers)
{
    static const struct proto_v2_head head = {
        .status = 200, .index = 5, .raft_index = 6, .raft_term = 2};
    struct client c = dial();
    struct proto_v2_get get;

    say(&c, "GET", "/v2/keys/d?recursive=true&sorted=true&quorum=true&wait=true", NULL, "");
    WAIT(gw.loop, last.count == 1);
    cr_assert_eq(last.read.kind, PROTO_READ_V2_GET);
    cr_expect(last.read.linearizable);
    cr_assert_eq(proto_v2_get_decode(last.read.body, &get), 0);
    cr_expect_eq(get.flags, PROTO_V2_GET_RECURSIVE);
    answer(last.id, OUT_OK, &head, "{\"a\":", UINT64_MAX);
    answer(last.id, OUT_OK, NULL, "1,", UINT64_MAX);
    WAIT(gw.loop, has(&c, "1,"));
    cr_expect(has(&c, "Transfer-Encoding: chunked\r\n") && !has(&c, "\r\n0\r\n"));
    answer(last.id, OUT_OK, NULL, "2}\n", PROTO_V2_HEAD_BYTES + 10);
    WAIT(gw.loop, has(&c, "2}\n\r\n0\r\n\r\n"));

    say(&c, "HEAD", "/v2/keys/d?quorum=true", NULL, "");
    WAIT(gw.loop, last.count == 2);
    cr_expect(!last.read.linearizable);
    c.got.len = 0;
    answer(last.id, OUT_OK, &head, "{}\n", 0);
    WAIT(gw.loop, has(&c, "\r\n\r\n"));
    cr_expect(has(&c, "Content-Length: 3\r\n") && !has(&c, "{}"));

    /* an answer that cannot go on is no shorter answer */
    say(&c, "GET", "/v2/keys/d", NULL, "");
    WAIT(gw.loop, last.count == 3);
    answer(last.id, OUT_OK, &head, "{\"a\":", UINT64_MAX);
    WAIT(gw.loop, has(&c, "{\"a\":"));
    answer(last.id, OUT_INTERNAL, NULL, "", 0);
    WAIT(gw.loop, (heard(&c), c.closed));
    cr_expect(!has(&c, "\r\n0\r\n"));
    hang_up(&c);
}

/* ---- waiting ---- */

static void tell(uint16_t type, uint64_t id, uint64_t event_index, const struct proto_v2_head *head,
                 const char *json)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct buf *b;

    proto_v2_head_encode(&text, head);
    buf_appendf(&text, "%s", json);
    b = ipc_link_begin(stored.link, type, id);
    if (type == PROTO_V2_WAITING)
        buf_append_bytes(b, buf_bytes(&text));
    else
        proto_v2_event_encode(
            b, &(struct proto_v2_event){.event_index = event_index, .answer = buf_bytes(&text)});
    ipc_link_end(stored.link);
}

static void told(uint64_t index)
{
    struct buf *b = ipc_link_begin(stored.link, PROTO_V2_TOLD, 0);

    proto_u64_encode(b, &(struct proto_u64){.value = index});
    ipc_link_end(stored.link);
}

static struct proto_v2_wait next_wait(uint64_t count)
{
    struct proto_v2_wait w;

    WAIT(gw.loop, last.count == count);
    cr_assert_eq(last.type, PROTO_V2_WAIT);
    cr_assert_eq(proto_v2_wait_decode(buf_bytes(&last.body), &w), 0);
    return w;
}

static void restart_stored(void)
{
    side_stop(&stored);
    WAIT(gw.loop, !backend_ready(gw.backend));
    side_start(&stored, gw.loop, PROTO_DAEMON_STORED, dir);
}

static const struct proto_v2_head waits = {
    .status = 200, .index = 20, .raft_index = 30, .raft_term = 2};

Test(v2_http, a_wait_outlives_stored)
{
    struct client c = dial(), other = dial();
    struct proto_v2_wait w;

    say(&c, "GET", "/v2/keys/a/b?wait=true&recursive=true", NULL, "");
    w = next_wait(1);
    cr_expect(w.since == 0 && w.flags == PROTO_V2_WAIT_RECURSIVE &&
              bytes_eq(w.path, BYTES_LIT("/a/b")));
    tell(PROTO_V2_WAITING, last.id, 0, &waits, "");
    WAIT(gw.loop, has(&c, "\r\n\r\n"));
    cr_expect(has(&c, "X-Etcd-Index: 20\r\n") && has(&c, "Transfer-Encoding: chunked\r\n"));

    restart_stored();
    cr_expect_eq(next_wait(2).since, 21u);
    tell(PROTO_V2_WAITING, last.id, 0, &waits, "");
    say(&other, "GET", "/v2/keys/c?wait=true", NULL, "");
    next_wait(3);
    told(700);
    tell(PROTO_V2_EVENT, last.id, 701, &waits, "{}\n");
    WAIT(gw.loop, has(&other, "{}\n"));
    restart_stored();
    cr_expect_eq(next_wait(4).since, 701u);
    tell(PROTO_V2_EVENT, last.id, 705, &waits, "{\"action\":\"set\"}\n");
    WAIT(gw.loop, has(&c, "{\"action\":\"set\"}\n\r\n0\r\n\r\n"));

    /* the connection goes on, and the one that is over is not asked for again */
    say(&c, "GET", "/v2/keys/a?wait=true&waitIndex=9", NULL, "");
    cr_expect_eq(next_wait(5).since, 9u);
    ipc_link_send(stored.link, PROTO_V2_WAIT_AGAIN, 0, BYTES_EMPTY);
    cr_expect_eq(next_wait(6).since, 9u);
    hang_up(&c);
    hang_up(&other);
    WAIT(gw.loop, last.count == 7);
    cr_expect_eq(last.type, PROTO_V2_UNWAIT);
}

Test(v2_http, a_stream_goes_on_where_it_was)
{
    struct client c = dial();

    say(&c, "GET", "/v2/keys/a?wait=true&stream=true&waitIndex=3", NULL, "");
    cr_expect_eq(next_wait(1).flags, PROTO_V2_WAIT_STREAM);
    tell(PROTO_V2_EVENT, last.id, 4, &waits, "{\"four\"}\n");
    WAIT(gw.loop, has(&c, "{\"four\"}\n"));
    restart_stored();
    cr_expect_eq(next_wait(2).since, 5u);
    tell(PROTO_V2_EVENT, last.id, 8, &waits, "{\"eight\"}\n");
    tell(PROTO_V2_WAITING, last.id, 0, &waits, "");
    WAIT(gw.loop, has(&c, "{\"eight\"}\n"));
    cr_expect(!has(&c, "\r\n0\r\n"));
    hang_up(&c);
    WAIT(gw.loop, last.count == 3);
}

/* Whoever has no headers yet is told; whoever has them is cut off, and is told when it asks again. */
Test(v2_http, a_history_that_is_gone)
{
    static const struct proto_v2_head gone = {.status = 400, .error_code = 401, .index = 1057};
    struct client c = dial();

    say(&c, "GET", "/v2/keys/a?wait=true&waitIndex=7", NULL, "");
    next_wait(1);
    tell(PROTO_V2_EVENT, last.id, 0, &gone, "{\"errorCode\":401}\n");
    WAIT(gw.loop, has(&c, "{\"errorCode\":401}\n"));
    cr_expect(has(&c, "HTTP/1.1 400 Bad Request\r\n") && has(&c, "X-Etcd-Index: 1057\r\n"));
    c.got.len = 0;
    say(&c, "GET", "/v2/keys/a?wait=true", NULL, "");
    next_wait(2);
    tell(PROTO_V2_WAITING, last.id, 0, &waits, "");
    WAIT(gw.loop, has(&c, "\r\n\r\n"));
    tell(PROTO_V2_EVENT, last.id, 0, &gone, "{\"errorCode\":401}\n");
    WAIT(gw.loop, (heard(&c), c.closed));
    cr_expect(!has(&c, "401") && !has(&c, "\r\n0\r\n"));
    hang_up(&c);
}

static void on_identity(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    cr_expect_eq(outcome, OUT_OK);
    auth_stamp_unref(stamp);
}

static void cache_identity(struct auth_cache *cache, const struct proto_auth_claim *claim)
{
    CLEANUP(buf_fini) struct buf identity = BUF_INIT;
    struct auth_waiter w = {.done = on_identity};
    uint64_t count = last.count;

    cr_assert_null(auth_cache_find(cache, claim, NULL, &w));
    WAIT(gw.loop, last.count > count && last.type == PROTO_READ);
    proto_auth_identity_encode(&identity, &(struct proto_auth_identity){.valid_ms = 600000});
    proto_result_encode(
        ipc_link_begin(stored.link, PROTO_RESULT, last.id),
        &(struct proto_result){.total_bytes = identity.len, .part = buf_bytes(&identity)});
    ipc_link_end(stored.link);
    WAIT(gw.loop, w.entry == NULL);
}

static bool is_cached(struct auth_cache *cache, const struct proto_auth_claim *claim)
{
    struct auth_waiter w = {.done = on_identity};
    struct auth_stamp *stamp = auth_cache_find(cache, claim, NULL, &w);
    bool is_found = stamp != NULL;

    auth_cache_cancel(&w);
    auth_stamp_unref(stamp);
    return is_found;
}

Test(v2_http, a_logout_drops_tokens_and_keeps_passwords)
{
    const struct proto_auth_claim token = {PROTO_AUTH_CLAIM_TOKEN, BYTES_LIT("a.1")};
    const struct proto_auth_claim password = {PROTO_AUTH_CLAIM_V2_PASSWORD, BYTES_LIT("u:pw")};
    struct auth_cache *cache = auth_cache_new(gw.loop, gw.backend);

    cache_identity(cache, &token);
    cache_identity(cache, &password);
    cr_assert(is_cached(cache, &token));
    ipc_link_send(stored.link, PROTO_AUTH_CHANGED, 0, BYTES_EMPTY);
    WAIT(gw.loop, !is_cached(cache, &token));
    cr_assert(is_cached(cache, &password));
    auth_cache_free(cache);
}
