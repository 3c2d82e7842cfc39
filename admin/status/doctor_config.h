/* Compares this host's file with the cluster. */
#ifndef CONCLAVE_ADMIN_DOCTOR_CONFIG_H
#define CONCLAVE_ADMIN_DOCTOR_CONFIG_H

#include "admin/status/status_survey.h"

/* Returns a sentence for each disagreement that matters, as a JSON array. */
json_t *doctor_compare_config(const struct host_survey *s);

#endif
