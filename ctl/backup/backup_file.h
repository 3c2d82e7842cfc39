/* A snapshot file that has passed every check of a restore and of the first start after it. */
#ifndef CONCLAVE_CTL_BACKUP_FILE_H
#define CONCLAVE_CTL_BACKUP_FILE_H

#include <stdint.h>

#include "ctl/backup/file_hash.h"
#include "lib/bbolt/snapshot_file.h"

struct kv_rehearsal;

struct backup_file {
    bool wants_hash; /* The caller sets it to have `hash` filled. */
    struct file_hash hash;
    struct snapshot_file file;
    struct snapshot_status status;
    struct kv_rehearsal *restored;
    int64_t revision, compact_revision;
    uint64_t key_count;
};

/* Fills a zeroed *f. Returns 0, -EBADMSG for a corrupt file, or another negative errno for an
 * unreadable one; failures set *ret_why (free()). A large file does not stay in the page cache. */
int backup_file_open(struct backup_file *f, const char *path, char **ret_why);
/* Only opens a user's file, which may be "-", a pipe or compressed. As snapshot_file_open. */
int backup_file_open_input(const char *input, struct snapshot_file *ret, char **ret_why);
/* The checks, for a caller that has opened f->file. A file without a SHA-256 is accepted. */
int backup_file_check(struct backup_file *f, char **ret_why);
void backup_file_close(struct backup_file *f); /* also after a failure */

#endif
