/*
 * Reads a password as one line. It is the whole line or an error, never a part of the line, and the
 * input after it stays unread for the next reader.
 */
#ifndef CONCLAVE_CLI_PASSWORD_H
#define CONCLAVE_CLI_PASSWORD_H

#include <stdio.h>

/* Returns the line without its LF or CRLF (free()). Otherwise NULL, and *ret_why is a static text,
 * or NULL if the input had ended before the line. */
char *password_read(int fd, const char **ret_why);
/* The same from standard input, with a prompt on `out` and without a terminal's echo. */
char *password_ask(FILE *out, const char *prompt, const char **ret_why);
/* Why a server could not store this new password whole; NULL if it can. */
const char *password_check_new(const char *password);

#endif
