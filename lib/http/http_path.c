#include "lib/http/http_path.h"

#include <errno.h>
#include <string.h>
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/text/text.h"

/* ---- escapes ---- */

/* Copies what stands before the next escape. */
static size_t copy_plain(uint8_t *to, const uint8_t *from, size_t len, bool plus_is_blank)
{
    const uint8_t *escape = memchr(from, '%', len);

    if (escape != NULL)
        len = (size_t)(escape - from);
    memcpy(to, from, len);
    for (uint8_t *plus = to;
         plus_is_blank && (plus = memchr(plus, '+', len - (size_t)(plus - to)));)
        *plus = ' ';
    return len;
}

int http_unescape(struct buf *out, struct bytes text, bool plus_is_blank, struct bytes *ret_bad)
{
    const uint8_t *end = bytes_end(text);
    uint8_t *to = buf_reserve(out, text.len);

    for (const uint8_t *p = text.data; p < end; p++) {
        int high, low;

        if (*p != '%') {
            size_t len = copy_plain(to, p, (size_t)(end - p), plus_is_blank);

            to += len;
            p += len - 1;
            continue;
        }
        high = end - p > 2 ? text_hex_digit(p[1]) : -1;
        low = end - p > 2 ? text_hex_digit(p[2]) : -1;
        if (high < 0 || low < 0) {
            *ret_bad = bytes_of(p, MIN((size_t)(end - p), (size_t)3));
            return -EINVAL;
        }
        *to++ = (uint8_t)(high << 4 | low);
        p += 2;
    }
    out->len = (size_t)(to - out->data);
    return 0;
}

/* plain: what stands for itself besides letters and digits. */
static void escape(struct buf *out, uint8_t c, const char *plain)
{
    if ((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
        (c != '\0' && strchr(plain, c) != NULL))
        buf_append_u8(out, c);
    else
        buf_appendf(out, "%%%02X", c);
}

void http_escape_path(struct buf *out, struct bytes path)
{
    for (size_t i = 0; i < path.len; i++)
        escape(out, path.data[i], "-_.~$&+,/:;=@");
}

void http_escape_value(struct buf *out, struct bytes value)
{
    for (size_t i = 0; i < value.len; i++) {
        if (value.data[i] == ' ')
            buf_append_u8(out, '+');
        else
            escape(out, value.data[i], "-_.~");
    }
}

/* ---- clean paths ---- */

/* Takes the last name off. */
static void go_up(struct buf *out, size_t root)
{
    while (out->len > root && out->data[--out->len] != '/')
        ;
}

void http_clean_path(struct buf *out, struct bytes path)
{
    size_t root = out->len, at = 0;

    while (at < path.len) {
        const uint8_t *start = path.data + at;
        const uint8_t *slash = memchr(start, '/', path.len - at);
        struct bytes name =
            bytes_of(start, slash != NULL ? (size_t)(slash - start) : path.len - at);

        at += name.len + 1;
        if (bytes_eq(name, BYTES_LIT(".."))) {
            go_up(out, root);
        } else if (name.len != 0 && !bytes_eq(name, BYTES_LIT("."))) {
            buf_append_u8(out, '/');
            buf_append_bytes(out, name);
        }
    }
    if (out->len == root || path.data[path.len - 1] == '/')
        buf_append_u8(out, '/');
}

struct bytes http_path_only(struct bytes path)
{
    const uint8_t *q = path.len != 0 ? memchr(path.data, '?', path.len) : NULL;

    return q != NULL ? bytes_of(path.data, (size_t)(q - path.data)) : path;
}

/* The first value of the parameter, or the first that equals `want` unless that is NULL. */
static bool find_value(struct bytes path, const char *name, const char *want, struct bytes *ret)
{
    struct bytes only = http_path_only(path);
    const uint8_t *pos = bytes_end(only), *end = bytes_end(path);
    size_t name_len = strlen(name);

    while (pos < end) {
        const uint8_t *start = pos + 1, *stop = memchr(start, '&', (size_t)(end - start));
        struct bytes pair;

        if (stop == NULL)
            stop = end;
        pair = bytes_of(start, (size_t)(stop - start));
        pos = stop;
        if (pair.len < name_len || memcmp(pair.data, name, name_len) != 0 ||
            (pair.len > name_len && pair.data[name_len] != '='))
            continue;
        *ret = pair.len > name_len ? bytes_of(pair.data + name_len + 1, pair.len - name_len - 1)
                                   : BYTES_EMPTY;
        if (want == NULL || bytes_eq(*ret, bytes_str(want)))
            return true;
    }
    return false;
}

bool http_query_has(struct bytes path, const char *name, const char *want)
{
    struct bytes value;

    return find_value(path, name, want, &value);
}

bool http_query_is_true(struct bytes path, const char *name)
{
    struct bytes value;
    bool truth;

    return find_value(path, name, NULL, &value) && go_text_read_bool(value, &truth) == 0 && truth;
}
