/* Finds the newest backup that conclave-backup.service has made on this host. */
#ifndef CONCLAVE_ADMIN_STATUS_BACKUP_H
#define CONCLAVE_ADMIN_STATUS_BACKUP_H

#include <stdint.h>

/* Returns its Unix time, or 0. The directory is the one that the unit's last success recorded, or else
 * BACKUP_DIR of its environment file, or else `default_dir`. Blocks; any thread. */
int64_t status_newest_backup(const char *record, const char *environment, const char *default_dir);
/* The cluster ID in the record, or NULL; free(). */
char *status_backup_cluster(const char *record);

#endif
