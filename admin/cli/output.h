/*
 * What a command tells its user. Progress, warnings, questions and errors go to stderr, and the
 * result to stdout. With `-w json`, stdout gets exactly one object: the result, or {"error": TEXT}.
 */
#ifndef CONCLAVE_ADMIN_OUTPUT_H
#define CONCLAVE_ADMIN_OUTPUT_H

#include <jansson.h>
#include <stdbool.h>
#include "lib/util/macros.h"

enum { ADMIN_EXIT_FAILURE = 1, ADMIN_EXIT_USAGE = 2 };

/* For main. `command` is borrowed. admin_output_close maps a command's result to the exit status. */
void admin_output_open(const char *command, bool json);
int admin_output_close(int result);

bool admin_wants_json(void);

/* Each prints one line, and adds the newline. */
void admin_progress(const char *fmt, ...) PRINTF_LIKE(1, 2);
void admin_warn(const char *fmt, ...) PRINTF_LIKE(1, 2);
/* Progress for a polling loop: a line equal to the previous one is repeated only every 10 s. */
void admin_waiting(const char *fmt, ...) PRINTF_LIKE(1, 2);

/* Print "conclave COMMAND: TEXT" and return -1. A caller may add a second line of advice with
 * another call; the JSON error has all lines. */
int admin_fail(const char *fmt, ...) PRINTF_LIKE(1, 2);
int admin_fail_usage(const char *fmt, ...) PRINTF_LIKE(1, 2); /* Exit status 2. */
int admin_fail_path(const char *path, int error);             /* `error` is an errno of any sign. */

/* For a caller that tries again. In between, failures are collected and progress is dropped, and a
 * warning is printed only the first time. The end returns the failures as one line; free(). */
void admin_catch_begin(void);
char *admin_catch_end(void);

/* Gives the JSON result the field `changed`, which is true once any call has said so. The functions that
 * write a host's files or enable its units call it themselves. */
void admin_changed(bool has_changed);

/* Prints `object` with `-w json`, and otherwise the text and a newline. Takes `object`. Returns 0. */
int admin_result(json_t *object, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* Prints the text, which says what will be lost, and asks unless `yes`. Returns 0 to proceed. It
 * fails if the user declines, or if stdin is not a terminal. */
int admin_confirm(bool yes, const char *fmt, ...) PRINTF_LIKE(2, 3);

#endif
