/*
 * See grpc_compression.h. The last four bytes of gzip data are the length of what it holds
 * (RFC 1952), so the whole is taken out in one step into memory of that size: nothing grows with
 * what a client claims beyond the limit, and zlib needs no window of its own.
 */
#include "lib/grpc/grpc_compression.h"

#include <zlib.h>
#include "lib/util/xmalloc.h"

enum {
    GZIP_WINDOW_BITS = 15 + 16, /* zlib's way to ask for gzip's header and trailer */
    GZIP_BYTES_MIN = 18,        /* header and trailer */
};

/* The length that the trailer tells, in little-endian. */
static size_t told_length(struct bytes gzip)
{
    const uint8_t *p = gzip.data + gzip.len - 4;

    return (size_t)p[0] | (size_t)p[1] << 8 | (size_t)p[2] << 16 | (size_t)p[3] << 24;
}

/* False: it is damaged, or holds another number of bytes than ret has room for. */
static bool gunzip(struct bytes gzip, struct buf *ret, size_t len)
{
    z_stream z = {
        .next_in = (Bytef *)gzip.data,
        .avail_in = (uInt)gzip.len,
        .next_out = buf_reserve(ret, len + 1), /* never NULL */
        .avail_out = (uInt)len,
    };
    int end;

    if (inflateInit2(&z, GZIP_WINDOW_BITS) != Z_OK)
        return false;
    end = inflate(&z, Z_FINISH);
    inflateEnd(&z);
    ret->len = len - z.avail_out;
    return end == Z_STREAM_END && z.avail_in == 0 && z.avail_out == 0;
}

static bool is_identity(struct bytes encoding)
{
    return encoding.len == 0 || bytes_eq(encoding, BYTES_LIT("identity"));
}

char *grpc_encoding_check(struct bytes encoding)
{
    if (is_identity(encoding) || bytes_eq(encoding, BYTES_LIT("gzip")))
        return NULL;
    return xasprintf("grpc: Decompressor is not installed for grpc-encoding \"%.*s\"",
                     (int)encoding.len, (const char *)encoding.data);
}

char *grpc_uncompress(struct bytes encoding, struct bytes message, size_t max, struct buf *ret,
                      enum grpc_code *ret_code)
{
    char *error;
    size_t len;

    *ret_code = GRPC_INTERNAL;
    if (is_identity(encoding))
        return xstrdup("grpc: compressed flag set with identity or empty encoding");
    error = grpc_encoding_check(encoding);
    if (error != NULL) {
        *ret_code = GRPC_UNIMPLEMENTED;
        return error;
    }
    if (message.len < GZIP_BYTES_MIN)
        return xstrdup("grpc: failed to decompress the received message: unexpected EOF");
    len = told_length(message);
    if (len > max) {
        *ret_code = GRPC_RESOURCE_EXHAUSTED;
        return xasprintf("grpc: received message after decompression larger than max (%zu vs. %zu)",
                         len, max);
    }
    buf_clear(ret);
    if (!gunzip(message, ret, len))
        return xstrdup("grpc: failed to decompress the received message: invalid gzip data");
    return NULL;
}
