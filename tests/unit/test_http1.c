/* HTTP/1.1 server: what comes back for raw bytes, whole and byte by byte, and what happens when
 * things go wrong. */
#include <sys/resource.h>
#include "lib/http/http_internal.h"
#include "tests/unit/http_fixture.h"

struct row {
    const char *name;
    const char *input;
    const char *want[4]; /* in this order */
    const char *events;
    bool closes;
};

#define HOST "Host: a\r\n"
static const struct row rows[] = {
    {"get",
     "GET /ok HTTP/1.1\r\n" HOST "\r\n",
     {"HTTP/1.1 200 OK\r\n", "X-Etcd-Index: 5\r\n", "Content-Length: 3\r\n", "\r\n\r\nok\n"},
     "H/ok R/ok C/ok ",
     false},
    {"query stays in the path",
     "GET /v2/keys/a?wait=true&x=%20 HTTP/1.1\r\n" HOST "\r\n",
     {"200 OK"},
     "H/v2/keys/a?wait=true&x=%20 R/v2/keys/a?wait=true&x=%20 C/v2/keys/a?wait=true&x=%20 ",
     false},
    {"head has no body",
     "HEAD /ok HTTP/1.1\r\n" HOST "\r\nGET /early HTTP/1.1\r\n" HOST "\r\n",
     {"Content-Length: 3\r\n", "\r\n\r\nHTTP/1.1 404"},
     NULL,
     false},
    {"post with a length",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nhello",
     {"Content-Length: 5\r\n", "\r\n\r\nhello"},
     "H/echo R/echo C/echo ",
     false},
    {"post chunked, with trailers",
     "POST /echo HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\n"
     "3\r\nabc\r\n2;ext=1\r\nde\r\n0\r\nX-Trailer: 1\r\n\r\n",
     {"\r\n\r\nabcde"},
     "H/echo R/echo C/echo ",
     false},
    {"pipelined, in order",
     "GET /pieces HTTP/1.1\r\n" HOST "\r\nPOST /echo HTTP/1.1\r\n" HOST
     "Content-Length: 2\r\n\r\nhiGET /ok HTTP/1.1\r\n" HOST "\r\n",
     {"6\r\npiece \r\n", "\r\n\r\nhi", "\r\n\r\nok\n"},
     NULL,
     false},
    {"answer in pieces",
     "GET /pieces HTTP/1.1\r\n" HOST "\r\n",
     {"Transfer-Encoding: chunked\r\n", "6\r\npiece \r\n6\r\npiece \r\n6\r\npiece \r\n0\r\n",
      "X-End: yes\r\n\r\n"},
     NULL,
     false},
    {"1.0 closes", "GET /ok HTTP/1.0\r\n\r\n", {"HTTP/1.0 200 OK", "ok\n"}, NULL, true},
    {"1.0 in pieces is not chunked",
     "GET /pieces HTTP/1.0\r\n\r\n",
     {"HTTP/1.0 200", "\r\n\r\npiece piece piece "},
     NULL,
     true},
    {"1.0 keep-alive",
     "GET /ok HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
     {"Connection: keep-alive\r\n"},
     NULL,
     false},
    {"close asked for",
     "GET /ok HTTP/1.1\r\n" HOST "Connection: close\r\n\r\n",
     {"Connection: close\r\n", "ok\n"},
     NULL,
     true},
    {"absolute target",
     "GET http://b:1/ok?x HTTP/1.1\r\n" HOST "\r\n",
     {"200 OK"},
     "H/ok?x R/ok?x C/ok?x ",
     false},
    {"upgrade is not taken up",
     "GET /ok HTTP/1.1\r\n" HOST "Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n",
     {"200 OK", "ok\n"},
     NULL,
     false},
    {"continue is sent when the body is wanted",
     "POST /echo HTTP/1.1\r\n" HOST "Expect: 100-continue\r\nContent-Length: 2\r\n\r\nhi",
     {"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK", "\r\n\r\nhi"},
     NULL,
     false},
    {"continue is not sent when it is answered already",
     "POST /early HTTP/1.1\r\n" HOST "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n",
     {"HTTP/1.1 404 Not Found"},
     "H/early ",
     false},
    {"short unwanted body is skipped",
     "POST /early HTTP/1.1\r\n" HOST "Content-Length: 2\r\n\r\nhiGET /ok HTTP/1.1\r\n" HOST "\r\n",
     {"404 Not Found", "200 OK"},
     "H/early C/early H/ok R/ok C/ok ",
     false},
    {"long unwanted body closes",
     "POST /early HTTP/1.1\r\n" HOST "Content-Length: 1000000\r\n\r\nhi",
     {"404 Not Found", "Connection: close\r\n"},
     "H/early C/early ",
     true},
    {"streamed body",
     "POST /stream HTTP/1.1\r\n" HOST "Content-Length: 2\r\n\r\nhi",
     {"Transfer-Encoding: chunked", "0\r\n\r\n"},
     NULL,
     false},
    {"empty lines before a request",
     "\r\n\r\nGET /ok HTTP/1.1\r\n" HOST "\r\n",
     {"200 OK"},
     NULL,
     false},
    {"typed by hand, with echo and nc",
     "\nGET /ok HTTP/1.1\nHost: a\nX: y\n\n\nGET /ok HTTP/1.0\n\n",
     {"200 OK", "200 OK"},
     "H/ok R/ok C/ok H/ok R/ok C/ok ",
     true},

    {"no host",
     "GET /ok HTTP/1.1\r\n\r\n",
     {"400 Bad Request", "Connection: close\r\n", "one Host header"},
     "",
     true},
    {"two hosts", "GET /ok HTTP/1.1\r\n" HOST HOST "\r\n", {"400 Bad Request"}, "", true},
    {"not HTTP", "hello\r\n\r\n", {"400 Bad Request"}, "", true},
    {"TLS hello", "\x16\x03\x01\x02\x01\x01\xfc\x03\x03", {"400 Bad Request"}, "", true},
    {"preface cut short", "PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n", {"400 Bad Request"}, "", true},
    {"version 2.5", "GET /ok HTTP/2.5\r\n" HOST "\r\n", {"505"}, "", true},
    {"version none", "GET /ok\r\n\r\n", {"505"}, "", true},
    {"length negative",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length: -1\r\n\r\n",
     {"400"},
     "",
     true},
    {"length beyond 64 bits",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 99999999999999999999\r\n\r\n",
     {"400"},
     "",
     true},
    {"two lengths",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 1\r\nContent-Length: 2\r\n\r\n",
     {"400"},
     "",
     true},
    {"length and chunked",
     "POST /echo HTTP/1.1\r\n" HOST
     "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
     {"400"},
     "",
     true},
    {"bad chunk size",
     "POST /echo HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\nzz\r\n",
     {"400"},
     "H/echo C/echo ",
     true},
    {"chunk size beyond 64 bits",
     "POST /echo HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
     {"400"},
     "H/echo C/echo ",
     true},
    {"blank in a name", "GET /ok HTTP/1.1\r\n" HOST "a b: c\r\n\r\n", {"400"}, "", true},
    {"blank before the colon",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length : 1\r\n\r\nx",
     {"400"},
     "",
     true},
    {"no colon", "GET /ok HTTP/1.1\r\n" HOST "abc\r\n\r\n", {"400"}, "", true},
    {"no name", "GET /ok HTTP/1.1\r\n" HOST ": c\r\n\r\n", {"400"}, "", true},
    {"a field over two lines", "GET /ok HTTP/1.1\r\n" HOST "a: b\r\n c\r\n\r\n", {"400"}, "", true},
    {"a blank before the first field", "GET /ok HTTP/1.1\r\n " HOST "\r\n", {"400"}, "", true},
    {"a line feed alone", "GET /ok HTTP/1.1\n" HOST "\r\n", {"400"}, "", true},
    {"a carriage return at one end",
     "GET /ok HTTP/1.1\n"
     "Host: a\r\n\n",
     {"400"},
     "",
     true},
    {"a line feed alone behind a field",
     "GET /ok HTTP/1.1\r\nHost: a\nX: y\r\n\r\n",
     {"400"},
     "",
     true},
    {"a line feed alone at the end", "GET /ok HTTP/1.1\r\n" HOST "\n", {"400"}, "", true},
    {"a carriage return in a value",
     "GET /ok HTTP/1.1\r\n" HOST "a: b\rc: d\r\n\r\n",
     {"400"},
     "",
     true},
    {"a control byte in a value", "GET /ok HTTP/1.1\r\n" HOST "a: \x01\r\n\r\n", {"400"}, "", true},
    {"a control byte in the target", "GET /o\x7fk HTTP/1.1\r\n" HOST "\r\n", {"400"}, "", true},
    {"two blanks", "GET  /ok HTTP/1.1\r\n" HOST "\r\n", {"400"}, "", true},
    {"a tab for a blank", "GET\t/ok HTTP/1.1\r\n" HOST "\r\n", {"400"}, "", true},
    {"a blank behind the version", "GET /ok HTTP/1.1 \r\n" HOST "\r\n", {"400"}, "", true},
    {"a version of two digits", "GET /ok HTTP/1.10\r\n" HOST "\r\n", {"400"}, "", true},
#define POST "POST /echo HTTP/1.1\r\n" HOST
#define CHUNKED "Transfer-Encoding: chunked\r\n"
    {"length with a sign", POST "Content-Length: +1\r\n\r\nx", {"400"}, "", true},
    {"length in hex", POST "Content-Length: 0x1\r\n\r\nx", {"400"}, "", true},
    {"length with a blank in it", POST "Content-Length: 1 1\r\n\r\nx", {"400"}, "", true},
    {"length missing", POST "Content-Length:\r\n\r\n", {"400"}, "", true},
    {"length as a list", POST "Content-Length: 1, 1\r\n\r\nx", {"400"}, "", true},
    {"length twice", POST "Content-Length: 1\r\nContent-Length: 1\r\n\r\nx", {"400"}, "", true},
    {"chunked, then a length",
     POST CHUNKED "Content-Length: 5\r\n\r\n0\r\n\r\n",
     {"400"},
     "",
     true},
    {"chunked in 1.0", "POST /echo HTTP/1.0\r\n" CHUNKED "\r\n0\r\n\r\n", {"400"}, "", true},
    {"chunked twice", POST CHUNKED CHUNKED "\r\n0\r\n\r\n", {"400"}, "", true},
    {"identity and chunked",
     POST "Transfer-Encoding: identity\r\n" CHUNKED "\r\n0\r\n\r\n",
     {"400"},
     "",
     true},
    {"gzip, chunked",
     POST "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
     {"501", "the only Transfer-Encoding is chunked"},
     "",
     true},
    {"chunked, identity",
     POST "Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n",
     {"501"},
     "",
     true},
    {"a coding of another name", POST "Transfer-Encoding: xchunked\r\n\r\n", {"501"}, "", true},
    {"a coding without a name", POST "Transfer-Encoding:\r\n\r\n", {"501"}, "", true},
#define BAD_CHUNKS(name, text)                                                                     \
    {                                                                                              \
        name, POST CHUNKED "\r\n" text, {"400"}, "H/echo C/echo ", true                            \
    }
    BAD_CHUNKS("a line feed alone behind a size", "1\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a line feed alone in an extension", "1;\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a carriage return in an extension", "1;a\rb\r\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a blank behind a size", "1 \r\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a size with a sign", "+1\r\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a size marked as hex", "0x1\r\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("no size", "\r\nx\r\n0\r\n\r\n"),
    BAD_CHUNKS("a chunk longer than its size", "1\r\nxy\r\n0\r\n\r\n"),
    BAD_CHUNKS("a chunk that ends with a line feed alone", "1\r\nx\n0\r\n\r\n"),
    BAD_CHUNKS("a line feed alone behind the last chunk", "1\r\nx\r\n0\r\n\n"),
    BAD_CHUNKS("a trailer without a colon", "0\r\nabc\r\n\r\n"),
    BAD_CHUNKS("a trailer over two lines", "0\r\na: b\r\n c\r\n\r\n"),
    BAD_CHUNKS("a line feed alone behind a trailer", "0\r\na: b\n\r\n"),
    {"chunk sizes as clients write them",
     POST "transfer-encoding: Chunked\r\n\r\n0003\r\nabc\r\nA\r\n0123456789\r\n00\r\n\r\n",
     {"\r\n\r\nabc0123456789"},
     "H/echo R/echo C/echo ",
     false},
    {"a method of its own", "PURGE /ok HTTP/1.1\r\n" HOST "\r\n", {"200 OK"}, NULL, false},
    {"a value with blanks around, and none",
     "GET /ok HTTP/1.1\r\nHost:a\r\nX: \t y \r\nZ:\r\n\r\n",
     {"200 OK"},
     NULL,
     false},
    {"connection options in a list",
     "GET /ok HTTP/1.1\r\n" HOST "Connection: TE , Close\r\n\r\n",
     {"Connection: close\r\n"},
     NULL,
     true},
    {"length too large at once",
     "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 3000000\r\n\r\n",
     {"413 Request Entity Too Large"},
     "H/echo L/echo C/echo ",
     true},
};

static void check_row(const struct row *row, size_t step)
{
    struct fixture f;
    size_t len = strlen(row->input);
    const char *at;

    if (strncmp(row->input, "\x16\x03", 2) == 0)
        len = 9;
    fx_init(&f);
    for (size_t i = 0; i < len; i += step) {
        fx_send(&f, row->input + i, MIN(step, len - i));
        fx_settle(&f);
    }
    at = fx_text(&f);
    for (size_t i = 0; i < ARRAY_LEN(row->want) && row->want[i] != NULL; i++) {
        const char *found = strstr(at, row->want[i]);

        cr_expect(found != NULL, "%s (step %zu): no \"%s\" in\n%s", row->name, step, row->want[i],
                  at);
        if (found != NULL)
            at = found;
    }
    cr_expect_eq(f.closed, row->closes, "%s (step %zu): closed %d", row->name, step, f.closed);
    if (row->closes) { /* we close too, then it is over there as well */
        shutdown(f.fd, SHUT_WR);
        fx_settle(&f);
        cr_expect_eq(http_server_counters(f.server)->connections, 0, "%s", row->name);
    }
    if (row->events != NULL)
        cr_expect_str_eq(fx_events(&f), row->events, "%s (step %zu): %s", row->name, step,
                         fx_events(&f));
    fx_fini(&f);
}

Test(http1, rows_whole)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        check_row(&rows[i], 4096);
}

