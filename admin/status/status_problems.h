/* The verdict of `conclave status`: what keeps the cluster from working, or is about to. */
#ifndef CONCLAVE_ADMIN_STATUS_PROBLEMS_H
#define CONCLAVE_ADMIN_STATUS_PROBLEMS_H

#include "admin/status/status_survey.h"
#include "lib/survey/verdict.h"

/* Adds `verdict` and `problems` to the result. */
enum status_verdict status_judge(const struct host_survey *s);
/* Why this host's proxy does not serve, or NULL; free(). */
char *status_proxy_problem(const struct host_survey *s);
/* A sentence about the rotation of the CA, or NULL; free(). */
char *status_rotation(const json_t *result);
/* Both take an item of the result's `hosts`. An absent standby does not offer itself to the members. */
bool status_is_member(const json_t *result, const json_t *host);
bool status_is_absent_standby(const json_t *result, const json_t *host);
char *status_host_of(const char *url); /* "-" for NULL; free() */

#endif
