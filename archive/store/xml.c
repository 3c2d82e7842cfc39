/* See xml.h. */
#include "archive/store/xml.h"

#include <stdlib.h>
#include "lib/util/text/text.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"

static const struct {
    const char *entity;
    char c;
} entities[] = {{"&amp;", '&'}, {"&lt;", '<'}, {"&gt;", '>'}, {"&quot;", '"'}, {"&apos;", '\''}};

static const uint8_t *find(const uint8_t *from, const uint8_t *end, const char *text)
{
    return memmem(from, (size_t)(end - from), text, strlen(text));
}

bool xml_next(struct bytes *rest, const char *name, struct bytes *ret)
{
    CLEANUP(freep) char *opening = xasprintf("<%s", name);
    CLEANUP(freep) char *closing = xasprintf("</%s>", name);
    const uint8_t *at = rest->data, *end, *stop;

    if (rest->len == 0)
        return false;
    end = at + rest->len;
    do {
        at = find(at, end, opening);
        if (at == NULL || (at += strlen(opening)) == end)
            return false;
    } while (*at != '>' && *at != '/' && *at > ' ');
    at = find(at, end, ">");
    if (at == NULL)
        return false;
    if (at[-1] == '/') {
        *ret = BYTES_EMPTY;
        stop = at + 1;
    } else {
        stop = find(++at, end, closing);
        if (stop == NULL)
            return false;
        *ret = bytes_of(at, (size_t)(stop - at));
        stop += strlen(closing);
    }
    *rest = bytes_of(stop, (size_t)(end - stop));
    return true;
}

bool xml_has(struct bytes xml, const char *name)
{
    struct bytes content;

    return xml_next(&xml, name, &content);
}

/* Appends one character, and returns the text after it. */
static const char *decode(const char *at, struct buf *to)
{
    if (starts_with(at, "&#")) {
        bool is_hex = at[2] == 'x';
        char *end;
        unsigned long rune = strtoul(at + 2 + is_hex, &end, is_hex ? 16 : 10);

        if (*end == ';' && rune > 0 && rune <= 0x10ffff) {
            utf8_append(to, (uint32_t)rune);
            return end + 1;
        }
    }
    for (size_t i = 0; *at == '&' && i < ARRAY_LEN(entities); i++) {
        if (starts_with(at, entities[i].entity)) {
            buf_append_u8(to, (uint8_t)entities[i].c);
            return at + strlen(entities[i].entity);
        }
    }
    buf_append_u8(to, (uint8_t)*at);
    return at + 1;
}

char *xml_text(struct bytes xml, const char *name)
{
    CLEANUP(freep) char *raw = NULL;
    struct buf text = BUF_INIT;
    struct bytes content;

    if (!xml_next(&xml, name, &content) || content.len == 0)
        return xstrdup("");
    raw = xstrndup((const char *)content.data, content.len);
    for (const char *at = raw; *at != '\0';)
        at = decode(at, &text);
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

void xml_append_text(struct buf *to, const char *text)
{
    for (; *text != '\0'; text++) {
        size_t i = 0;

        while (i < ARRAY_LEN(entities) && entities[i].c != *text)
            i++;
        buf_append_bytes(to, i < ARRAY_LEN(entities) ? bytes_str(entities[i].entity)
                                                     : bytes_of(text, 1));
    }
}
