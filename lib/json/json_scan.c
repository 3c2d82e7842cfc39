#include "lib/json/json_scan.h"

#include <errno.h>
#include "lib/util/xmalloc.h"

enum state {
    OBJECT,      /* the whole thing has to begin */
    VALUE,       /* something has to follow */
    ITEM_OR_END, /* of an array */
    NAME,        /* of a member has to follow */
    NAME_OR_END, /* of an object */
    COLON,
    COMMA_OR_END,
    STRING,
    NUMBER,
    WORD,
};

/* What of a number there was last. */
enum number { MINUS, ZERO, WHOLE, POINT, FRACTION, EXPONENT, EXPONENT_SIGN, EXPONENT_DIGIT };

static bool is_space(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

static bool is_hex(uint8_t c)
{
    return is_digit(c) || (c >= 'a' && c <= 'f') || (c >= 'A' && c <= 'F');
}

static bool in_array(const struct json_scan *s)
{
    unsigned int i = s->depth - 1;

    return (s->is_array[i / 8] >> i % 8 & 1) != 0;
}

static bool go_in(struct json_scan *s, bool array)
{
    unsigned int i = s->depth;
    uint8_t bit = (uint8_t)(1U << i % 8);

    if (s->depth == JSON_NESTING_MAX)
        return false;
    s->is_array[i / 8] = (uint8_t)(array ? s->is_array[i / 8] | bit : s->is_array[i / 8] & ~bit);
    s->depth++;
    s->state = array ? ITEM_OR_END : NAME_OR_END;
    return true;
}

static bool go_out(struct json_scan *s, bool array)
{
    if (in_array(s) != array)
        return false;
    s->depth--;
    s->state = COMMA_OR_END;
    return true;
}

static bool begin_string(struct json_scan *s, bool is_name)
{
    s->state = STRING;
    s->is_name = is_name;
    return true;
}

static bool begin_value(struct json_scan *s, uint8_t c)
{
    static const char *const words[] = {"true", "false", "null"};

    if (c == '{' || c == '[')
        return go_in(s, c == '[');
    if (c == '"')
        return begin_string(s, false);
    if (c == '-' || is_digit(c)) {
        s->state = NUMBER;
        s->number = c == '-' ? MINUS : c == '0' ? ZERO : WHOLE;
        return true;
    }
    for (size_t i = 0; i < 3; i++) {
        if (c == (uint8_t)words[i][0]) {
            s->state = WORD;
            s->word = words[i] + 1;
            return true;
        }
    }
    return false;
}

/* Between strings, numbers and words. */
static bool take_mark(struct json_scan *s, uint8_t c)
{
    switch ((enum state)s->state) {
    case OBJECT:
        return c == '{' && go_in(s, false);
    case ITEM_OR_END:
        return c == ']' ? go_out(s, true) : begin_value(s, c);
    case VALUE:
        return begin_value(s, c);
    case NAME_OR_END:
        return c == '}' ? go_out(s, false) : c == '"' && begin_string(s, true);
    case NAME:
        return c == '"' && begin_string(s, true);
    case COLON:
        s->state = VALUE;
        return c == ':';
    default: /* COMMA_OR_END */
        if (c != ',')
            return (c == ']' || c == '}') && go_out(s, c == ']');
        s->state = in_array(s) ? VALUE : NAME;
        return true;
    }
}

/* False: the number ends before c. */
static bool take_in_number(struct json_scan *s, uint8_t c)
{
    static const uint8_t after_digit[] = {
        [MINUS] = WHOLE,
        [WHOLE] = WHOLE,
        [POINT] = FRACTION,
        [FRACTION] = FRACTION,
        [EXPONENT] = EXPONENT_DIGIT,
        [EXPONENT_SIGN] = EXPONENT_DIGIT,
        [EXPONENT_DIGIT] = EXPONENT_DIGIT,
    };
    bool whole = s->number == ZERO || s->number == WHOLE;

    if (is_digit(c) && s->number != ZERO)
        s->number = s->number == MINUS && c == '0' ? ZERO : after_digit[s->number];
    else if (c == '.' && whole)
        s->number = POINT;
    else if ((c == 'e' || c == 'E') && (whole || s->number == FRACTION))
        s->number = EXPONENT;
    else if ((c == '+' || c == '-') && s->number == EXPONENT)
        s->number = EXPONENT_SIGN;
    else
        return false;
    return true;
}

static bool is_number_whole(const struct json_scan *s)
{
    return s->number == ZERO || s->number == WHOLE || s->number == FRACTION ||
           s->number == EXPONENT_DIGIT;
}

static bool is_plain(uint8_t c)
{
    return c >= 0x20 && c != '"' && c != '\\';
}

/* The rest of a string as far as it is there. False: text[s->at] cannot be in one. */
static bool take_string(struct json_scan *s, struct bytes text)
{
    enum { BACKSLASH = 5 }; /* else as many hex digits have to follow */

    for (; s->at < text.len; s->at++) {
        uint8_t c;

        if (s->escape == 0)
            while (s->at < text.len && is_plain(text.data[s->at]))
                s->at++;
        if (s->at == text.len)
            break;
        c = text.data[s->at];
        if (s->escape == BACKSLASH) {
            if (c == 0 || strchr("\"\\/bfnrtu", c) == NULL)
                return false;
            s->escape = c == 'u' ? 4 : 0;
        } else if (s->escape > 0) {
            if (!is_hex(c))
                return false;
            s->escape--;
        } else if (c == '\\') {
            s->escape = BACKSLASH;
        } else if (c == '"') {
            s->at++;
            s->state = s->is_name ? COLON : COMMA_OR_END;
            return true;
        } else {
            return false; /* a control character */
        }
    }
    return true;
}

/* One step further than s->at, or more. */
static bool take(struct json_scan *s, struct bytes text)
{
    uint8_t c = text.data[s->at];

    if (s->state == STRING)
        return take_string(s, text);
    if (s->state == NUMBER) {
        if (take_in_number(s, c)) {
            s->at++;
            return true;
        }
        s->state = COMMA_OR_END; /* which c is part of */
        return is_number_whole(s);
    }
    if (s->state == WORD) {
        if (c != (uint8_t)*s->word++)
            return false;
        if (*s->word == '\0')
            s->state = COMMA_OR_END;
    } else if (!is_space(c) && !take_mark(s, c)) {
        return false;
    }
    s->at++;
    return true;
}

char *json_error_at(struct bytes text, size_t at, const char *kind, const char *what)
{
    size_t line = 1, column = 1;

    for (size_t i = 0; i < at; i++) {
        column = text.data[i] == '\n' ? 1 : column + 1;
        line += text.data[i] == '\n';
    }
    return xasprintf("proto: %s(line %zu:%zu): %s", kind, line, column, what);
}

static int refuse(const struct json_scan *s, struct bytes text, char **ret_error)
{
    uint8_t c = text.data[s->at];
    CLEANUP(freep) char *what = NULL;

    if (s->state == OBJECT)
        what = xstrdup("the request must be a JSON object");
    else if (s->depth == JSON_NESTING_MAX && (c == '{' || c == '['))
        what = xasprintf("more than %d levels", JSON_NESTING_MAX);
    else if (c > 0x20 && c < 0x7f)
        what = xasprintf("unexpected '%c'", c);
    else
        what = xasprintf("unexpected byte 0x%02x", c);
    *ret_error = json_error_at(text, s->at, "syntax error ", what);
    return -EINVAL;
}

int json_scan(struct json_scan *s, struct bytes text, char **ret_error)
{
    while (s->at < text.len) {
        if (s->state == OBJECT && is_space(text.data[s->at])) {
            s->start = ++s->at;
            continue;
        }
        if (!take(s, text))
            return refuse(s, text, ret_error);
        if (s->depth == 0)
            return 0;
    }
    return s->state == OBJECT ? -ENODATA : -EAGAIN;
}
