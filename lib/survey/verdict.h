/* The verdict of `conclave status` and /conclave/status: what keeps the cluster from working. */
#ifndef CONCLAVE_SURVEY_VERDICT_H
#define CONCLAVE_SURVEY_VERDICT_H

#include "lib/survey/survey.h"

#define problems_add(s, verdict, ...)                                                              \
    problems_add_text(s, verdict, pool_printf(&(s)->pool, __VA_ARGS__))
void problems_add_text(struct survey *s, enum status_verdict verdict, const char *text);
/* `unreachable` describes an available member that did not respond. */
void problems_of_cluster(struct survey *s, const char *unreachable);
void problems_of_certificates(struct survey *s);
const char *verdict_name(enum status_verdict verdict);
/* Whether the survey's time ran out before the port had its chance, as on a busy host. */
bool source_had_no_time(const struct source *s);

#endif
