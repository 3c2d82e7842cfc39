/* See pasted.h. */
#include "lib/util/text/pasted.h"

#include "lib/util/text/text.h"
#include "lib/util/text/utf8.h"

static const char *const replacements[][2] = {
    {"\r\n", "\n"},   {"\r", "\n"},     {"\x1a", ""},    {"\ufeff", ""},
    {"\u200b", ""},   {"\u200e", ""},   {"\u00ad", ""},  {"\u00a0", " "},
    {"\u2007", " "},  {"\u202f", " "},  {"\u3000", " "}, {"\u201c", "\""},
    {"\u201d", "\""}, {"\u201e", "\""}, {"\u2018", "'"}, {"\u2019", "'"},
};

/* Returns how many bytes it has used. A NUL would hide the rest, so it ends a line. */
static size_t put_next(struct buf *to, const char *text)
{
    for (size_t i = 0; i < ARRAY_LEN(replacements); i++)
        if (*text == *replacements[i][0] && starts_with(text, replacements[i][0])) {
            buf_append_bytes(to, bytes_str(replacements[i][1]));
            return strlen(replacements[i][0]);
        }
    buf_append_u8(to, *text != '\0' ? (uint8_t)*text : '\n');
    return 1;
}

char *pasted_clean(struct bytes text, struct buf *ret)
{
    CLEANUP(buf_fini_secret) struct buf decoded = BUF_INIT;

    /* A buffer that grows would leave copies of a secret behind. */
    buf_reserve(&decoded, 2 * text.len + 1);
    if (!utf8_from_utf16(text, &decoded))
        buf_append_bytes(&decoded, text);
    *buf_reserve(&decoded, 1) = '\0';
    buf_reserve(ret, decoded.len + 1);
    for (size_t at = 0; at < decoded.len;)
        at += put_next(ret, (const char *)decoded.data + at);
    buf_append_u8(ret, '\0');
    return (char *)ret->data;
}

char *pasted_trim(char *text, const char *set)
{
    text += strspn(text, set);
    for (char *end = text + strlen(text); end > text && strchr(set, end[-1]) != NULL; end--)
        end[-1] = '\0';
    return text;
}
