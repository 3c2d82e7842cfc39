/* Gives a host without a cluster the CA of a lost one, from its stored copy. Failures are reported. */
#ifndef CONCLAVE_ADMIN_RESTORE_CA_H
#define CONCLAVE_ADMIN_RESTORE_CA_H

#include "admin/membership/managed.h"

struct restore_source;

/* Whether this host's CA has certified no other host or client. */
bool restore_ca_is_unused(const struct managed *m);
bool restore_ca_is_related(const struct managed *m, const json_t *authority);
/* Whether this host's CA was restored from `authority`. */
bool restore_ca_compare(const struct managed *m, const json_t *authority);
void restore_ca_warn_unrelated(const char *timeline);
/* Applies the guard to the members that `authority` names, and changes nothing. */
int restore_ca_check(const struct managed *m, json_t *authority, const char *expel);
int restore_ca_install(const struct managed *m, json_t *authority, const char *cluster_id);
/* What the operator has to do about application hosts and off-host backups; free(). */
char *restore_ca_advise(const struct managed *m, const struct restore_source *source);
/* On a terminal, asks whether to run the command that restore_ca_advise has named, if all its keys are
 * verified. The process then becomes that command. */
void restore_ca_offer_resumption(const struct restore_source *source);

#endif
