/* The part of `conclave init` that `conclave restore` needs on a host without a cluster. */
#ifndef CONCLAVE_ADMIN_INIT_H
#define CONCLAVE_ADMIN_INIT_H

#include "admin/membership/managed.h"

#define INIT_FLAGS                                                                                 \
    MANAGED_FLAGS,                                                                                 \
        MANAGED_FLAG_TEXT("cluster-name", "the name of the cluster (default conclave)"),           \
        MANAGED_FLAG_TEXT("cert-lifetime", "the lifetime of host certificates (default 90d)")

/* Checks the flags against the host, and changes nothing. Both report a failure. */
int init_plan(struct managed *m, const struct ctl_args *args);
/* Creates the CA, unless this host has it already. */
int init_create_ca(struct managed *m, const struct ctl_args *args);

#endif
