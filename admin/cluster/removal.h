/* The report on a member's removal that is incomplete: somebody still trusts that member. */
#ifndef CONCLAVE_ADMIN_CLUSTER_REMOVAL_H
#define CONCLAVE_ADMIN_CLUSTER_REMOVAL_H

#include <jansson.h>

/* The field of trustd's overview and of -w json. It is null if every removal is complete, and missing
 * if the responder runs release 0.3.0 or an earlier one. */
#define REMOVAL_FIELD "incomplete_removal"

/* Who still trusts whom, and what to do about it. NULL unless `removal` is an object; free(). */
char *removal_describe(const json_t *removal);
char *removal_advise(const json_t *removal);

/* Prints both as a warning, if there is something to say. */
void removal_warn(const json_t *removal);
/* The same with the cluster's present state. For the end of a command, which it does not fail. */
void removal_ask_and_warn(const char *trust_dir);

#endif