Test(http1, rows_byte_by_byte)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        check_row(&rows[i], 1);
}

Test(http1, rows_in_threes)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        check_row(&rows[i], 3);
}

/* Every prefix of a good request, then the client is gone: no crash, no request that was not there.
 */
Test(http1, cut_anywhere)
{
    const char *input = "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 5\r\nX: y\r\n\r\nhello";

    for (size_t n = 0; n < strlen(input); n++) {
        struct fixture f;

        fx_init(&f);
        fx_send(&f, input, n);
        shutdown(f.fd, SHUT_WR);
        fx_settle(&f);
        cr_expect(strchr(fx_events(&f), 'R') == NULL, "at %zu", n);
        cr_expect_eq(http_server_counters(f.server)->connections, 0, "at %zu", n);
        fx_fini(&f);
    }
}

Test(http1, body_limit_is_exact)
{
    struct http_limits limits = http_limits_default;

    limits.body_bytes_max = 10;
    for (size_t n = 9; n <= 11; n++) {
        for (int chunked = 0; chunked < 2; chunked++) {
            struct fixture f;
            char input[256];

            fx_init_with(&f, &limits);
            if (chunked)
                snprintf(input, sizeof(input),
                         "POST /echo HTTP/1.1\r\n" HOST
                         "Transfer-Encoding: chunked\r\n\r\n%zx\r\n%.*s\r\n0\r\n\r\n",
                         n, (int)n, "abcdefghijkl");
            else
                snprintf(input, sizeof(input),
                         "POST /echo HTTP/1.1\r\n" HOST "Content-Length: %zu\r\n\r\n%.*s", n,
                         (int)n, "abcdefghijkl");
            fx_send(&f, input, strlen(input));
            fx_settle(&f);
            cr_expect(strstr(fx_text(&f), n <= 10 ? "200 OK" : "413") != NULL, "%zu: %s", n,
                      fx_text(&f));
            fx_fini(&f);
        }
    }
}

