/* The settings that a joining host takes from the members, because one member that compacts sooner,
 * or has a smaller quota, does so for the whole cluster. The JWT keys and the ports must match the
 * cluster's too, so their checks are here as well. */
#ifndef CONCLAVE_ADMIN_SHARED_SETTINGS_H
#define CONCLAVE_ADMIN_SHARED_SETTINGS_H

#include "admin/membership/managed.h"

/* Reports why a member on this host could not use its setting auth-token. The member itself would fail
 * only at its start, when a replaced host is already gone. */
int shared_settings_check_auth_token(const struct managed *m);
/* Reports that this host's JWT key has another fingerprint than `theirs`. NULL or "": unknown. */
int shared_settings_check_jwt_key(const struct managed *m, const char *theirs);
/* Reports why this host could not run a member on these terms. */
int shared_settings_check_terms(const struct managed *m, const struct trust_terms *terms);
/* Edits the file of a host that is enrolled and configured. Reports a failure. */
int shared_settings_take(const struct managed *m, bool keeps_copy);

#endif
