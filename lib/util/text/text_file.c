/* See text_file.h. */
#include "lib/util/text/text_file.h"

#include <assert.h>
#include <iconv.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

/* How many bytes at the start are UTF-8. This conversion is built into glibc. */
static size_t count_valid(char *text, size_t len)
{
    iconv_t converter = iconv_open("WCHAR_T", "UTF-8");
    size_t left = len, room = len * sizeof(wchar_t);
    char *wide = xmalloc(room + 1), *to = wide;

    assert((intptr_t)converter != -1);
    iconv(converter, &text, &left, &to, &room);
    iconv_close(converter);
    explicit_bzero(wide, (size_t)(to - wide));
    free(wide);
    return len - left;
}

struct bytes text_file_skip_mark(struct bytes start)
{
    const struct bytes mark = BYTES_LIT("\xef\xbb\xbf");

    return bytes_has_prefix(start, mark) ? bytes_of(start.data + mark.len, start.len - mark.len)
                                         : start;
}

size_t text_file_decode(struct buf *file)
{
    size_t len = file->len, line = 1, valid;
    char *text;

    buf_append_secret(file, "", 1);
    text = (char *)file->data;
    valid = count_valid(text, strlen(text));
    file->len = 0;
    for (size_t at = len - text_file_skip_mark(bytes_of(text, len)).len; at < valid; at++) {
        line += text[at] == '\n';
        if (text[at] != '\r' || text[at + 1] != '\n')
            text[file->len++] = text[at];
    }
    explicit_bzero(text + file->len, len - file->len);
    return valid == len ? 0 : line;
}
