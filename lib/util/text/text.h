/* Small steps of parsers. */
#ifndef CONCLAVE_UTIL_TEXT_H
#define CONCLAVE_UTIL_TEXT_H

#include <stdbool.h>
#include <string.h>
#include "lib/util/bytes.h"

static inline bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

/* Without the spaces and tabs around it. */
static inline struct bytes text_trim(struct bytes text)
{
    while (text.len != 0 && (text.data[0] == ' ' || text.data[0] == '\t'))
        text = bytes_of(text.data + 1, text.len - 1);
    while (text.len != 0 && (text.data[text.len - 1] == ' ' || text.data[text.len - 1] == '\t'))
        text.len--;
    return text;
}

/* Returns -1 for another character. */
static inline int text_hex_digit(uint8_t c)
{
    uint8_t lower = c | 0x20;

    if (c >= '0' && c <= '9')
        return c - '0';
    return lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
}

#endif
