/* Prints a checkup. Each check shows its worst finding, so the report fits one screen. */
#ifndef CONCLAVE_SURVEY_REPORT_H
#define CONCLAVE_SURVEY_REPORT_H

#include <jansson.h>
#include "lib/survey/checkup.h"

/* Returns the exit status: 0, 1 for warnings, 2 for failures, as monitoring plugins have it. */
int report_print(const struct checkup *d, bool as_json);
/* The `findings` of /conclave/status: all but the skipped ones, in the order of the checks. */
json_t *report_list_findings(const struct checkup *d);

#endif
