/*
 * A note beside bootstrap-snapshot that names the location and the cluster which the file came from. It
 * stands in for the --continue that an operator gives after a restore on a host.
 */
#ifndef CONCLAVE_ADMIN_POD_ORIGIN_H
#define CONCLAVE_ADMIN_POD_ORIGIN_H

#include "admin/host/config.h"

/* Reports a failure. */
int origin_write(const struct admin_settings *s, const char *location, const char *cluster_id);
void origin_remove(const struct admin_settings *s);
/* Sets `continues` in off-host settings that lack it, if they have the note's location. */
void origin_apply(const struct admin_settings *s, json_t *offsite);

#endif
