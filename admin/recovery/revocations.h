/*
 * Saves the revocations that a member has only from its peers. They are in its run directory, which
 * goes when it stops, and after a rescue or restore no peer sends them again.
 */
#ifndef CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H
#define CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H

struct managed;

/* Call it before the member is stopped. A failure is reported with admin_fail. */
int revocations_save(const struct managed *m);

#endif
