/* Compares this host's file with its unit, its running member and the commands that are under way. */
#ifndef CONCLAVE_ADMIN_DOCTOR_HOST_H
#define CONCLAVE_ADMIN_DOCTOR_HOST_H

#include "admin/host/config.h"

/* Each returns a JSON array with a sentence for each problem. None of them needs the cluster. */
json_t *doctor_check_file(const struct admin_settings *s);
json_t *doctor_check_restart(const struct admin_settings *s);
json_t *doctor_check_unfinished(const struct admin_settings *s);

#endif
