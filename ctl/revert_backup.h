/* The snapshot that `revert --from` names: a file or a pipe, or else what conclave-archive fetches. */
#ifndef CONCLAVE_CTL_REVERT_BACKUP_H
#define CONCLAVE_CTL_REVERT_BACKUP_H

#include "ctl/ctl.h"
#include "lib/bbolt/snapshot_file.h"

/* Opens and verifies it by the flags from, to, identity and skip-hash-check, or dies. No temporary
 * file has a name afterwards. Returns the revision to read in it, or 0 for its newest. */
int64_t revert_backup_open(const struct ctl_args *a, struct snapshot_file *ret);

/* True if the snapshot and the cluster both name members, and have none in common. */
bool revert_backup_is_foreign(struct ctl *c, const struct snapshot_file *file);

#endif
