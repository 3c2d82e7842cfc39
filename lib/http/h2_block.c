/* See h2_block.h. */
#include "lib/http/h2_block.h"

#include <nghttp2/nghttp2.h>
#include <stdlib.h>
#include "lib/http/h2_fields.h"
#include "lib/http/http_internal.h"
#include "lib/util/xmalloc.h"

enum {
    KEEP_BYTES = 2048, /* of the buffer for text */
    TABLE_BYTES = 4096,
    EXPANSION_MAX = 4, /* Huffman codes reach 1.6 */
};

/* ---- the rules ---- */

#define IS(text, literal) bytes_eq(text, BYTES_LIT(literal))

static bool parse_number(struct bytes text, uint64_t *ret)
{
    uint64_t n = 0;

    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9')
            return false;
        n = n * 10 + (uint64_t)(text.data[i] - '0');
    }
    *ret = n;
    return text.len != 0 && text.len <= 18;
}

static bool take_once(struct bytes *to, struct bytes value)
{
    if (to->data != NULL)
        return false;
    *to = value;
    return true;
}

/* Section 8.3.1, except that :authority may be any field value: etcdctl 3.4 names a whole URL there,
 * which etcd does not mind. */
static bool take_request_pseudo(struct h2_block *b, struct bytes name, struct bytes value)
{
    if (IS(name, ":path"))
        return nghttp2_check_path(value.data, value.len) && take_once(&b->path, value);
    if (IS(name, ":method"))
        return nghttp2_check_method(value.data, value.len) && take_once(&b->method, value);
    if (IS(name, ":authority"))
        return take_once(&b->authority, value);
    return IS(name, ":scheme") && take_once(&b->scheme, value);
}

static bool take_status(struct h2_block *b, struct bytes name, struct bytes value)
{
    uint64_t status;

    if (b->status != 0 || !IS(name, ":status") || !parse_number(value, &status) || status < 100 ||
        status > 599 || status == 101)
        return false;
    b->status = (int)status;
    return true;
}

/* Section 8.2.2. Of two hosts, a proxy in front may have taken the other one. */
static bool suits_request(const struct h2_block *b, struct bytes name, struct bytes value)
{
    if (IS(name, "te"))
        return IS(value, "trailers");
    for (size_t i = 0; IS(name, "host") && i < b->count; i++)
        if (IS(b->fields[i].name, "host"))
            return false;
    return !IS(name, "upgrade") && !IS(name, "connection") && !IS(name, "keep-alive") &&
           !IS(name, "proxy-connection") && !IS(name, "transfer-encoding");
}

/* Section 8.2.1. A proxy may write the field into an HTTP/1.1 message. */
static bool take_field(struct h2_block *b, bool is_request, struct bytes name, struct bytes value)
{
    if (name.len == 0 || !(is_request ? nghttp2_check_header_value_rfc9113(value.data, value.len)
                                      : nghttp2_check_header_value(value.data, value.len)))
        return false;
    if (name.data[0] == ':')
        return b->count == 0 &&
               (is_request ? take_request_pseudo(b, name, value) : take_status(b, name, value));
    if (!nghttp2_check_header_name(name.data, name.len) ||
        (is_request && !suits_request(b, name, value)))
        return false;
    b->fields[b->count++] = (struct http_header){name, value};
    return !IS(name, "content-length") || b->length != UINT64_MAX ||
           parse_number(value, &b->length);
}

/* ---- decoding ---- */

struct collection {
    struct h2_decoder *d;
    size_t count, bytes;
    size_t text_max; /* more comes only of a large field that is repeated to fill our memory */
};

/* In the text, the two lengths come before each field. */
static void collect(void *user, struct bytes name, struct bytes value)
{
    struct collection *c = user;
    const uint32_t lens[] = {(uint32_t)name.len, (uint32_t)value.len};

    c->bytes += name.len + value.len + HTTP_HEADER_OVERHEAD;
    if (c->d->text.len + name.len + value.len > c->text_max + c->count * sizeof(lens))
        c->bytes = MAX(c->bytes, c->d->bytes_max + 1);
    if (c->bytes > c->d->bytes_max)
        return;
    buf_append(&c->d->text, lens, sizeof(lens));
    buf_append_bytes(&c->d->text, name);
    buf_append_bytes(&c->d->text, value);
    c->count++;
}

