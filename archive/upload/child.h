/* A command of this program that the service runs beside its loop, because it may take minutes. */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_CHILD_H
#define CONCLAVE_ARCHIVE_UPLOAD_CHILD_H

#include "archive/commands.h"

/* Begin with zeros. Times are of the monotonic clock. */
struct child {
    pid_t pid; /* 0: none runs */
    int stderr_fd;
    uint64_t started_ms, retry_ms;
    unsigned int failures; /* in a row; each doubles the wait until `retry_ms` */
    enum status status;    /* of the last one */
    char said[1024];       /* by the last one, as one line */
};

/* The `words` end with NULL; --settings and --state are added. Returns 0 or -1. */
int child_start(struct child *c, const struct arguments *a, const char *const *words,
                struct io_error *e);
/* Returns whether it has just ended. `failures` is 0 then if it has succeeded. */
bool child_reap(struct child *c, const struct arguments *a);
void child_fini(struct child *c); /* kills it */

#endif
