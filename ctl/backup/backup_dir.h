/*
 * The backups in a directory: conclave-000042-20260131T030000Z.db. The number gives the order,
 * so a clock that is set back does no harm to the retention. Other names, and entries
 * that are not regular files, are never touched.
 *
 * Backups that lack the v2 data end in -without-v2.db. Each kind displaces only its own.
 */
#ifndef CONCLAVE_CTL_BACKUP_DIR_H
#define CONCLAVE_CTL_BACKUP_DIR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/client/incarnation.h"

struct dirent;

struct backup_dir {
    const char *path;      /* borrowed */
    int fd;                /* holds the lock */
    struct dirent **older; /* the backups at the time of opening, oldest first */
    size_t older_count;
};

/* Creates and locks the directory. Returns 0, -EWOULDBLOCK if it is in use, or a negative errno. */
int backup_dir_open(struct backup_dir *d, const char *path);
/* Only lists d->path, which needs no permission to write. Returns 0 or a negative errno. */
int backup_dir_scan(struct backup_dir *d);
int64_t backup_dir_time_ms(const struct dirent *backup); /* from its name */
/* The file that exists if the retention has found that a backup is the last of its history. free() it. */
char *backup_dir_marker_path(const char *backup);
/* A hidden file beside each backup records the incarnation of its server. A failure to write the file is
 * only a warning, because a backup whose incarnation is unknown is removed more reluctantly. */
void backup_dir_write_incarnation(const char *backup, const struct incarnation *incarnation);
struct incarnation backup_dir_read_incarnation(const char *backup);
void backup_dir_close(struct backup_dir *d);
char *backup_dir_next_path(const struct backup_dir *d, bool lacks_v2); /* free() */

/* Removes what the new, durable backup at `newest` makes surplus, and prints what it does. `keep`
 * includes the new one. Returns 0, or the negative errno of a removal that failed. */
int backup_dir_prune(const struct backup_dir *d, uint64_t keep, const char *newest, bool lacks_v2);

#endif
