/* What `conclave backup` prints: the settings without their secrets, and what can be restored. */
#ifndef CONCLAVE_ADMIN_BACKUP_REPORT_H
#define CONCLAVE_ADMIN_BACKUP_REPORT_H

#include "admin/membership/managed.h"
#include "lib/offsite/status.h"

/* What this host's conclave-archive last wrote, or zeros. */
struct offsite_status report_read_status(const struct managed *m);
/* Prints the command's result. `reached` is the status after a change. If it is NULL, this also lists
 * the location, and fails if it cannot. */
int report_offsite(const struct managed *m, json_t *settings, const struct offsite_status *reached);

#endif
