/*
 * What editors, keyboards and web pages do to a configuration file, found in its text. The YAML
 * parser either takes these characters for part of a value or stumbles over them lines later.
 */
#ifndef CONCLAVE_SETTINGS_SETTINGS_TEXT_H
#define CONCLAVE_SETTINGS_SETTINGS_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct text_fault {
    size_t line, column; /* from 0 */
    char *why;           /* free() */
};

/* The name of a character that looks like a blank or a quotation mark to people and is none to
 * YAML, at its first place in `text`; NULL: there is none. */
const char *settings_text_lookalike(struct bytes text, size_t *ret_at);

/* A parser stopped at this line: the fault in it, or above it, that explains why. False: none. */
bool settings_text_explain(struct bytes text, size_t line, struct text_fault *ret_fault);

#endif
