/*
 * Concurrent GET requests with one deadline. Each has a detached thread, because a name lookup cannot
 * be interrupted, and a program must be able to exit without waiting for one.
 */
#ifndef CONCLAVE_SURVEY_FETCHES_H
#define CONCLAVE_SURVEY_FETCHES_H

#include "lib/client/request.h"

struct fetches {
    int fds[2]; /* The threads send their results through this pair. */
    uint64_t deadline_ms;
    uint64_t grace_ms; /* for threads to report after the deadline */
    size_t pending;
};

void fetches_init(struct fetches *f, uint64_t timeout_ms);
void fetches_fini(struct fetches *f); /* abandons what is pending */
/* Copies the URL and the TLS settings. The path has to be static. */
void fetches_start(struct fetches *f, size_t tag, const struct request_args *args);
/* Waits for the next result. Returns false if nothing is pending, or at the deadline. */
bool fetches_next(struct fetches *f, size_t *ret_tag, struct reply *ret);

#endif
