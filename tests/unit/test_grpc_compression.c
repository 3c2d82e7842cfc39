#include <criterion/criterion.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

#include "lib/grpc/grpc_compression.h"
#include "lib/util/macros.h"

enum { LIMIT = 100000 };

static struct buf gzip(struct bytes plain)
{
    struct buf out = BUF_INIT;
    z_stream z = {.next_in = (Bytef *)plain.data, .avail_in = (uInt)plain.len};

    cr_assert_eq(deflateInit2(&z, 6, Z_DEFLATED, 15 + 16, 8, Z_DEFAULT_STRATEGY), Z_OK);
    z.avail_out = (uInt)deflateBound(&z, plain.len);
    z.next_out = buf_reserve(&out, z.avail_out);
    cr_assert_eq(deflate(&z, Z_FINISH), Z_STREAM_END);
    out.len = z.total_out;
    deflateEnd(&z);
    return out;
}

static void expect_error(const char *encoding, struct bytes message, enum grpc_code want_code,
                         const char *want)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    enum grpc_code code;
    char *error = grpc_uncompress(bytes_str(encoding), message, LIMIT, &out, &code);

    cr_assert_neq(error, NULL, "no error: %s", want);
    cr_assert_neq(strstr(error, want), NULL, "%s", error);
    cr_assert_eq(code, want_code, "%s", error);
    free(error);
}

Test(grpc_compression, gives_back_what_was_compressed)
{
    static const size_t lengths[] = {0, 1, 17, 4096, LIMIT};
    CLEANUP(buf_fini) struct buf plain = BUF_INIT, out = BUF_INIT;

    for (size_t i = 0; i < LIMIT; i++)
        buf_append_u8(&plain, (uint8_t)(i * i >> 7));
    for (size_t i = 0; i < ARRAY_LEN(lengths); i++) {
        struct bytes want = bytes_of(plain.data, lengths[i]);
        CLEANUP(buf_fini) struct buf message = gzip(want);
        enum grpc_code code;

        cr_assert_eq(grpc_uncompress(BYTES_LIT("gzip"), buf_bytes(&message), LIMIT, &out, &code),
                     NULL);
        cr_assert(bytes_eq(buf_bytes(&out), want), "%zu bytes", lengths[i]);
    }
}

Test(grpc_compression, refuses_what_it_cannot_take)
{
    static const uint8_t zeros[LIMIT + 1];
    CLEANUP(buf_fini) struct buf good = gzip(bytes_of(zeros, 1000));
    CLEANUP(buf_fini) struct buf large = gzip(bytes_of(zeros, sizeof(zeros)));

    expect_error("", buf_bytes(&good), GRPC_INTERNAL, "identity or empty encoding");
    expect_error("identity", buf_bytes(&good), GRPC_INTERNAL, "identity or empty encoding");
    expect_error("snappy", buf_bytes(&good), GRPC_UNIMPLEMENTED, "grpc-encoding \"snappy\"");
    expect_error("gzip", buf_bytes(&large), GRPC_RESOURCE_EXHAUSTED, "(100001 vs. 100000)");
    expect_error("gzip", bytes_of(good.data, 0), GRPC_INTERNAL, "unexpected EOF");
    expect_error("gzip", bytes_of(zeros, 100), GRPC_INTERNAL, "invalid gzip data");
    good.data[good.len / 2] ^= 0x55;
    expect_error("gzip", buf_bytes(&good), GRPC_INTERNAL, "decompress");
    /* one that holds more than its trailer tells */
    memset(large.data + large.len - 4, 0, 4);
    large.data[large.len - 4] = 10;
    expect_error("gzip", buf_bytes(&large), GRPC_INTERNAL, "invalid gzip data");
}
