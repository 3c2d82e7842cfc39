/* Whether this host's cluster has the CA of a timeline, as far as that shows without the private key. */
#ifndef CONCLAVE_ADMIN_OFFSITE_SUCCESSION_H
#define CONCLAVE_ADMIN_OFFSITE_SUCCESSION_H

#include "admin/membership/managed.h"

/* `ca` is that field of conclave-archive's JSON. An unknown one does not differ. */
bool succession_ca_differs(const struct managed *m, const char *ca);
/* Notes in a stored CA that it is being restored for that cluster. */
void succession_record(json_t *authority, const char *cluster_id);
/* Warns unless the cluster that the settings continue has this one's CA. Reports a failure. */
int succession_check(const struct managed *m, const json_t *settings, const char *own_id);

#endif
