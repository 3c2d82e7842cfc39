#include "lib/json/json_string.h"

#include <string.h>
#include "lib/util/text/utf8.h"

/* ---- reading ---- */

static uint32_t hex4(const uint8_t *p)
{
    uint32_t v = 0;

    for (int i = 0; i < 4; i++)
        v = v << 4 | (uint32_t)(p[i] <= '9' ? p[i] - '0' : (p[i] | 0x20) - 'a' + 10);
    return v;
}

/* p is behind "\u"; returns what is behind the character. Half a pair becomes what is not UTF-8. */
static const uint8_t *put_escaped_code(struct buf *out, const uint8_t *p, const uint8_t *end)
{
    uint32_t c = hex4(p), low;

    p += 4;
    if (c >= 0xd800 && c < 0xdc00 && end - p >= 6 && p[0] == '\\' && p[1] == 'u') {
        low = hex4(p + 2);
        if (low >= 0xdc00 && low < 0xe000) {
            c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
            p += 6;
        }
    }
    utf8_append(out, c);
    return p;
}

void json_unescape(struct buf *out, struct bytes raw)
{
    static const char letters[] = "bfnrt", codes[] = "\b\f\n\r\t";
    const uint8_t *p = raw.data, *end = bytes_end(raw);

    while (p < end) {
        const uint8_t *backslash = memchr(p, '\\', (size_t)(end - p));
        const char *letter;

        if (backslash == NULL)
            backslash = end;
        buf_append(out, p, (size_t)(backslash - p));
        if (backslash == end)
            return;
        p = backslash + 2;
        if (p[-1] == 'u') {
            p = put_escaped_code(out, p, end);
            continue;
        }
        letter = strchr(letters, p[-1]);
        buf_append_u8(out, letter != NULL ? (uint8_t)codes[letter - letters] : p[-1]);
    }
}

/* ---- writing ---- */

static bool is_plain(uint8_t c)
{
    return c >= 0x20 && c < 0x7f && c != '"' && c != '\\';
}

void json_put_string(struct buf *out, struct bytes text)
{
    buf_append_u8(out, '"');
    while (text.len > 0) {
        uint8_t c = text.data[0];
        size_t len = 0;

        while (len < text.len && is_plain(text.data[len]))
            len++;
        if (len > 0)
            buf_append(out, text.data, len);
        else if (c == '"' || c == '\\')
            buf_appendf(out, "\\%c", c);
        else if (c == '\n')
            buf_append(out, "\\n", 2);
        else if (c < 0x20 || c == 0x7f)
            buf_appendf(out, "\\u%04x", c);
        else if ((len = utf8_len(text)) == 0)
            buf_append(out, "\xef\xbf\xbd", 3);
        else
            buf_append(out, text.data, len);
        len = MAX(len, (size_t)1);
        text.data += len;
        text.len -= len;
    }
    buf_append_u8(out, '"');
}
