/*
 * The log line of a request that took longer than warning-unary-request-duration.
 * This file decides which requests get one, and describes them. The backend then divides the time
 * into stages, in their order. A line copies what it needs, so it can outlive its request.
 */
#ifndef CONCLAVE_SERVER_SLOW_LINE_H
#define CONCLAVE_SERVER_SLOW_LINE_H

#include <stdbool.h>
#include <stdint.h>

struct server_request;
struct slow_line;

enum { SLOW_LINES_MAX = 16 }; /* in a second */

#define SLOW_LINE_END UINT64_MAX /* as a time: the end of the request */

/* Who has had the latest lines. Part of the server; zero at first. */
struct slow_pace {
    struct slow_slot {
        uint64_t until_ms;
        uint32_t client, connection; /* hashes */
    } slots[SLOW_LINES_MAX];
    uint64_t untold;
};

/* For the completion hook. Returns NULL unless the request was slow and may have a line. The
 * line begins with the stages "prepare" and "queued", and the latter has the wait for admission. */
struct slow_line *slow_line_new(const struct server_request *r);
/* Adds the time from the end of the previous stage until `until_ns` to the stage `name`, which is
 * static. With 0, or a time after the request's end, the request was stuck there, and later stages
 * get nothing. */
void slow_line_pass(struct slow_line *line, const char *name, uint64_t until_ns);
/* Gives the remaining time to `name`. The request was stuck there if it timed out or was canceled. */
void slow_line_rest(struct slow_line *line, const char *name);
void slow_line_add_field(struct slow_line *line, const char *name, const char *value);
/* Logs the line and frees it. The stages must have reached the end. */
void slow_line_write(struct slow_line *line);

#endif
