/*
 * Saves the revocations that a member has only from its peers. A restore moves their file aside,
 * and after a rescue only the trust directory passes them on to other hosts.
 */
#ifndef CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H
#define CONCLAVE_ADMIN_RECOVERY_REVOCATIONS_H

struct managed;

/* Call it before the data is moved. A failure is reported with admin_fail. */
int revocations_save(const struct managed *m);

#endif
