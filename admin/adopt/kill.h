/* Stops the unit of either server with SIGKILL. An orderly stop can take seconds, in which it serves
 * nobody. */
#ifndef CONCLAVE_ADMIN_ADOPT_KILL_H
#define CONCLAVE_ADMIN_ADOPT_KILL_H

int adopt_kill_unit(const char *name);
void adopt_warn_of_bound_units(const char *name);
/* Clears the failure that systemd has noted for a kill. */
void adopt_forget_kill(const char *name);

#endif
