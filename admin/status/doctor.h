/* The checks that only `conclave doctor` has. doctor.c has their table. Each reads d->host. */
#ifndef CONCLAVE_ADMIN_DOCTOR_H
#define CONCLAVE_ADMIN_DOCTOR_H

#include "admin/status/status_survey.h"
#include "lib/survey/checkup.h"

/* doctor_config.c: compares this host's file with the cluster. */
void check_file_with_cluster(struct checkup *d);
/* After the checks. While the list and the membership differ, the usual advice would have the missing
 * voters' data deleted, or ask for members that are listed already. */
void correct_advice_for_auto_membership(struct checkup *d);
/* doctor_host.c: compares it with its unit, its running member and the commands that are in progress. */
void check_file(struct checkup *d);
void check_restart(struct checkup *d);
void check_unfinished(struct checkup *d);

#endif