static struct h2_block *block_new(const struct h2_decoder *d, size_t count, size_t bytes)
{
    size_t text_len = count != 0 ? d->text.len : 0;
    struct h2_block *b = xmalloc(sizeof(*b) + count * sizeof(b->fields[0]) + text_len);
    uint8_t *at = (uint8_t *)(b->fields + count);

    *b = (struct h2_block){.refs = 1, .bytes = bytes, .length = UINT64_MAX};
    if (text_len != 0)
        memcpy(at, d->text.data, text_len);
    for (size_t i = 0; i < count && !b->is_malformed; i++) {
        uint32_t lens[2];

        memcpy(lens, at, sizeof(lens));
        at += sizeof(lens);
        b->is_malformed = !take_field(b, d->reads_requests, bytes_of(at, lens[0]),
                                      bytes_of(at + lens[0], lens[1]));
        at += lens[0] + lens[1];
    }
    return b;
}

void h2_block_unref(struct h2_block *block)
{
    if (block != NULL && --block->refs == 0)
        free(block);
}

static void forget_known(struct h2_decoder *d)
{
    for (size_t i = 0; i < H2_KNOWN_BLOCKS; i++)
        h2_block_unref(TAKE(d->known[i].block));
}

/* References of one byte each change no table (RFC 7541 section 6.1). */
static bool is_references(struct bytes encoded)
{
    for (size_t i = 0; i < encoded.len; i++)
        if (encoded.data[i] < 0x80 || encoded.data[i] == 0xff)
            return false;
    return true;
}

static void remember(struct h2_decoder *d, struct bytes encoded, struct h2_block *block)
{
    struct h2_known *k = &d->known[d->next_known++ % H2_KNOWN_BLOCKS];

    h2_block_unref(k->block);
    k->block = block;
    k->len = (uint8_t)encoded.len;
    memcpy(k->bytes, encoded.data, encoded.len);
    block->refs++;
}

static struct h2_block *decode_new(struct h2_decoder *d, struct bytes encoded)
{
    struct collection c = {.d = d, .text_max = TABLE_BYTES + EXPANSION_MAX * (encoded.len + 256)};
    struct h2_block *block;

    if (h2_fields_read(d->fields, encoded, collect, &c) != 0)
        return NULL;
    block = block_new(d, c.bytes <= d->bytes_max ? c.count : 0, c.bytes);
    buf_clear(&d->text);
    buf_trim(&d->text, KEEP_BYTES);
    if (!is_references(encoded))
        forget_known(d);
    else if (encoded.len != 0 && encoded.len <= H2_KNOWN_BYTES_MAX && c.bytes <= TABLE_BYTES)
        remember(d, encoded, block);
    return block;
}

static inline bool is_known(const struct h2_known *k, struct bytes encoded)
{
    size_t i = 0;

    if (k->len != encoded.len || k->block == NULL)
        return false;
    while (i < encoded.len && k->bytes[i] == encoded.data[i])
        i++;
    return i == encoded.len;
}

struct h2_block *h2_decode(struct h2_decoder *d, struct bytes encoded)
{
    for (struct h2_known *k = d->known; k < d->known + H2_KNOWN_BLOCKS; k++) {
        if (is_known(k, encoded)) {
            k->block->refs++;
            return k->block;
        }
    }
    return decode_new(d, encoded);
}

void h2_decoder_init(struct h2_decoder *d, bool reads_requests, size_t bytes_max)
{
    *d = (struct h2_decoder){
        .fields = h2_fields_new(), .reads_requests = reads_requests, .bytes_max = bytes_max};
}

void h2_decoder_fini(struct h2_decoder *d)
{
    forget_known(d);
    h2_fields_free(d->fields);
    buf_fini(&d->text);
}
