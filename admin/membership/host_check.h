/* What init and join can find out about this host before they change it or the cluster. */
#ifndef CONCLAVE_ADMIN_HOST_CHECK_H
#define CONCLAVE_ADMIN_HOST_CHECK_H

#include "admin/membership/managed.h"

/* Reports why a host that managed_plan has planned could not be configured or started in this role. */
int host_check(const struct managed *m, enum trust_role role);

#endif
