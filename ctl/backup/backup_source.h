/*
 * What --from names for revert, export and history: a snapshot file or a pipe, a directory of daily
 * backups, or else a location that conclave-archive reads. Errors end the program.
 */
#ifndef CONCLAVE_CTL_BACKUP_SOURCE_H
#define CONCLAVE_CTL_BACKUP_SOURCE_H

#include "ctl/cmd.h"
#include "ctl/backup/daily_backups.h"
#include "lib/bbolt/snapshot_file.h"

/* The command must have these flags and "to". It may also have "since" or "rev". */
#define BACKUP_SOURCE_FLAGS                                                                                            \
    CTL_LINES("credentials-file",                                                                                      \
              "file with the bucket's credentials, instead of the AWS_* variables"),                                   \
        CTL_STRING(                                                                                                    \
            "from", "",                                                                                                \
            "read a snapshot file (- for standard input), s3://BUCKET/PREFIX or a directory, instead of the history"), \
        CTL_LINES("identity",                                                                                          \
                  "file with the private key of an encrypted backup; can be repeated"),                                \
        CTL_STRING(                                                                                                    \
            "namespace", "",                                                                                           \
            "with --from through a proxy: its namespace, which the keys in the backup have"),                          \
        CTL_STRING("settings", "", "a member's offsite.json, instead of the AWS_* variables"),                         \
        CTL_BOOL("skip-hash-check",                                                                                    \
                 "accept a snapshot file without a valid hash, such as etcd's db file"),                               \
        CTL_STRING("timeline", "", "number or ID of the timeline, if the location has several")

/* Refuses empty values, and flags that lack their --from. Returns whether that is given. */
bool backup_source_check_flags(const struct ctl_args *a);
/* By this host's clock; zeroed if the flag is not given. */
struct moment backup_source_moment(const struct ctl_args *a, const char *flag);
/* The same for a snapshot file, which has no times. */
int64_t backup_source_revision(const struct ctl_args *a, const char *flag);

/* `daily` is what daily_backups_list has found there. */
bool backup_source_is_location(const struct ctl_args *a, const struct daily_backups *daily);
/* Starts `conclave-archive changes`, which writes to `fd`. */
pid_t backup_source_spawn_changes(const struct ctl_args *a, int fd);
/* Whether conclave-archive has succeeded. If not, it has printed its error. */
bool backup_source_wait(pid_t pid);

/* These unpack and verify a snapshot. No temporary file has a name afterwards. */
void backup_source_open_file(const struct ctl_args *a, const char *path, struct snapshot_file *ret);
/* The one for --to. Returns the revision to read in it, or 0 for its newest. */
int64_t backup_source_open(const struct ctl_args *a, struct snapshot_file *ret);

/* For a snapshot in which nothing was found. */
void backup_source_warn_of_v2(const struct snapshot_file *file);
/* True if the snapshot and the cluster both name members, and have none in common. */
bool backup_source_is_foreign(struct ctl *c, const struct snapshot_file *file);

#endif
