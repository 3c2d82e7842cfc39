#include "gatewayd/v2/form.h"

#include <errno.h>
#include <string.h>
#include "lib/http/http_path.h"
#include "lib/util/text/go_text.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

static const char *const names[FORM_NAME_COUNT] = {
    [FORM_DIR] = "dir",
    [FORM_NO_VALUE_ON_SUCCESS] = "noValueOnSuccess",
    [FORM_PREV_EXIST] = "prevExist",
    [FORM_PREV_INDEX] = "prevIndex",
    [FORM_PREV_VALUE] = "prevValue",
    [FORM_QUORUM] = "quorum",
    [FORM_RECURSIVE] = "recursive",
    [FORM_REFRESH] = "refresh",
    [FORM_SORTED] = "sorted",
    [FORM_STREAM] = "stream",
    [FORM_TTL] = "ttl",
    [FORM_VALUE] = "value",
    [FORM_WAIT] = "wait",
    [FORM_WAIT_INDEX] = "waitIndex",
};

void form_fini(struct form *f)
{
    buf_fini(&f->text);
}

/* ---- pairs ---- */

static char *bad_escape(struct bytes bad)
{
    CLEANUP(buf_fini) struct buf quoted = BUF_INIT;

    for (size_t i = 0; i < bad.len; i++) {
        uint8_t c = bad.data[i];

        if (c < 0x20 || c > 0x7e)
            buf_appendf(&quoted, "\\x%02x", c);
        else
            buf_appendf(&quoted, c == '"' || c == '\\' ? "\\%c" : "%c", c);
    }
    return xasprintf("invalid URL escape \"%.*s\"", (int)quoted.len, (const char *)quoted.data);
}

/* Takes what is before the separator off the front of *text; with it, if it is there. */
static struct bytes cut(struct bytes *text, char separator)
{
    const uint8_t *at = text->len != 0 ? memchr(text->data, separator, text->len) : NULL;
    size_t len = at != NULL ? (size_t)(at - text->data) : text->len;
    struct bytes before = bytes_of(text->data, len);

    len += at != NULL;
    *text = bytes_of(text->data + len, text->len - len);
    return before;
}

static enum form_name find_name(struct bytes name)
{
    enum form_name i = 0;

    while (i < FORM_NAME_COUNT && !bytes_eq(name, bytes_str(names[i])))
        i++;
    return i;
}

/* Decodes the text behind all others; it stays if the caller says so. */
static int decode(struct form *f, struct bytes encoded, struct bytes *ret, char **ret_error)
{
    size_t at = f->text.len;
    struct bytes bad;

    if (http_unescape(&f->text, encoded, true, &bad) != 0) {
        *ret_error = bad_escape(bad);
        return -EINVAL;
    }
    *ret = bytes_of(f->text.data + at, f->text.len - at);
    f->text.len = at;
    return 0;
}

static int read_pair(struct form *f, struct bytes pair, char **ret_error)
{
    struct bytes name, value, rest = pair;
    enum form_name i;

    if (memchr(pair.data, ';', pair.len) != NULL) {
        *ret_error = xstrdup("invalid semicolon separator in query");
        return -EINVAL;
    }
    if (decode(f, cut(&rest, '='), &name, ret_error) != 0)
        return -EINVAL;
    i = find_name(name);
    if (decode(f, rest, &value, ret_error) != 0)
        return -EINVAL;
    if (i == FORM_NAME_COUNT || f->values[i].given)
        return 0;
    f->values[i].given = true;
    f->values[i].at = f->text.len;
    f->values[i].len = value.len;
    f->text.len += value.len;
    return 0;
}

int form_read(struct form *f, struct bytes encoded, char **ret_error)
{
    buf_reserve(&f->text, encoded.len); /* once, rather than growing with each value */
    while (encoded.len != 0) {
        struct bytes pair = cut(&encoded, '&');

        if (pair.len != 0 && read_pair(f, pair, ret_error) != 0)
            return -EINVAL;
    }
    return 0;
}

/* ---- values ---- */

int form_bool(const struct form *f, enum form_name name, bool *ret)
{
    *ret = false;
    return form_has(f, name) ? go_text_read_bool(form_get(f, name), ret) : 0;
}

int form_u64(const struct form *f, enum form_name name, uint64_t *ret)
{
    struct bytes text = form_get(f, name);
    uint64_t n = 0;

    *ret = 0;
    if (!form_has(f, name))
        return 0;
    if (text.len == 0)
        return -EINVAL;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9' ||
            __builtin_mul_overflow(n, (uint64_t)10, &n) ||
            __builtin_add_overflow(n, (uint64_t)(text.data[i] - '0'), &n))
            return -EINVAL;
    }
    *ret = n;
    return 0;
}

/* ---- Content-Type (Go's mime.ParseMediaType) ---- */

static size_t token_len(struct bytes text)
{
    size_t len = 0;

    while (len < text.len && text.data[len] > 0x20 && text.data[len] < 0x7f &&
           strchr("()<>@,;:\\\"/[]?=", text.data[len]) == NULL)
        len++;
    return len;
}

/* Of a token, or of a string in quotes; 0: neither. */
static size_t value_len(struct bytes text)
{
    if (text.len == 0 || text.data[0] != '"')
        return token_len(text);
    for (size_t i = 1; i < text.len; i++) {
        if (text.data[i] == '"')
            return i + 1;
        i += text.data[i] == '\\';
    }
    return 0;
}

/* What stands behind the type and ";": "name=value" any number of times, with ";" between them. */
static bool parameters_are_right(struct bytes text)
{
    for (text = text_trim(text); text.len != 0; text = text_trim(text)) {
        size_t len = token_len(text);

        text = text_trim(bytes_of(text.data + len, text.len - len));
        if (len == 0 || text.len == 0 || text.data[0] != '=')
            return false;
        text = text_trim(bytes_of(text.data + 1, text.len - 1));
        len = value_len(text);
        text = text_trim(bytes_of(text.data + len, text.len - len));
        if (len == 0 || (text.len != 0 && text.data[0] != ';'))
            return false;
        text = text.len != 0 ? bytes_of(text.data + 1, text.len - 1) : text;
    }
    return true;
}

/* "type/subtype", or a word alone. NULL: it is one. */
static const char *type_error(struct bytes text)
{
    size_t len = token_len(text);

    text = bytes_of(text.data + len, text.len - len);
    if (len == 0)
        return "mime: no media type";
    if (text.len == 0)
        return NULL;
    if (text.data[0] != '/')
        return "mime: expected slash after first token";
    text = bytes_of(text.data + 1, text.len - 1);
    len = token_len(text);
    if (len == 0)
        return "mime: expected token after slash";
    return len == text.len ? NULL : "mime: unexpected content after media subtype";
}

int form_type_check(struct bytes content_type, bool *ret_is_form, const char **ret_error)
{
    static const char form[] = "application/x-www-form-urlencoded";
    struct bytes rest = content_type, type = text_trim(cut(&rest, ';'));

    *ret_is_form =
        type.len == strlen(form) && strncasecmp((const char *)type.data, form, type.len) == 0;
    *ret_error = content_type.len != 0 && !*ret_is_form ? type_error(type) : NULL;
    if (*ret_error == NULL && !parameters_are_right(rest))
        *ret_error = "mime: invalid media parameter";
    return *ret_error == NULL ? 0 : -EINVAL;
}
