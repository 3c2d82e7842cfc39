/*
 * Keeps a bucket's credentials from the member's processes. Their units hide the directory of the
 * credentials, but systemd can only hide the one that exists when a unit starts.
 */
#ifndef CONCLAVE_ADMIN_EXPOSURE_H
#define CONCLAVE_ADMIN_EXPOSURE_H

#include <jansson.h>
#include "lib/util/buf.h"

/* Before credentials are stored: makes the directory, and fails while a unit has missed hiding it, or
 * the member can read a secret of `settings` in backup.env or in `files`, a path on each line. */
int exposure_check(const char *trust_dir, struct bytes files, const json_t *settings);
/* Before the trust directory is exchanged: fails while an instance runs, which would see the new one. */
int exposure_check_instances(void);

#endif
