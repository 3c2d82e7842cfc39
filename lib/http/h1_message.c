#include "lib/http/h1_message.h"

#include <assert.h>
#include "lib/util/text/text.h"

enum {
    CHUNK_DIGITS_MAX = 15, /* 2^60 bytes: no sum of them overflows */
    LENGTH_DIGITS_MAX = 18,
    EXTRA_BYTES_MAX = 8 * 1024, /* around the chunks of one body: nobody here reads it */
    LINE_OVERHEAD = 4,          /* ": " and the end of a field's line */
};

static const struct {
    int status;
    const char *text;
} faults[] = {
    [H1_NO_HTTP] = {400, "this is no HTTP"},
    [H1_LINE_END] = {400, "lines do not all end with CR LF"},
    [H1_TOO_LARGE] = {431, "more header fields than are taken"},
    [H1_FIRST_LINE] = {400, "malformed first line"},
    [H1_VERSION] = {505, "HTTP/1.1 and HTTP/2 are spoken here"},
    [H1_FIELD] = {400, "a header line is not \"Name: value\""},
    [H1_HOST] = {400, "there has to be one Host header"},
    [H1_LENGTH] = {400, "Content-Length is not one number"},
    [H1_CODING_TWICE] = {400, "more than one Transfer-Encoding header"},
    [H1_CODING_AND_LENGTH] = {400, "both Transfer-Encoding and Content-Length"},
    [H1_CODING_IN_1_0] = {400, "Transfer-Encoding in HTTP/1.0"},
    [H1_CODING_UNKNOWN] = {501, "the only Transfer-Encoding is chunked"},
    [H1_CHUNK] = {400, "malformed chunked body"},
};

int h1_fault_status(enum h1_fault fault)
{
    return faults[fault].status;
}

const char *h1_fault_text(enum h1_fault fault)
{
    return faults[fault].text;
}

/* RFC 9110 section 5.6.2 */
static bool is_token_char(uint8_t c)
{
    uint8_t lower = c | 0x20;

    return (lower >= 'a' && lower <= 'z') || (c >= '0' && c <= '9') || c == '-' ||
           (c != '\0' && strchr("!#$%&'*+.^_`|~", c) != NULL);
}

static bool is_token(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (!is_token_char(text.data[i]))
            return false;
    return text.len != 0;
}

/* Of a field's value: no control character but the tab. */
static bool is_value_char(uint8_t c)
{
    return (c >= ' ' && c != 0x7f) || c == '\t';
}

static bool is_value(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (!is_value_char(text.data[i]))
            return false;
    return true;
}

static bool eq_nocase(struct bytes text, const char *lower)
{
    return text.len == strlen(lower) && strncasecmp((const char *)text.data, lower, text.len) == 0;
}

/* ---- the head ---- */

enum h1_fault h1_collect_head(struct h1_reader *r, struct buf *text, const uint8_t *data,
                              size_t len, size_t max, size_t *ret_used)
{
    size_t at = 0;

    assert(r->state == H1_HEAD);
    *ret_used = 0;
    if (len != 0 && text->len == 0 && !is_token_char(data[0]))
        return H1_NO_HTTP; /* said at once: this may be another protocol, with no line to wait for */
    while (at < len && r->state == H1_HEAD) {
        const uint8_t *lf = memchr(data + at, '\n', len - at);
        size_t end = lf != NULL ? (size_t)(lf - data) + 1 : len;
        bool cr;

        r->line_len += end - at;
        at = end;
        if (lf == NULL)
            break;
        cr = (lf > data ? lf[-1] : text->data[text->len - 1]) == '\r';
        if (r->lines == 0)
            r->crs = cr;
        if (cr != r->crs)
            return H1_LINE_END;
        if (r->line_len == (cr ? 2 : 1))
            r->state = H1_HEAD_COMPLETE;
        r->line_len = 0;
        r->lines++;
    }
    if (text->len + at + r->lines * (HTTP_HEADER_OVERHEAD - LINE_OVERHEAD) > max)
        return H1_TOO_LARGE;
    buf_append(text, data, at);
    *ret_used = at;
    return H1_FINE;
}

