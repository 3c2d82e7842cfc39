/* The end of `conclave rescue` in a pod, whose settings cannot be edited (supervisor/rescue.h). */
#ifndef CONCLAVE_ADMIN_POD_REQUEST_H
#define CONCLAVE_ADMIN_POD_REQUEST_H

#include "lib/datadir/identity_record.h"

/* Call this before looking at the cluster, so that a rescue which acts meanwhile spends the request.
 * Refuses while an earlier one is acting. Reports a failure. */
int request_prepare(const char *data_dir, struct identity_record *ret);
/* Leaves the request, and stops the member once this program has exited. Reports a failure. */
int request_rescue(const char *data_dir, const struct identity_record *member);

#endif
