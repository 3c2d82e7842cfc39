/* The output of `conclavectl top`, from the responses of /conclave/activity and /conclave/space. */
#ifndef CONCLAVE_CTL_PRINT_TOP_H
#define CONCLAVE_CTL_PRINT_TOP_H

#include <jansson.h>
#include <stdio.h>

/* How many rows each table may have, so that all fit into so many lines; may be 0 or less. */
int top_rows_that_fit(const json_t *activity, int lines);
/* Sorts the members by name and the rows of `activity` by a field, and cuts all tables to `rows`. */
void top_select(json_t *activity, json_t *space, const char *field, size_t rows);
void top_print(FILE *out, const json_t *activity, const json_t *space);
/* Prints a server's text with a question mark for each byte that a terminal could act on. */
void top_print_text(FILE *out, const char *text);

#endif
