/*
 * Keeps a bucket's credentials from the member's processes. Their units hide the directory of the
 * credentials, but systemd can only hide the one that exists when a unit starts.
 */
#ifndef CONCLAVE_ADMIN_EXPOSURE_H
#define CONCLAVE_ADMIN_EXPOSURE_H

/* Before credentials are stored: makes the directory, and fails while a unit has missed hiding it, or
 * the member can read `secret` in backup.env or in the operator's `files`, a path on each line. */
int exposure_check(const char *trust_dir, const char *files, const char *secret);
/* Before the trust directory is exchanged: fails while an instance runs, which would see the new one. */
int exposure_check_instances(void);

#endif
