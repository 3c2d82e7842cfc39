/* Sizes with a unit, such as 8GiB. */
#ifndef CONCLAVE_CONF_SIZE_H
#define CONCLAVE_CONF_SIZE_H

#include <stdint.h>

/* Reads a decimal number and a unit, and rounds down to bytes. Returns NULL, or a static text that
 * says what is wrong. */
const char *size_parse(const char *text, int64_t *ret_bytes);

#endif