/* What the fields say about the rest of the message. */
struct facts {
    size_t hosts, lengths, codings;
    bool chunked, close, keep_alive;
    uint64_t length;
};

static enum h1_fault take_length(struct facts *f, struct bytes value)
{
    if (f->lengths++ != 0 || value.len == 0 || value.len > LENGTH_DIGITS_MAX)
        return H1_LENGTH;
    for (size_t i = 0; i < value.len; i++) {
        if (value.data[i] < '0' || value.data[i] > '9')
            return H1_LENGTH;
        f->length = f->length * 10 + (uint64_t)(value.data[i] - '0');
    }
    return H1_FINE;
}

static void take_connection(struct facts *f, struct bytes value)
{
    while (value.len != 0) {
        const uint8_t *comma = memchr(value.data, ',', value.len);
        size_t len = comma != NULL ? (size_t)(comma - value.data) : value.len;
        struct bytes option = text_trim(bytes_of(value.data, len));

        f->close = f->close || eq_nocase(option, "close");
        f->keep_alive = f->keep_alive || eq_nocase(option, "keep-alive");
        len += comma != NULL;
        value = bytes_of(value.data + len, value.len - len);
    }
}

static enum h1_fault take_field(struct facts *f, struct bytes name, struct bytes value)
{
    if (bytes_eq(name, BYTES_LIT("host"))) {
        f->hosts++;
    } else if (bytes_eq(name, BYTES_LIT("connection"))) {
        take_connection(f, value);
    } else if (bytes_eq(name, BYTES_LIT("content-length"))) {
        return take_length(f, value);
    } else if (bytes_eq(name, BYTES_LIT("transfer-encoding"))) {
        if (f->codings++ != 0)
            return H1_CODING_TWICE;
        f->chunked = eq_nocase(value, "chunked");
    }
    return H1_FINE;
}

/* Takes the line at *at off the head, without its end. */
static struct bytes next_line(const struct buf *text, size_t *at)
{
    const uint8_t *start = text->data + *at, *lf = memchr(start, '\n', text->len - *at);

    assert(lf != NULL); /* h1_collect_head saw to it, and that all have a CR or none */
    *at += (size_t)(lf - start) + 1;
    return bytes_of(start, (size_t)(lf - start) - (lf > start && lf[-1] == '\r'));
}

static enum h1_fault parse_fields(struct buf *text, size_t at, h1_add_field add, void *owner,
                                  struct facts *facts)
{
    struct bytes line;
    enum h1_fault r = H1_FINE;

    while (r == H1_FINE && (line = next_line(text, &at)).len != 0) {
        const uint8_t *colon = memchr(line.data, ':', line.len);
        struct bytes name, value;
        struct http_header *f;

        if (colon == NULL)
            return H1_FIELD;
        name = bytes_of(line.data, (size_t)(colon - line.data));
        value = text_trim(bytes_of(colon + 1, line.len - name.len - 1));
        if (!is_token(name) || !is_value(value))
            return H1_FIELD;
        for (uint8_t *c = text->data + (name.data - text->data); c < colon; c++)
            *c = *c >= 'A' && *c <= 'Z' ? *c | 0x20 : *c;
        f = add(owner);
        f->name = name;
        f->value = value;
        r = take_field(facts, name, value);
    }
    return r;
}

static enum h1_fault set_framing(struct h1_head *h, const struct facts *f, enum h1_framing without)
{
    h->keep_alive = !f->close && (h->minor >= 1 || f->keep_alive);
    h->framing = without;
    if (f->codings != 0) {
        if (f->lengths != 0)
            return H1_CODING_AND_LENGTH;
        if (h->minor == 0)
            return H1_CODING_IN_1_0;
        if (!f->chunked)
            return H1_CODING_UNKNOWN;
        h->framing = H1_CHUNKED;
    } else if (f->lengths != 0) {
        h->framing = f->length != 0 ? H1_SIZED : H1_NO_BODY;
        h->length = f->length;
    }
    return H1_FINE;
}

