/* Answers of HTTP/1.1 servers as a client reads them, whole and in pieces of every size. */
#include <criterion/criterion.h>

#include "lib/http/h1_message.h"

struct row {
    const char *name, *input;
    const char *body; /* NULL: refused */
    enum h1_framing framing;
    bool keep_alive;
};

#define OK "HTTP/1.1 200 OK\r\n"
static const struct row rows[] = {
    {"sized", OK "Content-Length: 2\r\n\r\nhi", "hi", H1_SIZED, true},
    {"empty", OK "Content-Length: 0\r\n\r\n", "", H1_NO_BODY, true},
    {"no reason", "HTTP/1.1 200\r\nContent-Length: 1\r\n\r\nx", "x", H1_SIZED, true},
    {"chunked",
     OK "Transfer-Encoding: chunked\r\n\r\n2;a=\"b\"\r\nhi\r\n1\r\n!\r\n0\r\nT: x\r\n\r\n", "hi!",
     H1_CHUNKED, true},
    {"to the end", OK "\r\nall of it", "all of it", H1_TO_THE_END, true},
    {"1.0", "HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\nx", "x", H1_SIZED, false},
    {"1.0 that stays", "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 1\r\n\r\nx",
     "x", H1_SIZED, true},
    {"closes", OK "Connection: close\r\nContent-Length: 1\r\n\r\nx", "x", H1_SIZED, false},
    {"204 has none", "HTTP/1.1 204 No Content\r\n\r\n", "", H1_NO_BODY, true},
    {"304 has none", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", "", H1_NO_BODY,
     true},

    {"length and chunked", OK "Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
     NULL, 0, false},
    {"two lengths", OK "Content-Length: 2\r\nContent-Length: 3\r\n\r\nhi!", NULL, 0, false},
    {"gzip, chunked", OK "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", NULL, 0, false},
    {"a line feed alone", OK "Content-Length: 2\n\r\nhi", NULL, 0, false},
    {"a field over two lines", OK "a: b\r\n c\r\nContent-Length: 2\r\n\r\nhi", NULL, 0, false},
    {"a status of two digits", "HTTP/1.1 20 OK\r\n\r\n", NULL, 0, false},
    {"a status that is none", "HTTP/1.1 2x0 OK\r\n\r\n", NULL, 0, false},
    {"another version", "HTTP/2.0 200 OK\r\n\r\n", NULL, 0, false},
    {"another protocol", "\x15\x03\x01", NULL, 0, false},
    {"a request", "GET / HTTP/1.1\r\n\r\n", NULL, 0, false},
};

static struct http_header fields[16];

static struct http_header *add(void *owner)
{
    size_t *count = owner;

    cr_assert_lt(*count, ARRAY_LEN(fields));
    return &fields[(*count)++];
}

/* The body, or false: refused. */
static bool read_answer(const char *input, size_t step, struct h1_head *head, struct buf *body)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct h1_reader r = {0};
    size_t len = strlen(input), count = 0;

    for (size_t at = 0, used; at < len; at += used) {
        const uint8_t *data = (const uint8_t *)input + at;
        size_t n = MIN(step, len - at);
        struct bytes piece = BYTES_EMPTY;
        enum h1_fault fault;

        cr_assert_neq(r.state, H1_COMPLETE, "%s", input);
        fault = r.state == H1_HEAD ? h1_collect_head(&r, &text, data, n, 4096, &used)
                                   : h1_read_body(&r, data, n, &used, &piece);
        if (fault == H1_FINE && r.state == H1_HEAD_COMPLETE) {
            fault = h1_parse_answer(&text, add, &count, head);
            if (fault == H1_FINE)
                h1_begin_body(&r, head->framing, head->length);
        }
        if (fault != H1_FINE)
            return false;
        cr_assert_gt(used, 0u);
        buf_append_bytes(body, piece);
    }
    return r.state == H1_COMPLETE || r.left == UINT64_MAX;
}

Test(h1_message, answers)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct row *row = &rows[i];

        for (size_t step = 1; step <= strlen(row->input); step++) {
            CLEANUP(buf_fini) struct buf body = BUF_INIT;
            struct h1_head head;
            bool taken = read_answer(row->input, step, &head, &body);

            cr_assert_eq(taken, row->body != NULL, "%s (step %zu)", row->name, step);
            if (!taken)
                continue;
            cr_expect(bytes_eq(buf_bytes(&body), bytes_str(row->body)), "%s (step %zu)", row->name,
                      step);
            cr_expect_eq(head.framing, row->framing, "%s: %d", row->name, head.framing);
            cr_expect_eq(head.keep_alive, row->keep_alive, "%s", row->name);
        }
    }
}
