/*
 * A proxy with `standby: true` is a spare. It names its peer URLs whenever it asks a member for the
 * member list, and its turn has come when that list has a new member at those URLs.
 */
#ifndef CONCLAVE_PROXYD_SPARE_H
#define CONCLAVE_PROXYD_SPARE_H

#include "lib/util/bytes.h"

struct proxyd;

#define SPARE_HEADER "x-conclave-spare"
#define SPARE_CLUSTER_HEADER "x-conclave-spare-cluster"
#define SPARE_VERSION_HEADER "x-conclave-spare-version" /* the highest cluster version */
#define SPARE_REFUSED_HEADER "x-conclave-spare-refused" /* in the response: the reason */
/* The members are asked in turn, and each forgets an offer after fifteen seconds. */
enum { SPARE_ASK_MS = 1000 };

/* Looks at an answer to GET /members, and tells the supervisor when this host is to join. */
void spare_on_members(const struct proxyd *p, struct bytes json);

#endif