/* Sends without reading, as most clients do. False: the server has closed the connection. */
static bool send_filler(struct fixture *f, size_t len)
{
    static const uint8_t block[65536];

    while (len != 0) {
        ssize_t n = send(f->fd, block, MIN(len, sizeof(block)), MSG_NOSIGNAL);

        if (n < 0 && errno != EAGAIN)
            return false;
        len -= n > 0 ? (size_t)n : 0;
        loop_run_once(f->loop, 0);
    }
    return true;
}

static void begin_refused_body(struct fixture *f, const struct http_limits *limits)
{
    const char *head = "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 1000000000\r\n\r\n";

    fx_init_with(f, limits);
    fx_send(f, head, strlen(head));
    while (http_server_counters(f->server)->bytes_out == 0)
        loop_run_once(f->loop, 0);
}

Test(http1, refused_body_is_taken_while_it_arrives)
{
    struct fixture f;
    struct http_conn *conn;
    uint64_t deadline_ms;

    begin_refused_body(&f, NULL);
    cr_assert(send_filler(&f, 32 << 20));
    conn = LIST_ENTRY(f.server->conns.next, struct http_conn, link);
    deadline_ms = conn->deadline_ms;
    while (loop_now_ms(f.loop) + HTTP_LINGER_MS <= deadline_ms)
        loop_run_once(f.loop, 1);
    cr_assert(send_filler(&f, 1));
    cr_expect_gt(conn->deadline_ms, deadline_ms, "a slow body gets more time");
    fx_read(&f);
    cr_expect(strstr(fx_text(&f), "413") != NULL, "%s", fx_text(&f));
    fx_fini(&f);
}

