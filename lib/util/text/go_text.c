#include "lib/util/text/go_text.h"

#include <errno.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include "lib/util/macros.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"

/* All of ASCII but controls and " & < > \ */
static const bool is_plain[256] = {
    [' ' ... '!'] = true, ['#' ... '%'] = true, ['\'' ... ';'] = true,
    ['='] = true,         ['?' ... '['] = true, [']' ... 0x7f] = true,
};

/* The character at the front of text, which is not plain; its length. */
static size_t put_special(struct buf *b, struct bytes text)
{
    static const char letters[] = "\n\r\t\"\\", escapes[] = "nrt\"\\";
    uint8_t c = text.data[0];
    const char *letter = c != 0 ? strchr(letters, c) : NULL;
    size_t len = c < 0x80 ? 1 : utf8_len(text);

    if (letter != NULL)
        buf_appendf(b, "\\%c", escapes[letter - letters]);
    else if (c < 0x80)
        buf_appendf(b, "\\u%04x", c);
    else if (len == 0)
        buf_append(b, "\\ufffd", 6);
    else if (len == 3 && text.data[0] == 0xe2 && text.data[1] == 0x80 &&
             (text.data[2] & 0xfe) == 0xa8) /* U+2028, U+2029: line ends to JavaScript */
        buf_appendf(b, "\\u202%c", text.data[2] & 1 ? '9' : '8');
    else
        buf_append(b, text.data, len);
    return MAX(len, (size_t)1);
}

void go_text_json(struct buf *b, struct bytes text)
{
    buf_append_u8(b, '"');
    while (text.len > 0) {
        size_t len = 0;

        while (len < text.len && is_plain[text.data[len]])
            len++;
        if (len > 0)
            buf_append(b, text.data, len);
        else
            len = put_special(b, text);
        text.data += len;
        text.len -= len;
    }
    buf_append_u8(b, '"');
}

/* ---- time ---- */

enum { NS_PER_S = 1000000000 };

/* ".5" for half of `one`, a power of ten; nothing for 0. */
static void put_fraction(struct buf *b, uint64_t part, uint64_t one)
{
    if (part == 0)
        return;
    buf_append_u8(b, '.');
    for (; part != 0; part %= one) {
        one /= 10;
        buf_append_u8(b, (uint8_t)('0' + part / one));
    }
}

void go_text_time(struct buf *b, int64_t unix_ns)
{
    int64_t ns = unix_ns % NS_PER_S;
    time_t s = (time_t)(unix_ns / NS_PER_S);
    char text[64];
    struct tm tm;

    if (ns < 0) {
        ns += NS_PER_S;
        s--;
    }
    gmtime_r(&s, &tm);
    buf_append(b, text, strftime(text, sizeof(text), "%Y-%m-%dT%H:%M:%S", &tm));
    put_fraction(b, (uint64_t)ns, NS_PER_S);
    buf_append_u8(b, 'Z');
}

static void put_part(struct buf *b, uint64_t ns, uint64_t one, const char *unit)
{
    buf_appendf(b, "%" PRIu64, ns / one);
    put_fraction(b, ns % one, one);
    buf_append(b, unit, strlen(unit));
}

int go_text_read_bool(struct bytes text, bool *ret)
{
    static const char *const yes[] = {"1", "t", "T", "true", "TRUE", "True"};
    static const char *const no[] = {"0", "f", "F", "false", "FALSE", "False"};

    for (size_t i = 0; i < ARRAY_LEN(yes); i++) {
        if (bytes_eq(text, bytes_str(yes[i])) || bytes_eq(text, bytes_str(no[i]))) {
            *ret = bytes_eq(text, bytes_str(yes[i]));
            return 0;
        }
    }
    return -EINVAL;
}

void go_text_duration(struct buf *b, int64_t ns)
{
    uint64_t left = ns < 0 ? -(uint64_t)ns : (uint64_t)ns, minutes = left / NS_PER_S / 60;

    if (ns < 0)
        buf_append_u8(b, '-');
    if (left != 0 && left < 1000) {
        buf_appendf(b, "%" PRIu64 "ns", left);
    } else if (left != 0 && left < 1000000) {
        put_part(b, left, 1000, "\xc2\xb5s");
    } else if (left != 0 && left < NS_PER_S) {
        put_part(b, left, 1000000, "ms");
    } else {
        if (minutes >= 60)
            buf_appendf(b, "%" PRIu64 "h", minutes / 60);
        if (minutes != 0)
            buf_appendf(b, "%" PRIu64 "m", minutes % 60);
        put_part(b, left % (UINT64_C(60) * NS_PER_S), NS_PER_S, "s");
    }
}

char *go_text_errno(int error)
{
    char *text = xstrdup(strerror(error));

    if (text[0] >= 'A' && text[0] <= 'Z' && text[1] >= 'a') /* "No such file", not "RFS ..." */
        text[0] = (char)(text[0] | 0x20);
    return text;
}

int64_t go_text_read_time(const char *text)
{
    const int64_t ns_per_s = 1000000000;
    struct tm tm = {0};
    int64_t ns = 0, unit = ns_per_s / 10, zone = 0, seconds;
    const char *p = text != NULL ? strptime(text, "%Y-%m-%dT%H:%M:%S", &tm) : NULL;
    int hours, minutes;

    if (p == NULL || tm.tm_year < 70)
        return 0;
    if (*p == '.')
        for (p++; *p >= '0' && *p <= '9'; p++, unit /= 10)
            ns += (*p - '0') * unit;
    if ((*p == '+' || *p == '-') && sscanf(p + 1, "%2d:%2d", &hours, &minutes) == 2)
        zone = (hours * 60 + minutes) * (*p == '+' ? 60 : -60);
    seconds = (int64_t)timegm(&tm) - zone;
    return seconds < INT64_MAX / ns_per_s ? seconds * ns_per_s + ns : INT64_MAX;
}