/* "HTTP/1.x" */
static enum h1_fault parse_version(struct bytes text, int *ret_minor)
{
    const uint8_t *t = text.data;

    if (text.len != 8 || memcmp(t, "HTTP/", 5) != 0 || t[5] < '0' || t[5] > '9' || t[6] != '.' ||
        t[7] < '0' || t[7] > '9')
        return H1_FIRST_LINE;
    *ret_minor = t[7] - '0';
    return t[5] == '1' ? H1_FINE : H1_VERSION;
}

/* Up to the next space, which is skipped. */
static struct bytes next_word(struct bytes *line)
{
    const uint8_t *space = line->len != 0 ? memchr(line->data, ' ', line->len) : NULL;
    size_t len = space != NULL ? (size_t)(space - line->data) : line->len;
    struct bytes word = bytes_of(line->data, len);

    len += space != NULL;
    *line = bytes_of(line->data + len, line->len - len);
    return word;
}

enum h1_fault h1_parse_request(struct buf *text, h1_add_field add, void *owner, struct h1_head *ret)
{
    struct facts facts = {0};
    size_t at = 0;
    struct bytes line = next_line(text, &at);
    enum h1_fault r;

    *ret = (struct h1_head){0};
    ret->method = next_word(&line);
    ret->target = next_word(&line);
    if (!is_token(ret->method) || ret->target.len == 0 || !is_value(ret->target) ||
        memchr(ret->target.data, '\t', ret->target.len) != NULL)
        return H1_FIRST_LINE;
    if (bytes_eq(ret->method, BYTES_LIT("PRI")))
        return H1_FIRST_LINE; /* the beginning of HTTP/2, gone wrong */
    if (line.len == 0)
        return H1_VERSION; /* HTTP/0.9 names no version */
    r = parse_version(line, &ret->minor);
    if (r == H1_FINE)
        r = parse_fields(text, at, add, owner, &facts);
    if (r == H1_FINE && (facts.hosts > 1 || (facts.hosts == 0 && ret->minor >= 1)))
        r = H1_HOST; /* RFC 9112 section 3.2 */
    return r != H1_FINE ? r : set_framing(ret, &facts, H1_NO_BODY);
}

enum h1_fault h1_parse_answer(struct buf *text, h1_add_field add, void *owner, struct h1_head *ret)
{
    struct facts facts = {0};
    size_t at = 0;
    struct bytes line = next_line(text, &at), code;
    enum h1_fault r;

    *ret = (struct h1_head){0};
    r = parse_version(next_word(&line), &ret->minor);
    code = next_word(&line);
    if (r != H1_FINE || code.len != 3 || !is_value(line))
        return H1_FIRST_LINE;
    for (size_t i = 0; i < 3; i++) {
        if (code.data[i] < '0' || code.data[i] > '9')
            return H1_FIRST_LINE;
        ret->status = ret->status * 10 + code.data[i] - '0';
    }
    r = parse_fields(text, at, add, owner, &facts);
    if (r == H1_FINE)
        r = set_framing(ret, &facts, H1_TO_THE_END);
    if (r == H1_FINE && (ret->status < 200 || ret->status == 204 || ret->status == 304))
        ret->framing = H1_NO_BODY;
    return r;
}

/* ---- the body ---- */

void h1_begin_body(struct h1_reader *r, enum h1_framing framing, uint64_t length)
{
    static const enum h1_state first[] = {
        [H1_NO_BODY] = H1_COMPLETE,
        [H1_SIZED] = H1_DATA,
        [H1_CHUNKED] = H1_CHUNK_SIZE,
        [H1_TO_THE_END] = H1_DATA,
    };

    *r = (struct h1_reader){
        .state = first[framing],
        .chunked = framing == H1_CHUNKED,
        .left = framing == H1_SIZED        ? length
                : framing == H1_TO_THE_END ? UINT64_MAX
                                           : 0,
    };
}

