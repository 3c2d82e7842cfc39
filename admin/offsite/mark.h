/* How commands set the off-host mark (lib/proto/offsite_mark.h). */
#ifndef CONCLAVE_ADMIN_OFFSITE_MARK_H
#define CONCLAVE_ADMIN_OFFSITE_MARK_H

#include <stdbool.h>

/* Tells the cluster whether to expect off-host backups. A failure is only a warning, because the
 * credentials must be removable without a quorum. Returns whether it has succeeded. */
bool mark_switch(const char *socket, bool is_on);
/* For a host without the settings. It is silent if the member does not respond soon. */
void mark_warn_if_on(const char *socket);

/* Whether a restore from `source` has to set the mark, even if the snapshot lacks it. `timeline` is
 * the one that was fetched, or "". */
bool mark_is_due(const char *source, const char *timeline, const char *trust_dir);

#endif