Test(http1, refused_body_is_not_taken_for_ever)
{
    struct http_limits limits = http_limits_default;
    struct fixture f;

    limits.body_ms_max = 20;
    begin_refused_body(&f, &limits);
    while (send_filler(&f, 1))
        loop_run_once(f.loop, 20);
    cr_expect_eq(http_server_counters(f.server)->connections, 0);
    fx_fini(&f);
}

Test(http1, headers_too_large)
{
    struct http_limits limits = http_limits_default;

    limits.header_bytes_max = 1000;
    for (int many = 0; many < 2; many++) {
        struct fixture f;

        fx_init_with(&f, &limits);
        fx_send(&f, "GET /ok HTTP/1.1\r\nHost: a\r\nX: ", 30);
        for (int i = 0; i < 60; i++) {
            const char *part = many ? "1\r\nX: " : "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

            fx_send(&f, part, strlen(part));
        }
        fx_settle(&f);
        cr_expect(strstr(fx_text(&f), "431") != NULL, "%s", fx_text(&f));
        cr_expect_str_empty(fx_events(&f));
        fx_fini(&f);
    }
}

Test(http1, answered_later_and_pipelined_waits)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\nGET /ok HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold ");
    cr_expect_eq(f.got.len, 0);
    http_respond_text(f.held[0], 200, NULL, BYTES_LIT("late\n"));
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold ", "nothing is called from within http_respond");
    fx_settle(&f);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold H/ok R/ok C/ok ");
    cr_expect(strstr(strstr(fx_text(&f), "late\n"), "ok\n") != NULL);
    fx_fini(&f);
}