static enum h1_fault take_size(struct h1_reader *r, uint8_t c)
{
    int digit = text_hex_digit(c);

    if (digit >= 0) {
        r->left = r->left << 4 | (uint64_t)digit;
        return r->digits++ < CHUNK_DIGITS_MAX ? H1_FINE : H1_CHUNK;
    }
    r->state = c == ';' ? H1_CHUNK_EXTENSION : H1_CHUNK_SIZE_LF;
    return r->digits != 0 && (c == ';' || c == '\r') ? H1_FINE : H1_CHUNK;
}

/* Text that goes up to the end of its line. */
static enum h1_fault take_text(struct h1_reader *r, uint8_t c, enum h1_state behind)
{
    if (c == '\r') {
        r->state = behind;
        return H1_FINE;
    }
    return is_value_char(c) && ++r->extra_bytes <= EXTRA_BYTES_MAX ? H1_FINE : H1_CHUNK;
}

static enum h1_fault take_name(struct h1_reader *r, uint8_t c)
{
    bool begun = r->state == H1_TRAILER_NAME;

    if (c == ':' && begun) {
        r->state = H1_TRAILER_VALUE;
        return H1_FINE;
    }
    r->state = H1_TRAILER_NAME;
    return is_token_char(c) && ++r->extra_bytes <= EXTRA_BYTES_MAX ? H1_FINE : H1_CHUNK;
}

static enum h1_fault expect(struct h1_reader *r, uint8_t c, uint8_t wanted, enum h1_state next)
{
    r->state = next;
    return c == wanted ? H1_FINE : H1_CHUNK;
}

/* One byte of what is around the data of chunks (RFC 9112 section 7.1). */
static enum h1_fault take_framing(struct h1_reader *r, uint8_t c)
{
    switch (r->state) {
    case H1_CHUNK_SIZE:
        return take_size(r, c);
    case H1_CHUNK_EXTENSION:
        return take_text(r, c, H1_CHUNK_SIZE_LF);
    case H1_CHUNK_SIZE_LF:
        return expect(r, c, '\n', r->left != 0 ? H1_DATA : H1_TRAILER);
    case H1_CHUNK_CR:
        return expect(r, c, '\r', H1_CHUNK_LF);
    case H1_CHUNK_LF:
        r->digits = 0;
        return expect(r, c, '\n', H1_CHUNK_SIZE);
    case H1_TRAILER:
        if (c == '\r')
            return expect(r, c, '\r', H1_LAST_LF);
        return take_name(r, c);
    case H1_TRAILER_NAME:
        return take_name(r, c);
    case H1_TRAILER_VALUE:
        return take_text(r, c, H1_TRAILER_LF);
    case H1_TRAILER_LF:
        return expect(r, c, '\n', H1_TRAILER);
    case H1_LAST_LF:
        return expect(r, c, '\n', H1_COMPLETE);
    default:
        PANIC("no byte is due in state %d", (int)r->state);
    }
}

enum h1_fault h1_read_body(struct h1_reader *r, const uint8_t *data, size_t len, size_t *ret_used,
                           struct bytes *ret_piece)
{
    size_t at = 0, n;
    enum h1_fault fault = H1_FINE;

    *ret_piece = BYTES_EMPTY;
    while (at < len && fault == H1_FINE && r->state != H1_COMPLETE && r->state != H1_DATA)
        fault = take_framing(r, data[at++]);
    if (fault == H1_FINE && at < len && r->state == H1_DATA) {
        n = MIN(len - at, r->left);
        *ret_piece = bytes_of(data + at, n);
        at += n;
        if (r->left != UINT64_MAX)
            r->left -= n;
        if (r->left == 0)
            r->state = r->chunked ? H1_CHUNK_CR : H1_COMPLETE;
    }
    *ret_used = at;
    return fault;
}
