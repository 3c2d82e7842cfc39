/* Whether the cluster can do without a member, for `leave` and `remove`. */
#ifndef CONCLAVE_ADMIN_QUORUM_H
#define CONCLAVE_ADMIN_QUORUM_H

#include "admin/membership/managed.h"

/* Fails, with a report, unless the cluster has a quorum with and without `member`, which is of the
 * local member's `view`. A member that is cut off sees no quorum although there is one, so before any
 * refusal the survey corrects who is "connected" in the view, the local member included. */
int quorum_check_removal(const struct managed *m, json_t *view, const json_t *member);
/* After that check: whether the local member is outside the quorum, and so cannot change anything. */
bool quorum_excludes_self(const json_t *view);

#endif
