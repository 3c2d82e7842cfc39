/* `conclave backup --prune`: removes an earlier timeline from the location. */
#ifndef CONCLAVE_ADMIN_BACKUP_PRUNE_H
#define CONCLAVE_ADMIN_BACKUP_PRUNE_H

#include "admin/membership/managed.h"

/* `settings` is NULL if off-host backups are off. Prints the result, or reports the failure. */
int prune_timeline(const struct managed *m, const json_t *settings, const char *name, bool yes,
                   bool force);

#endif
