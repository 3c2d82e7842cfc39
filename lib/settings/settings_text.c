#include "lib/settings/settings_text.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

/* ---- characters ---- */

static const struct {
    const char *text, *name;
} lookalikes[] = {
    {"\xc2\xa0", "a no-break space (U+00A0)"},
    {"\xe2\x80\x87", "a figure space (U+2007)"},
    {"\xe2\x80\xaf", "a narrow no-break space (U+202F)"},
    {"\xe3\x80\x80", "an ideographic space (U+3000)"},
    {"\xe2\x80\x8b", "a zero-width space (U+200B)"},
    {"\xef\xbb\xbf", "a byte-order mark (U+FEFF)"},
    {"\xe2\x80\x9c", "a typographic quotation mark (U+201C)"},
    {"\xe2\x80\x9d", "a typographic quotation mark (U+201D)"},
    {"\xe2\x80\x9e", "a typographic quotation mark (U+201E)"},
    {"\xe2\x80\x98", "a typographic quotation mark (U+2018)"},
    {"\xe2\x80\x99", "a typographic quotation mark (U+2019)"},
};

const char *settings_text_lookalike(struct bytes text, size_t *ret_at)
{
    for (size_t at = 0; at < text.len; at++) {
        if (text.data[at] < 0x80)
            continue;
        for (size_t i = 0; i < ARRAY_LEN(lookalikes); i++) {
            size_t len = strlen(lookalikes[i].text);

            if (text.len - at >= len && memcmp(text.data + at, lookalikes[i].text, len) == 0) {
                *ret_at = at;
                return lookalikes[i].name;
            }
        }
    }
    return NULL;
}

/* ---- lines ---- */

/* Up to a remark; quotes are not looked at, since a line with a fault may have half a pair. */
static struct bytes without_remark(struct bytes line)
{
    for (size_t i = 0; i < line.len; i++) {
        if (line.data[i] == '#' && (i == 0 || line.data[i - 1] == ' ' || line.data[i - 1] == '\t'))
            return bytes_of(line.data, i);
    }
    return line;
}

static size_t indent_of(struct bytes line)
{
    size_t n = 0;

    while (n < line.len && line.data[n] == ' ')
        n++;
    return n;
}

/* "name:m1" is one word to YAML. */
static char *find_glued(struct bytes line, size_t *ret_at)
{
    size_t start = indent_of(line), colon;
    CLEANUP(freep) char *key = NULL;

    for (colon = start; colon < line.len && line.data[colon] != ':'; colon++)
        ;
    if (colon + 1 >= line.len || strchr(" \t\r", line.data[colon + 1]) != NULL)
        return NULL;
    key = xstrndup((const char *)line.data + start, colon - start);
    if (settings_find_yaml(key) < 0)
        return NULL;
    *ret_at = colon + 1;
    return xasprintf("there is no blank between \"%s:\" and its value", key);
}

/* A key further right than the one above it, which has a value already. */
static char *find_indented(struct bytes above, struct bytes line, size_t *ret_at)
{
    const uint8_t *colon = line.len > 0 ? memchr(line.data, ':', line.len) : NULL;
    const uint8_t *other = above.len > 0 ? memchr(above.data, ':', above.len) : NULL;
    size_t at = indent_of(line), after;
    CLEANUP(freep) char *key = NULL;

    if (colon == NULL || other == NULL || at <= indent_of(above))
        return NULL;
    for (after = (size_t)(other - above.data) + 1; after < above.len; after++) {
        if (strchr(" \t\r", above.data[after]) == NULL)
            break;
    }
    key = xstrndup((const char *)line.data + at, (size_t)(colon - line.data) - at);
    if (after == above.len || settings_find_yaml(key) < 0)
        return NULL;
    *ret_at = at;
    return xasprintf("\"%s\" stands further right than the line above: remove the blanks before it",
                     key);
}

/* Between two quotation marks of one kind: there any character may be meant. */
static bool is_quoted(struct bytes line, size_t at)
{
    uint8_t open = 0;

    for (size_t i = 0; i < at; i++) {
        if (open == 0 && (line.data[i] == '"' || line.data[i] == '\''))
            open = line.data[i];
        else if (line.data[i] == open)
            open = 0;
    }
    return open != 0 && memchr(line.data + at, open, line.len - at) != NULL;
}

static char *find_fault(struct bytes above, struct bytes line, size_t *ret_at)
{
    const char *name = settings_text_lookalike(line, ret_at);
    size_t indent = indent_of(line);
    char *why;

    if (name != NULL && !is_quoted(line, *ret_at))
        return xasprintf("there is %s, which is neither a blank nor a quotation mark to YAML: type "
                         "an ordinary one",
                         name);
    if (indent < line.len && line.data[indent] == '\t') {
        *ret_at = indent;
        return xstrdup("the line is indented by a tab: YAML wants blanks");
    }
    why = find_indented(above, line, ret_at);
    return why != NULL ? why : find_glued(line, ret_at);
}

bool settings_text_explain(struct bytes text, size_t line, struct text_fault *ret_fault)
{
    const uint8_t *p = text.data, *end = bytes_end(text);
    struct bytes above = {0};
    bool found = false;

    /* the nearest one: what the parser says of a line may come from one above it */
    for (size_t i = 0; i <= line && p < end; i++) {
        const uint8_t *newline = memchr(p, '\n', (size_t)(end - p));
        const uint8_t *next = newline != NULL ? newline + 1 : end;
        struct bytes row = without_remark(bytes_of(p, (size_t)(next - p) - (newline != NULL)));
        size_t at;
        char *why = find_fault(above, row, &at);

        if (why != NULL) {
            if (found)
                free(ret_fault->why);
            ret_fault->column = 0;
            for (size_t k = 0; k < at; k++)
                ret_fault->column += (row.data[k] & 0xc0) != 0x80;
            ret_fault->line = i;
            ret_fault->why = why;
            found = true;
        }
        if (indent_of(row) < row.len)
            above = row;
        p = next;
    }
    return found;
}
