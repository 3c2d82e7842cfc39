/*
 * HTTP/1.1 messages from anybody: requests and answers, and the same bytes in pieces, which must
 * mean the same. The first byte says which it is (bit 0: an answer) and how long the pieces are.
 */
#include <assert.h>
#include <stdlib.h>

#include "lib/http/h1_message.h"
#include "tests/fuzz/fuzz.h"

enum { FIELDS_MAX = 256, HEAD_BYTES_MAX = 4096 };

/* What was understood. */
struct result {
    enum h1_fault fault;
    enum h1_state state;
    struct h1_head head;
    struct http_header fields[FIELDS_MAX];
    size_t field_count;
    struct buf text, body;
    size_t used;
};

static struct http_header *add(void *owner)
{
    struct result *r = owner;

    assert(r->field_count < FIELDS_MAX);
    return &r->fields[r->field_count++];
}

/* From memory of its own, so that reading too far shows. */
static void read_message(const uint8_t *data, size_t size, size_t step, bool answer,
                         struct result *r)
{
    struct h1_reader reader = {0};

    *r = (struct result){0};
    while (r->fault == H1_FINE && r->used < size && reader.state != H1_COMPLETE) {
        size_t n = MIN(step, size - r->used), used;
        uint8_t *copy = malloc(n);
        struct bytes piece = BYTES_EMPTY;

        memcpy(copy, data + r->used, n);
        if (reader.state == H1_HEAD)
            r->fault = h1_collect_head(&reader, &r->text, copy, n, HEAD_BYTES_MAX, &used);
        else
            r->fault = h1_read_body(&reader, copy, n, &used, &piece);
        assert(used <= n && (used > 0 || r->fault != H1_FINE));
        r->used += used;
        buf_append_bytes(&r->body, piece);
        free(copy);
        if (r->fault == H1_FINE && reader.state == H1_HEAD_COMPLETE) {
            r->fault = answer ? h1_parse_answer(&r->text, add, r, &r->head)
                              : h1_parse_request(&r->text, add, r, &r->head);
            if (r->fault == H1_FINE)
                h1_begin_body(&reader, r->head.framing, r->head.length);
        }
    }
    r->state = reader.state;
}

static void result_fini(struct result *r)
{
    buf_fini(&r->text);
    buf_fini(&r->body);
}

static void run(struct bytes input)
{
    static struct result whole, parts;
    struct bytes m;
    bool answer;

    if (input.len < 2)
        return;
    m = bytes_of(input.data + 1, input.len - 1);
    answer = (input.data[0] & 1) != 0;
    read_message(m.data, m.len, SIZE_MAX, answer, &whole);
    read_message(m.data, m.len, (size_t)(input.data[0] >> 1) + 1, answer, &parts);
    assert(whole.fault == parts.fault);
    if (whole.fault == H1_FINE) {
        assert(whole.state == parts.state && whole.used == parts.used);
        assert(whole.field_count == parts.field_count);
        assert(whole.head.framing == parts.head.framing);
        assert(bytes_eq(buf_bytes(&whole.body), buf_bytes(&parts.body)));
    }
    result_fini(&whole);
    result_fini(&parts);
}

static void seed(struct fuzz_corpus *c)
{
    static const struct {
        uint8_t kind;
        const char *text;
    } messages[] = {
        {0x06, "GET /health?serializable=true HTTP/1.1\r\nHost: a:1\r\nConnection: close\r\n\r\n"},
        {0x00, "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello"},
        {0x0a, "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
               "3;x=y\r\nabc\r\n0\r\nTrailer: t\r\n\r\n"},
        {0x0b, "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\nok"},
        {0x01, "HTTP/1.0 404 Not Found\r\n\r\nto the end"},
    };

    for (size_t i = 0; i < ARRAY_LEN(messages); i++)
        fuzz_add_kind(c, messages[i].kind, bytes_str(messages[i].text));
}

const struct fuzz_target fuzz_h1 = {
    .name = "h1", .runs = 10000, .long_runs = 100000, .seed = seed, .run = run};