Test(http1, parked_and_then_the_next)
{
    struct fixture f;
    const char *input =
        "GET /hold HTTP/1.1\r\nx-a: b\r\n" HOST "\r\nGET /ok HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    http_respond_begin(f.held[0], 200, NULL, 0);
    http_req_park(f.held[0]);
    fx_settle(&f);
    cr_expect_eq(http_req_path(f.held[0]).len, 0u);
    cr_expect_null(http_req_header(f.held[0], "x-a").data);
    http_respond_data(f.held[0], &BYTES_LIT("late\n"), 1);
    http_respond_end(f.held[0], NULL, 0);
    fx_settle(&f);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C H/ok R/ok C/ok ");
    cr_expect(strstr(strstr(fx_text(&f), "late\n"), "ok\n") != NULL);
    fx_fini(&f);
}

Test(http1, peer_dies_before_the_answer)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    cr_assert_eq(f.held_count, 1);
    close(f.fd);
    f.fd = -1;
    while (http_server_counters(f.server)->connections != 0)
        loop_run_once(f.loop, 100);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold ");
    cr_expect_eq(f.held[0], NULL);
    fx_fini(&f);
}

Test(http1, half_closed_client_gets_its_answer)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    shutdown(f.fd, SHUT_WR);
    fx_settle(&f);
    http_respond_text(f.held[0], 200, NULL, BYTES_LIT("late\n"));
    fx_settle(&f);
    cr_expect(strstr(fx_text(&f), "late\n") != NULL);
    cr_expect(f.closed);
    fx_fini(&f);
}

