/*
 * A note beside bootstrap-snapshot that names the location and the cluster which the file came from. It
 * stands in for the --continue that an operator gives after a restore on a host, but only once that
 * cluster has stopped: a copy beside it must not write to its location.
 */
#ifndef CONCLAVE_ADMIN_POD_ORIGIN_H
#define CONCLAVE_ADMIN_POD_ORIGIN_H

#include "admin/host/config.h"

/* Reports a failure. */
int origin_write(const struct admin_settings *s, const char *location, const char *cluster_id);
/* A second note, with the highest revision that the location knows, above which the cluster continues. */
int origin_write_revision(const struct admin_settings *s, int64_t revision);
void origin_remove(const struct admin_settings *s);
/* For off-host settings whose location has another cluster's backups. Returns 1 if it has set
 * `continues`, 0 if there is no note for them, or -1 after reporting why the note does not apply. */
int origin_apply(const struct admin_settings *s, json_t *offsite);

#endif
