/* The settings that a joining host takes from the members, because one member that compacts sooner,
 * or has a smaller quota, does so for the whole cluster. */
#ifndef CONCLAVE_ADMIN_SHARED_SETTINGS_H
#define CONCLAVE_ADMIN_SHARED_SETTINGS_H

#include "admin/membership/managed.h"

/* Edits the file of a host that is enrolled and configured. Reports a failure. */
int shared_settings_take(const struct managed *m, bool keeps_copy);

#endif
