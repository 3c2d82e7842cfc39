#include "lib/util/text/base64.h"

#include <errno.h>

static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

void base64_encode(struct buf *b, struct bytes data)
{
    uint8_t *out = buf_reserve(b, (data.len + 2) / 3 * 4), *start = out;

    for (size_t i = 0; i < data.len; i += 3) {
        size_t left = data.len - i;
        uint32_t v = (uint32_t)data.data[i] << 16;

        if (left > 1)
            v |= (uint32_t)data.data[i + 1] << 8;
        if (left > 2)
            v |= data.data[i + 2];
        *out++ = (uint8_t)alphabet[v >> 18];
        *out++ = (uint8_t)alphabet[(v >> 12) & 63];
        *out++ = left > 1 ? (uint8_t)alphabet[(v >> 6) & 63] : '=';
        *out++ = left > 2 ? (uint8_t)alphabet[v & 63] : '=';
    }
    b->len += (size_t)(out - start);
}

/* What a character stands for; -1: nothing. A table, as branches would be guessed wrong for half of
 * all characters. */
static int value_of(uint8_t c)
{
    /* clang-format off */
    static const int8_t values[128] = {
        -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1,
        -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1,
        -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, -1, 62, -1, 62, -1, 63,
        52, 53, 54, 55, 56, 57, 58, 59, 60, 61, -1, -1, -1, -1, -1, -1,
        -1,  0,  1,  2,  3,  4,  5,  6,  7,  8,  9, 10, 11, 12, 13, 14,
        15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, -1, -1, -1, -1, 63,
        -1, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40,
        41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, -1, -1, -1, -1, -1,
    };
    /* clang-format on */

    return c < 128 ? values[c] : -1;
}

/* The length without padding; SIZE_MAX: the padding is wrong. */
static size_t unpadded(struct bytes text)
{
    size_t len = text.len;

    while (len > 0 && text.data[len - 1] == '=')
        len--;
    if (len == text.len)
        return len % 4 != 1 ? len : SIZE_MAX;
    return text.len % 4 == 0 && text.len - len <= 2 && len % 4 != 1 ? len : SIZE_MAX;
}

int base64_decode(struct buf *b, struct bytes text)
{
    size_t len = unpadded(text), i = 0;
    const uint8_t *p = text.data;
    uint8_t *out, *start;
    int bad = 0, rest[4] = {0};

    if (len == SIZE_MAX)
        return -EINVAL;
    out = start = buf_reserve(b, len / 4 * 3 + 3);
    for (; i + 4 <= len; i += 4) {
        int v0 = value_of(p[i]), v1 = value_of(p[i + 1]), v2 = value_of(p[i + 2]),
            v3 = value_of(p[i + 3]);

        bad |= v0 | v1 | v2 | v3; /* -1 makes it negative */
        *out++ = (uint8_t)((unsigned int)v0 << 2 | (unsigned int)v1 >> 4);
        *out++ = (uint8_t)((unsigned int)v1 << 4 | (unsigned int)v2 >> 2);
        *out++ = (uint8_t)((unsigned int)v2 << 6 | (unsigned int)v3);
    }
    for (size_t k = i; k < len; k++)
        bad |= rest[k - i] = value_of(p[k]);
    if (len - i > 1)
        *out++ = (uint8_t)((unsigned int)rest[0] << 2 | (unsigned int)rest[1] >> 4);
    if (len - i > 2)
        *out++ = (uint8_t)((unsigned int)rest[1] << 4 | (unsigned int)rest[2] >> 2);
    if (bad < 0)
        return -EINVAL;
    b->len += (size_t)(out - start);
    return 0;
}
