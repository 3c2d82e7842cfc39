/* The verdict of `conclave status`: what keeps the cluster from working, or is about to. */
#ifndef CONCLAVE_ADMIN_STATUS_PROBLEMS_H
#define CONCLAVE_ADMIN_STATUS_PROBLEMS_H

#include "admin/status/status_survey.h"

/* Fills the verdict and the problems of the survey. */
void status_assess(struct host_survey *s);
bool status_has_less_free(const char *dir, uint64_t bytes);
/* A member that cannot start for lack of space has no metrics to say so, but its host can see it. */
void status_note_full_disk(struct host_survey *s);
/* Why this host's proxy does not serve, or NULL; free(). */
char *status_proxy_problem(const struct host_survey *s);
/* If this host's member is down and its data is missing, a text that says so, else NULL; free(). */
char *status_data_problem(const struct host_survey *s);
/* If this host's member has stopped for a forked log, a text that says so, else NULL; free(). */
char *status_fork_problem(const struct host_survey *s);
/* The trust port of a member that runs and should serve it, if it does not respond; else NULL. */
const struct source *status_trust_failure(const struct host_survey *s,
                                          const struct survey_member *m);
bool status_is_own_member(const struct host_survey *s, const struct survey_member *m);
/* An absent standby does not offer itself to the members. */
bool status_is_member(const struct survey *s, const struct holder *host);
bool status_is_absent_standby(const struct survey *s, const struct holder *host);
char *status_host_of(const char *url); /* free() */

#endif
