/* The settings that a joining host takes from the members, because one member that compacts sooner,
 * or has a smaller quota, does so for the whole cluster. */
#ifndef CONCLAVE_ADMIN_SHARED_SETTINGS_H
#define CONCLAVE_ADMIN_SHARED_SETTINGS_H

#include "admin/membership/managed.h"

/* The cluster's terms as the host that is enrolled in `dir` sees them, without trustd's help. */
struct trust_terms shared_settings_read_terms(const char *dir);
/* Reports why this host could not run a member on these terms. */
int shared_settings_check_terms(const struct managed *m, const struct trust_terms *terms);
/* Edits the file of a host that is enrolled and configured. Reports a failure. */
int shared_settings_take(const struct managed *m, bool keeps_copy);

#endif
