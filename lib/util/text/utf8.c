#include "lib/util/text/utf8.h"

#include <stdint.h>

size_t utf8_len(struct bytes text)
{
    static const uint32_t least[5] = {0, 0, 0x80, 0x800, 0x10000};
    uint8_t c = text.data[0];
    size_t len = c < 0x80 ? 1 : c >= 0xf0 && c < 0xf8 ? 4 : c >= 0xe0 ? 3 : c >= 0xc0 ? 2 : 0;
    uint32_t v;

    if (len == 0 || len > text.len || c >= 0xf8)
        return 0;
    if (len == 1)
        return 1;
    v = c & (0x7fU >> len);
    for (size_t i = 1; i < len; i++) {
        if ((text.data[i] & 0xc0) != 0x80)
            return 0;
        v = v << 6 | (text.data[i] & 0x3f);
    }
    return v >= least[len] && v <= 0x10ffff && (v < 0xd800 || v > 0xdfff) ? len : 0;
}

bool utf8_valid(struct bytes text)
{
    while (text.len > 0) {
        size_t len = utf8_len(text);

        if (len == 0)
            return false;
        text.data += len;
        text.len -= len;
    }
    return true;
}

void utf8_append(struct buf *out, uint32_t c)
{
    if (c < 0x80) {
        buf_append_u8(out, (uint8_t)c);
        return;
    }
    if (c < 0x800) {
        buf_append_u8(out, (uint8_t)(0xc0 | c >> 6));
    } else {
        if (c < 0x10000) {
            buf_append_u8(out, (uint8_t)(0xe0 | c >> 12));
        } else {
            buf_append_u8(out, (uint8_t)(0xf0 | c >> 18));
            buf_append_u8(out, (uint8_t)(0x80 | (c >> 12 & 0x3f)));
        }
        buf_append_u8(out, (uint8_t)(0x80 | (c >> 6 & 0x3f)));
    }
    buf_append_u8(out, (uint8_t)(0x80 | (c & 0x3f)));
}

/* RFC 2781. What is no pair becomes U+FFFD. */
static void decode_utf16(struct bytes file, bool is_little, struct buf *ret)
{
    uint32_t high = 0;

    for (size_t i = 0; i + 1 < file.len; i += 2) {
        uint32_t unit = is_little ? file.data[i] | (uint32_t)file.data[i + 1] << 8
                                  : file.data[i + 1] | (uint32_t)file.data[i] << 8;

        if (high != 0 && unit >> 10 == 0x37) {
            utf8_append(ret, 0x10000 + ((high & 0x3ff) << 10) + (unit & 0x3ff));
            high = 0;
            continue;
        }
        if (high != 0)
            utf8_append(ret, 0xfffd);
        high = unit >> 10 == 0x36 ? unit : 0;
        if (high == 0)
            utf8_append(ret, unit >> 10 == 0x37 ? 0xfffd : unit);
    }
}

bool utf8_from_utf16(struct bytes file, struct buf *ret)
{
    const uint8_t *d = file.data;

    if (file.len >= 2 && ((d[0] == 0xff && d[1] == 0xfe) || (d[0] == 0xfe && d[1] == 0xff))) {
        decode_utf16(bytes_of(d + 2, file.len - 2), d[0] == 0xff, ret);
        return true;
    }
    if (file.len >= 4 && (d[0] == 0) != (d[1] == 0) && (d[0] == 0) == (d[2] == 0) &&
        (d[1] == 0) == (d[3] == 0)) { /* text begins with two of ASCII's characters */
        decode_utf16(file, d[1] == 0, ret);
        return true;
    }
    return false;
}
