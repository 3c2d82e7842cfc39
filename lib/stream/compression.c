/* See compression.h. */
#include "lib/stream/compression.h"

#include <stdlib.h>
#include <zlib.h>
#include <zstd.h>
#include "lib/util/xmalloc.h"

enum {
    HEAD_BYTES = 262, /* up to the end of tar's signature */
    LAYERS_MAX = 4,   /* a file can decompress to itself */
};

/* Sizes and offsets from PKWARE's APPNOTE, §4.3. */
enum {
    ZIP_FLAGS_AT = 6,
    ZIP_METHOD_AT = 8,
    ZIP_NAME_LENGTH_AT = 26,
    ZIP_EXTRA_LENGTH_AT = 28,
    ZIP_HEADER_BYTES = 30,
    ZIP_DESCRIPTOR_BYTES_MAX = 24,
    ZIP_DIRECTORY_CRC_AT = 16,
    ZIP_TRAILER_BYTES = ZIP_DESCRIPTOR_BYTES_MAX + ZIP_DIRECTORY_CRC_AT + 4,
};

#define MAGIC(text) .magic = text, .magic_len = sizeof(text) - 1
static const struct signature {
    const char *magic;
    size_t magic_len, offset;
    enum format format;
    const char *what, *command;
} signatures[] = {
    {MAGIC("\x1f\x8b\x08"), 0, FORMAT_GZIP, "compressed with gzip", "gzip -dc FILE"},
    {MAGIC("\x28\xb5\x2f\xfd"), 0, FORMAT_ZSTD, "compressed with zstd", "zstd -dc FILE"},
    /* pzstd begins with a skippable frame. */
    {MAGIC("\x50\x2a\x4d\x18"), 0, FORMAT_ZSTD, "compressed with zstd", "zstd -dc FILE"},
    {MAGIC("age-encryption.org/"), 0, FORMAT_AGE, "encrypted with age", "age -d -i KEY FILE"},
    {MAGIC("-----BEGIN AGE ENC"), 0, FORMAT_AGE, "encrypted with age", "age -d -i KEY FILE"},
    {MAGIC("-----BEGIN PGP MES"), 0, FORMAT_OTHER, "encrypted with OpenPGP", "gpg -d FILE"},
    {MAGIC("\xfd\x37zXZ\0"), 0, FORMAT_OTHER, "compressed with xz", "xz -dc FILE"},
    {MAGIC("BZh"), 0, FORMAT_OTHER, "compressed with bzip2", "bzip2 -dc FILE"},
    {MAGIC("\x04\x22\x4d\x18"), 0, FORMAT_OTHER, "compressed with lz4", "lz4 -dc FILE"},
    {MAGIC("PK\x03\x04"), 0, FORMAT_ZIP, "a zip archive", "unzip -p FILE"},
    {MAGIC("ustar"), 257, FORMAT_OTHER, "a tar archive", "tar -xOf FILE"},
};

/* A tar file begins with a name and a NUL. Segments and logs begin with a line of text, and users
 * choose the bytes where tar has its signature. */
static bool begins_with_name(struct bytes head)
{
    const uint8_t *end = memchr(head.data, '\0', head.len);

    return end != NULL && memchr(head.data, '\n', (size_t)(end - head.data)) == NULL;
}

static int recognize(struct source *s, const struct signature **ret, struct io_error *e)
{
    static const struct signature plain = {.format = FORMAT_PLAIN};
    struct bytes head;

    if (source_peek(s, HEAD_BYTES, &head, e) < 0)
        return -1;
    *ret = &plain;
    for (size_t i = 0; i < ARRAY_LEN(signatures) && *ret == &plain; i++) {
        const struct signature *g = &signatures[i];

        if (head.len >= g->offset + g->magic_len &&
            memcmp(head.data + g->offset, g->magic, g->magic_len) == 0 &&
            (g->offset == 0 || begins_with_name(head)))
            *ret = g;
    }
    return 0;
}

int source_format(struct source *s, enum format *ret, struct io_error *e)
{
    const struct signature *g;

    if (recognize(s, &g, e) < 0)
        return -1;
    *ret = g->format;
    return 0;
}

