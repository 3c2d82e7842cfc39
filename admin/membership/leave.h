/* The local part of `conclave leave`, which `conclave reset` shares. */
#ifndef CONCLAVE_ADMIN_LEAVE_H
#define CONCLAVE_ADMIN_LEAVE_H

#include "admin/membership/managed.h"

/* Stops the units, and sets the data and the configuration aside. The keys stay. Reports a failure. */
int leave_clear_host(const struct managed *m);

#endif
