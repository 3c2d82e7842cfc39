/* `conclave backup --verify`: a complete trial restore into a temporary directory. */
#ifndef CONCLAVE_ADMIN_BACKUP_VERIFY_H
#define CONCLAVE_ADMIN_BACKUP_VERIFY_H

#include "admin/cli/admin.h"

/* Needs neither root nor a cluster if the location is given. Reports its result. */
int verify_offsite(const struct ctl_args *args);

#endif