struct codec {
    struct source source;
    struct source *in;
    /* Moves data from `input` to `out`, and sets is_complete. Returns NULL or an error text. */
    const char *(*step)(struct codec *c, ZSTD_outBuffer *out);
    const char *name;
    ZSTD_inBuffer input;
    bool input_has_ended;
    bool is_complete; /* at the end of a frame, with all of its output delivered */
    ZSTD_CCtx *compressor;
    ZSTD_DCtx *decompressor;
    z_stream gzip; /* also for zip */
    struct {
        uint32_t crc;
        uint8_t trailer[ZIP_TRAILER_BYTES];
        size_t trailer_len;
    } zip;
    uint8_t chunk[SOURCE_CHUNK_BYTES];
};

static const char *step_compress(struct codec *c, ZSTD_outBuffer *out)
{
    size_t r = ZSTD_compressStream2(c->compressor, out, &c->input,
                                    c->input_has_ended ? ZSTD_e_end : ZSTD_e_continue);

    if (ZSTD_isError(r))
        PANIC("zstd: %s", ZSTD_getErrorName(r));
    c->is_complete = c->input_has_ended && r == 0;
    return NULL;
}

static const char *step_zstd(struct codec *c, ZSTD_outBuffer *out)
{
    size_t r = ZSTD_decompressStream(c->decompressor, out, &c->input);

    c->is_complete = r == 0;
    return ZSTD_isError(r) ? ZSTD_getErrorName(r) : NULL;
}

static const char *step_gzip(struct codec *c, ZSTD_outBuffer *out)
{
    z_stream *z = &c->gzip;
    int r;

    if (c->is_complete) /* RFC 1952 §2.2: a file is a series of members */
        inflateReset(z);
    z->next_in = c->chunk + c->input.pos;
    z->avail_in = (uInt)(c->input.size - c->input.pos);
    z->next_out = out->dst;
    z->avail_out = (uInt)out->size;
    r = inflate(z, Z_NO_FLUSH);
    c->input.pos = c->input.size - z->avail_in;
    out->pos = out->size - z->avail_out;
    c->is_complete = r == Z_STREAM_END;
    if (r == Z_OK || r == Z_STREAM_END || r == Z_BUF_ERROR)
        return NULL;
    return z->msg != NULL ? z->msg : zError(r);
}

static uint32_t load_le16(const uint8_t *at)
{
    return at[0] | (uint32_t)at[1] << 8;
}

/* After the only file come an optional descriptor and the central directory, which has the CRC. */
static const char *step_zip_trailer(struct codec *c, ZSTD_outBuffer *out)
{
    size_t len = MIN(c->input.size - c->input.pos, ZIP_TRAILER_BYTES - c->zip.trailer_len);

    memcpy(c->zip.trailer + c->zip.trailer_len, c->chunk + c->input.pos, len);
    c->zip.trailer_len += len;
    c->input.pos = c->input.size;
    if (c->zip.trailer_len < ZIP_TRAILER_BYTES)
        return NULL;
    for (size_t at = 0; at <= ZIP_DESCRIPTOR_BYTES_MAX; at += 4) {
        const uint8_t *entry = c->zip.trailer + at, *crc = entry + ZIP_DIRECTORY_CRC_AT;

        c->is_complete |= memcmp(entry, "PK\x01\x02", 4) == 0 &&
                          (load_le16(crc) | load_le16(crc + 2) << 16) == c->zip.crc;
    }
    return c->is_complete ? NULL : "it has a wrong checksum or several files; unpack it yourself";
}

static const char *step_zip(struct codec *c, ZSTD_outBuffer *out)
{
    const char *why = step_gzip(c, out);

    c->zip.crc = (uint32_t)crc32_z(c->zip.crc, out->dst, out->pos);
    if (c->is_complete)
        c->step = step_zip_trailer;
    c->is_complete = false;
    return why;
}

