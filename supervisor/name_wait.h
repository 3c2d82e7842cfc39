/*
 * The checks of a start that need this host's own name or address. A pod or a new VM often starts
 * before its DNS record or its DHCP lease exists, so these wrappers retry once per second. They
 * report the name to the log and to the service manager. Only a unit with a cluster block gives up
 * after a while, because systemd starts it again.
 */
#ifndef CONCLAVE_SUPERVISOR_NAME_WAIT_H
#define CONCLAVE_SUPERVISOR_NAME_WAIT_H

#include "lib/settings/settings.h"

/* As settings_load. Only a start waits; --check-config and the like report the name at once. */
int name_wait_load(struct settings *s, int argc, char *const *argv, char *const *env,
                   enum settings_action *ret_action, struct settings_error *ret_error);
/* As settings_check_birth. */
int name_wait_check_birth(const struct settings *s, struct settings_error *ret_error);

#endif
