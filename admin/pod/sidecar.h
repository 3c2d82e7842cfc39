/*
 * The container `archive`, which does for a pod what `conclave backup --to` and the unit do for a host.
 * An exit would make the pod unready, so it reports an error in the status file and tries again.
 */
#ifndef CONCLAVE_ADMIN_POD_SIDECAR_H
#define CONCLAVE_ADMIN_POD_SIDECAR_H

#include "admin/membership/managed.h"

/* Fills the empty `settings`, saves them with sidecar_save and checks them. Reports a failure. */
typedef int sidecar_prepare(const struct managed *m, const struct ctl_args *args, json_t *settings);

/* Repeats `prepare` until it succeeds, and then becomes conclave-archive. It does not return. */
int sidecar_serve(const struct ctl_args *args, sidecar_prepare *prepare);
int sidecar_save(const json_t *settings);
/* For another process in that container. Signal 0 only tests whether the service has begun; if not, the
 * failure says why. */
int sidecar_signal(const struct managed *m, int number);

#endif