Test(http1, half_closed_client_gets_a_response_in_pieces)
{
    struct fixture f;
    const char *input = "GET /source HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    f.big_bytes = 3000 * 1000;
    fx_send(&f, input, strlen(input));
    shutdown(f.fd, SHUT_WR);
    fx_until_closed(&f);
    cr_expect(f.got.len > f.big_bytes, "%zu bytes", f.got.len);
    fx_fini(&f);
}

Test(http1, half_closed_client_is_given_up)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    shutdown(f.fd, SHUT_WR);
    while (http_server_counters(f.server)->connections != 0)
        loop_run_once(f.loop, 100);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold ");
    fx_fini(&f);
}

Test(http1, reset_closes)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    http_req_reset(f.held[0], HTTP_RESET_INTERNAL_ERROR);
    cr_expect_not_null(f.held[0], "not from within");
    fx_settle(&f);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold ");
    cr_expect(f.closed);
    fx_fini(&f);
}

/* The other end does not read: what is held is bounded, and all of it arrives in the end. */
Test(http1, client_that_does_not_read)
{
    struct http_limits limits = http_limits_default;
    const char *input = "GET /big HTTP/1.1\r\n" HOST "\r\n";
    const struct http_counters *c;
    struct fixture f;
    size_t requests = 200;
    uint64_t before;

    limits.output_bytes_max = 64 * 1024;
    fx_init_with(&f, &limits);
    f.big_bytes = 32 * 1024;
    c = http_server_counters(f.server);
    for (size_t i = 0; i < requests; i++)
        cr_assert(send(f.fd, input, strlen(input), MSG_NOSIGNAL) > 0);
    do {
        before = c->bytes_out + c->requests_total;
        loop_run_once(f.loop, 0);
        loop_run_once(f.loop, 0);
    } while (c->bytes_out + c->requests_total != before);
    cr_expect(c->requests_total < 60, "%zu answers made for nobody", (size_t)c->requests_total);
    fx_settle(&f);
    cr_expect_eq(c->requests_total, requests);
    cr_expect_eq(fx_count(fx_text(&f), "HTTP/1.1 200 OK"), requests);
    fx_fini(&f);
}

Test(http1, refills_when_drained)
{
    struct fixture f;
    const char *input = "GET /source HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    f.big_bytes = 1000 * 1000;
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    cr_expect(f.got.len > f.big_bytes);
    cr_expect_str_eq(fx_events(&f), "H/source R/source C/source ");
    fx_fini(&f);
}

