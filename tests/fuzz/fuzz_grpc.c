/* What else a client's call consists of. The first byte chooses: a compressed message, a path with its
 * query, or a block of HTTP/2 header fields. */
#include <assert.h>
#include <stdlib.h>

#include "lib/grpc/grpc_compression.h"
#include "lib/http/h2_fields.h"
#include "lib/http/http_path.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

enum part { GZIP, IDENTITY, PATH, FIELDS, PARTS };
enum { MESSAGE_BYTES_MAX = 1 << 16 };

static void uncompress(const char *encoding, struct bytes message)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    enum grpc_code code;
    CLEANUP(freep)
    char *why = grpc_uncompress(bytes_str(encoding), message, MESSAGE_BYTES_MAX, &out, &code);

    assert(why != NULL || out.len <= MESSAGE_BYTES_MAX);
}

static void on_field(void *user, struct bytes name, struct bytes value)
{
    fuzz_touch(name);
    fuzz_touch(value);
}

static void run(struct bytes input)
{
    struct h2_fields *fields;
    struct bytes v;

    if (input.len == 0)
        return;
    v = bytes_of(input.data + 1, input.len - 1);
    switch ((enum part)(input.data[0] % PARTS)) {
    case GZIP:
        uncompress("gzip", v);
        break;
    case IDENTITY:
        uncompress("identity", v);
        break;
    case PATH:
        fuzz_touch(http_path_only(v));
        http_query_has(v, "serializable", "true");
        http_query_has(v, "exclude", NULL);
        break;
    case FIELDS:
        fields = h2_fields_new();
        h2_fields_read(fields, v, on_field, NULL);
        h2_fields_free(fields);
        break;
    case PARTS:
        break;
    }
}

static void seed(struct fuzz_corpus *c)
{
    static const struct bytes zipped = /* "hello" */
        BYTES_LIT("\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\x48\xcd\xc9\xc9\x07\0\x86\xa6\x10\x36\5\0\0\0");

    fuzz_add_kind(c, GZIP, zipped);
    fuzz_add_kind(c, IDENTITY, BYTES_LIT("hello"));
    fuzz_add_kind(c, PATH, BYTES_LIT("/health?exclude=NOSPACE&serializable=true"));
    fuzz_add_kind(c, FIELDS,
                  BYTES_LIT("\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90"
                            "\xf4\xff\x40\1a\1b")); /* RFC 7541 C.4.1, and a: b */
}

const struct fuzz_target fuzz_grpc = {
    .name = "grpc", .runs = 20000, .long_runs = 50000, .seed = seed, .run = run};