static ssize_t read_codec(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct codec *c = CONTAINER_OF(s, struct codec, source);
    ZSTD_outBuffer out = {.dst = to, .size = MIN(len, (size_t)1 << 30)};

    while (out.pos == 0) {
        const char *why;

        if (c->input.pos == c->input.size && !c->input_has_ended) {
            ssize_t n = source_read(c->in, c->chunk, sizeof(c->chunk), e);

            if (n < 0)
                return -1;
            c->input = (ZSTD_inBuffer){.src = c->chunk, .size = (size_t)n};
            c->input_has_ended = n == 0;
        }
        if (c->input_has_ended && c->is_complete)
            break;
        why = c->step(c, &out);
        if (why != NULL)
            return io_fail(e, IO_CORRUPT, "the %s data is corrupt: %s", c->name, why);
        if (c->input_has_ended && !c->is_complete && out.pos == 0)
            return io_fail(e, IO_CORRUPT, "the %s data is truncated", c->name);
    }
    return (ssize_t)out.pos;
}

static void free_codec(struct source *s)
{
    struct codec *c = CONTAINER_OF(s, struct codec, source);

    ZSTD_freeCCtx(c->compressor);
    ZSTD_freeDCtx(c->decompressor);
    if (c->gzip.state != NULL)
        inflateEnd(&c->gzip);
    source_free(c->in);
    free(c);
}

static struct codec *codec_new(struct source *in)
{
    struct codec *c = xcalloc(1, sizeof(*c));

    c->source = (struct source){.read = read_codec, .free = free_codec};
    c->in = in;
    return c;
}

struct source *source_compress(struct source *in, int level)
{
    struct codec *c = codec_new(in);

    c->name = "zstd";
    c->step = step_compress;
    c->compressor = ZSTD_createCCtx();
    if (c->compressor == NULL)
        PANIC("zstd is out of memory");
    ZSTD_CCtx_setParameter(c->compressor, ZSTD_c_checksumFlag, 1);
    ZSTD_CCtx_setParameter(c->compressor, ZSTD_c_compressionLevel, level);
    return &c->source;
}

static struct source *decompressor_new(struct source *in, enum format format)
{
    struct codec *c = codec_new(in);
    bool is_zip = format == FORMAT_ZIP, is_ready;

    if (format == FORMAT_ZSTD) {
        c->name = "zstd";
        c->step = step_zstd;
        is_ready = (c->decompressor = ZSTD_createDCtx()) != NULL;
    } else {
        c->name = is_zip ? "zip" : "gzip";
        c->step = is_zip ? step_zip : step_gzip;
        is_ready = inflateInit2(&c->gzip, is_zip ? -MAX_WBITS : 16 + MAX_WBITS) == Z_OK;
    }
    if (!is_ready)
        PANIC("%s is out of memory", c->name);
    return &c->source;
}

static int refuse_format(const struct signature *g, struct io_error *e)
{
    return io_fail(e, IO_CORRUPT, "the data is %s; `%s` opens it", g->what, g->command);
}

/* Accepts a file that is deflated and has no password, as k3s and RKE2 write it. */
static int skip_zip_header(struct source *in, const struct signature *g, struct io_error *e)
{
    CLEANUP(buf_fini) struct buf head = BUF_INIT;

    if (source_fill(in, &head, ZIP_HEADER_BYTES, e) < 0)
        return -1;
    if (head.len < ZIP_HEADER_BYTES || (head.data[ZIP_FLAGS_AT] & 1) != 0 ||
        load_le16(head.data + ZIP_METHOD_AT) != Z_DEFLATED)
        return refuse_format(g, e);
    return source_fill(in, &head,
                       ZIP_HEADER_BYTES + load_le16(head.data + ZIP_NAME_LENGTH_AT) +
                           load_le16(head.data + ZIP_EXTRA_LENGTH_AT),
                       e);
}

struct source *source_decompress(struct source *in, struct io_error *e)
{
    const struct signature *g;

    for (int layers = 0; recognize(in, &g, e) == 0; layers++) {
        if (g->format == FORMAT_PLAIN)
            return in;
        if (g->format == FORMAT_AGE || g->format == FORMAT_OTHER || layers == LAYERS_MAX) {
            refuse_format(g, e);
            break;
        }
        if (g->format == FORMAT_ZIP && skip_zip_header(in, g, e) < 0)
            break;
        in = decompressor_new(in, g->format);
    }
    source_free(in);
    return NULL;
}
