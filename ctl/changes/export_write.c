/* Writes an export, byte for byte as the console does. See export_file.h. */
#include "ctl/changes/export_file.h"

#include <inttypes.h>
#include "lib/util/text/base64.h"
#include "lib/util/text/utf8.h"

/* UTF-8 without control characters, other than tabs and line ends. */
static bool is_text(struct bytes bytes)
{
    for (size_t i = 0; i < bytes.len; i++) {
        uint8_t c = bytes.data[i];

        if ((c < ' ' && c != '\t' && c != '\n' && c != '\r') || c == 0x7f ||
            (c < 0xa0 && i > 0 && bytes.data[i - 1] == 0xc2))
            return false;
    }
    return utf8_valid(bytes);
}

static void put_escaped(struct buf *out, struct bytes text)
{
    uint8_t *start = buf_reserve(out, 2 * text.len), *to = start;

    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];

        if (c < ' ' || c == '"' || c == '\\')
            *to++ = '\\';
        *to++ = c == '\t' ? 't' : c == '\n' ? 'n' : c == '\r' ? 'r' : c;
    }
    out->len += (size_t)(to - start);
}

void export_put_member(struct buf *out, const char *name, struct bytes bytes)
{
    bool is_plain = is_text(bytes);

    buf_appendf(out, "\"%s%s\":\"", name, is_plain ? "" : "_base64");
    if (is_plain)
        put_escaped(out, bytes);
    else
        base64_encode(out, bytes);
    buf_append_u8(out, '"');
}

void export_put_head(struct buf *out, int64_t revision, const char *prefix, struct key_range range)
{
    buf_appendf(out,
                "{\"format\":\"" EXPORT_FORMAT "\",\"api\":\"v3\",\"revision\":\"%" PRId64 "\",",
                revision);
    if (prefix != NULL)
        export_put_member(out, "prefix", bytes_str(prefix));
    else
        export_put_member(out, "key", bytes_of(range.key.data, range.key.len));
    if (prefix == NULL && range.end.len != 0) {
        buf_append_u8(out, ',');
        export_put_member(out, "range_end", bytes_of(range.end.data, range.end.len));
    }
    buf_append_bytes(out, BYTES_LIT(",\"keys\":["));
}

void export_put_entry(struct buf *out, const struct key_value *kv, bool is_first)
{
    buf_append_bytes(out, is_first ? BYTES_LIT("\n{") : BYTES_LIT(",\n{"));
    export_put_member(out, "key", kv->key);
    buf_append_u8(out, ',');
    export_put_member(out, "value", kv->value);
    if (kv->lease != 0)
        buf_appendf(out, ",\"lease\":\"%s%" PRIx64 "\"", kv->lease < 0 ? "-" : "",
                    kv->lease < 0 ? -(uint64_t)kv->lease : (uint64_t)kv->lease);
    buf_append_u8(out, '}');
}
