/* What both directions do to directories: check their space, hand them over, and rename them. */
#ifndef CONCLAVE_ADMIN_ADOPT_FILES_H
#define CONCLAVE_ADMIN_ADOPT_FILES_H

#include <stdint.h>
#include <sys/types.h>

struct dirent;

char *path_in(const char *dir, const char *name); /* free() */

/* Checks that `bytes` and a reserve fit into `dir`, which need not exist. `freed_bytes` will be deleted
 * first. `purpose` is the subject of the error. */
int files_check_space(const char *dir, uint64_t bytes, uint64_t freed_bytes, const char *purpose);
/* Changes the owner of a tree, without following links. `user` is its name for the error. */
int files_give(const char *dir, uid_t uid, gid_t gid, const char *user);
/* Syncs the whole file system. */
int files_sync(const char *dir);

/* Renames the entries that pass the filter, durably. A `from` that is gone was emptied before a crash. */
int files_move(const char *from, const char *to, int (*filter)(const struct dirent *));
/* Renames a directory, if it exists, to `prefix` and a unique suffix. `subject` begins the line that
 * names the result, as in "The keys are". */
int files_set_aside(const char *dir, const char *prefix, const char *subject);

#endif
