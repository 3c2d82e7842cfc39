/*
 * The one restore: replaces the files of a stopped member with those of a backup, and keeps the old
 * ones. Call restore_data_open, fill in the directories, and call restore_data_lock and
 * restore_data_replace. Each reports its failure.
 */
#ifndef CONCLAVE_ADMIN_RESTORE_DATA_H
#define CONCLAVE_ADMIN_RESTORE_DATA_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>

struct restore_source;

struct restore_data {
    const char *data_dir, *wal_dir; /* `wal_dir` is the setting, and may be "". */
    const char *config_file;        /* Its group names the owner of a new directory. May be NULL. */
    bool hides_summary;             /* Only the warnings of conclave-restore are shown. */

    /* May veto the restore once the new cluster's ID is known, and reports why. May be NULL. */
    int (*check)(const struct restore_data *r, uint64_t cluster_id);

    /* Private. */
    const char *name;     /* The user's name for the backup. */
    char *backup;         /* Absolute. */
    uint64_t fingerprint; /* The end of the SHA-256 that closes the backup. */
    int backup_fd, lock_fd, wal_fd, etcd_fd;
    bool was_root;
    gid_t root_gid;
};

/* Who the restored member is, as the settings of these names say it. */
struct restore_member {
    const char *name, *peer_urls, *cluster, *token, *bump_revision;
    const struct restore_source *source; /* NULL in a trial, which no client will see */
};

/* `path` may be a copy, so messages use `name`. `r` needs restore_data_close either way. */
int restore_data_open(struct restore_data *r, const char *path, const char *name);
/* Creates and locks the directories. Root acts as their owner from here to restore_data_close. */
int restore_data_lock(struct restore_data *r);
/* `member` NULL: a standby, which gets no data. Says on `out` where the old files are. After a failure
 * or a crash, the old files are untouched or the member does not start before another restore. */
int restore_data_replace(struct restore_data *r, const struct restore_member *member, FILE *out);
void restore_data_close(struct restore_data *r);

/* A helper's report on the backup at `path`, with the user's name for it instead; free(). */
char *restore_data_rename(const char *report, const char *path, const char *name);

#endif