/* Deadlines: the test only waits for the server to act. */
static void check_deadline(struct http_limits limits, const char *input, const char *events)
{
    struct fixture f;

    fx_init_with(&f, &limits);
    fx_send(&f, input, strlen(input));
    fx_until_closed(&f);
    cr_expect_str_eq(fx_events(&f), events, "%s: %s", input, fx_events(&f));
    cr_expect_eq(http_server_counters(f.server)->timeouts, 1);
    fx_fini(&f);
}

Test(http1, deadlines)
{
    struct http_limits limits = http_limits_default;

    limits.header_ms_max = 20;
    check_deadline(limits, "", "");
    check_deadline(limits, "P", "");
    check_deadline(limits, "GET /ok HTTP/1.1\r\nHost:", "");
    limits = http_limits_default;
    limits.idle_ms_max = 20;
    check_deadline(limits, "GET /ok HTTP/1.1\r\n" HOST "\r\n", "H/ok R/ok C/ok ");
    limits = http_limits_default;
    limits.body_ms_max = 20;
    check_deadline(limits, "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nhel",
                   "H/echo C/echo ");
    check_deadline(limits, "POST /early HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nhel",
                   "H/early C/early ");
}

Test(http1, waits_idle_for_the_body_behind_an_early_response)
{
    const char *head = "POST /early HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\n";
    const char *rest = "helloGET /ok HTTP/1.1\r\n" HOST "\r\n";
    struct fixture f;

    fx_init(&f);
    fx_send(&f, head, strlen(head));
    fx_settle(&f);
    cr_expect(list_empty(&f.server->dirty), "the connection is flushed in every turn");
    fx_send(&f, rest, strlen(rest));
    fx_settle(&f);
    cr_expect_str_eq(fx_events(&f), "H/early C/early H/ok R/ok C/ok ");
    fx_fini(&f);
}

static void on_drain_done(void *user)
{
    ((struct fixture *)user)->drained = true;
}

Test(http1, drain_answers_a_request_that_was_on_its_way)
{
    const char *input = "GET /ok HTTP/1.1\r\n" HOST "\r\n";

    for (int earlier = 0; earlier <= 1; earlier++) {
        struct fixture f;

        fx_init(&f);
        if (earlier)
            fx_send(&f, input, strlen(input));
        fx_settle(&f);
        http_server_drain(f.server, 60000, on_drain_done, &f);
        loop_run_once(f.loop, 0);
        fx_send(&f, input, strlen(input));
        fx_until_closed(&f);
        cr_expect(strstr(fx_text(&f), "Connection: close") != NULL);
        fx_fini(&f);
    }
}

Test(http1, drain_keeps_a_connection_whose_response_did_not_announce_a_close)
{
    const char *held = "GET /hold HTTP/1.1\r\n" HOST "\r\n";
    const char *next = "GET /ok HTTP/1.1\r\n" HOST "\r\n";
    struct fixture f;

    fx_init(&f);
    fx_send(&f, held, strlen(held));
    fx_settle(&f);
    http_respond_text(f.held[0], 200, NULL, BYTES_LIT("early\n"));
    http_server_drain(f.server, 60000, on_drain_done, &f);
    loop_run_once(f.loop, 0);
    fx_send(&f, next, strlen(next));
    fx_until_closed(&f);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold H/ok R/ok C/ok ");
    fx_fini(&f);
}

Test(http1, drain_finishes_what_is_open)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";
    int idle;

    fx_init(&f);
    idle = fx_connect(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    http_server_drain(f.server, 60000, on_drain_done, &f);
    while (http_server_counters(f.server)->connections > 1)
        loop_run_once(f.loop, 100);
    cr_expect_eq(http_server_counters(f.server)->connections, 1, "the idle one is gone");
    http_respond_text(f.held[0], 200, NULL, BYTES_LIT("late\n"));
    fx_settle(&f);
    cr_expect(strstr(fx_text(&f), "Connection: close") != NULL);
    cr_expect(strstr(fx_text(&f), "late") != NULL);
    close(f.fd);
    f.fd = -1;
    while (!f.drained)
        loop_run_once(f.loop, 100);
    close(idle);
    fx_fini(&f);
}

