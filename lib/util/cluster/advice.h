/*
 * Shell commands for messages to suggest.
 *
 * A message puts each command in backquotes, and only words in capitals are left for the operator
 * to fill in. No command deletes data. tests/lifecycle runs them as they are printed.
 * Every function returns a text to free().
 */
#ifndef CONCLAVE_UTIL_ADVICE_H
#define CONCLAVE_UTIL_ADVICE_H

/* One shell word, quoted if necessary. */
char *advice_word(const char *text);
/* The same for a path, which is made absolute: the operator's working directory is another one. */
char *advice_path(const char *path);

#endif
