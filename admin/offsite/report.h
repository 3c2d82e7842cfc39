/* What `conclave backup` prints: the settings without their secrets, and what can be restored. */
#ifndef CONCLAVE_ADMIN_OFFSITE_REPORT_H
#define CONCLAVE_ADMIN_OFFSITE_REPORT_H

#include "admin/membership/managed.h"
#include "lib/offsite/status.h"

/* What this host's conclave-archive last wrote, or zeros. */
struct offsite_status report_read_status(const struct managed *m);
/* Prints the command's result. With `lists` it also reads the location, and fails if it cannot. */
int report_offsite(const struct managed *m, json_t *settings, bool lists);

#endif
