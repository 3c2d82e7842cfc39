/* The report on a member's removal that is incomplete: somebody still trusts that member. */
#ifndef CONCLAVE_ADMIN_CLUSTER_REMOVAL_H
#define CONCLAVE_ADMIN_CLUSTER_REMOVAL_H

#include "admin/json/trustd_messages.h"

/* Who still trusts whom, and what to do about it. NULL unless the removal is incomplete; free(). */
char *removal_describe(const struct removal *removal);
char *removal_advise(const struct removal *removal);

/* Prints both as a warning, if there is something to say. */
void removal_warn(const struct removal *removal);
/* The same with the cluster's present state. For the end of a command, which it does not fail. */
void removal_ask_and_warn(const char *trust_dir);
/* One line instead, and none if the removal ends by itself. */
void removal_ask_and_mention(const char *trust_dir);

#endif
