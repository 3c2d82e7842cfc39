/*
 * Fetches a survey: asks the first URLs, and then every URL that a member list names, all at once.
 * /metrics needs neither a quorum nor a login; /conclave/view is used where it is permitted.
 */
#ifndef CONCLAVE_SURVEY_SURVEY_RUN_H
#define CONCLAVE_SURVEY_SURVEY_RUN_H

#include "lib/survey/survey.h"

/* The strings and lists have to last as long as the survey. */
struct survey_args {
    /* If the responses disagree, the first client URL decides which cluster is meant. A peer port
     * gives the member list to a host that has no login. */
    struct texts client_urls, peer_urls;
    struct texts trust_urls, trust_hosts; /* in the same order */
    struct view members;                  /* counts if no member gives a view; may be empty */
    /* Not NULL: a member that is listed without client URLs is looked for at its peer address, with
     * the scheme and the port of this URL. */
    const char *client_url_model;
    /* For each port: the TLS settings. A port whose `tls.cert` is NULL is not asked. */
    struct request_args access[PORT_COUNT];
    uint64_t timeout_ms;
    uint64_t grace_ms; /* more time for late threads to report, as on a busy host */
};

/* To be called before anything else uses OpenSSL. Its clean-up at the exit would crash a thread of a
 * survey that is still running or ending. */
void survey_prepare_process(void);
/* Blocks for about args->timeout_ms at most, and concludes. */
void survey_run(struct survey *s, const struct survey_args *args);

#endif