Test(http1, drain_deadline_cuts_off)
{
    struct fixture f;
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    fx_send(&f, input, strlen(input));
    fx_settle(&f);
    http_server_drain(f.server, 20, on_drain_done, &f);
    while (!f.drained)
        loop_run_once(f.loop, 100);
    cr_expect_str_eq(fx_events(&f), "H/hold R/hold C/hold ");
    fx_fini(&f);
}

Test(http1, too_many_connections)
{
    struct http_limits limits = http_limits_default;
    struct fixture f;
    int fds[2];

    limits.connections_max = 1;
    fx_init_with(&f, &limits);
    cr_assert_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    cr_expect(http_server_adopt(f.server, fds[0]) < 0);
    cr_expect_eq(http_server_counters(f.server)->connections_refused, 1);
    close(fds[0]);
    close(fds[1]);
    fx_fini(&f);
}

/* Without a descriptor for it a client waits, and the owner hears of it. */
Test(http1, no_descriptors_left)
{
    struct fixture f;
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof(addr);
    int listen_fd = socket(AF_INET, SOCK_STREAM, 0), client_fd = socket(AF_INET, SOCK_STREAM, 0);
    struct rlimit limit, none;

    fx_init(&f);
    cr_assert_eq(bind(listen_fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(listen(listen_fd, 10), 0);
    cr_assert_eq(getsockname(listen_fd, (struct sockaddr *)&addr, &len), 0);
    cr_assert_eq(http_server_listen(f.server, listen_fd), 0);
    cr_assert_eq(connect(client_fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(getrlimit(RLIMIT_NOFILE, &limit), 0);
    none = (struct rlimit){.rlim_cur = 3, .rlim_max = limit.rlim_max};
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &none), 0);
    while (f.limit_hits[HTTP_LIMIT_DESCRIPTORS] == 0)
        loop_run_once(f.loop, 100);
    cr_expect_eq(http_server_counters(f.server)->connections, 1);
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &limit), 0);
    while (http_server_counters(f.server)->connections < 2)
        loop_run_once(f.loop, 100);
    close(client_fd);
    fx_fini(&f);
}

Test(http1, listener_accepts_and_knows_the_peer)
{
    struct fixture f;
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof(addr);
    int listen_fd = socket(AF_INET, SOCK_STREAM, 0);
    const char *input = "GET /hold HTTP/1.1\r\n" HOST "\r\n";

    fx_init(&f);
    cr_assert_eq(bind(listen_fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(listen(listen_fd, 10), 0);
    cr_assert_eq(getsockname(listen_fd, (struct sockaddr *)&addr, &len), 0);
    cr_assert_eq(http_server_listen(f.server, listen_fd), 0);
    close(f.fd);
    f.fd = socket(AF_INET, SOCK_STREAM, 0);
    cr_assert_eq(connect(f.fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    fcntl(f.fd, F_SETFL, O_NONBLOCK);
    fx_send(&f, input, strlen(input));
    while (f.held_count == 0)
        loop_run_once(f.loop, 100);
    cr_expect_eq(strncmp(http_req_peer(f.held[0]), "127.0.0.1:", 10), 0);
    cr_expect_eq(http_req_version(f.held[0]), HTTP_VERSION_1_1);
    cr_expect(bytes_eq(http_req_authority(f.held[0]), BYTES_LIT("a")));
    cr_expect(bytes_eq(http_req_method(f.held[0]), BYTES_LIT("GET")));
    cr_expect(bytes_eq(http_req_header(f.held[0], "host"), BYTES_LIT("a")));
    cr_expect_null(http_req_header(f.held[0], "hos").data);
    cr_expect_eq(http_req_header_count(f.held[0]), 1);
    fx_fini(&f);
}
