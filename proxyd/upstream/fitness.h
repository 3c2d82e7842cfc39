/*
 * Whether a member that is connected can serve. An open connection does not tell: the member may hang,
 * be cut off from the proxy or from the cluster, or be a learner. So the proxy calls gRPC's health check
 * once a second and requires a leader. Then it asks for /readyz/linearizable_read, which also finds a
 * member whose disk or store hangs. Neither needs a login. A member of Conclave also
 * reports its own state (pulse.h), which takes precedence.
 */
#ifndef CONCLAVE_PROXYD_FITNESS_H
#define CONCLAVE_PROXYD_FITNESS_H

struct http_call;

/* From worst to best. */
enum fitness {
    FITNESS_UNKNOWN, /* the first check is under way */
    FITNESS_LEARNER,
    FITNESS_SILENT,
    FITNESS_STALLED, /* it answers, but has no leader or cannot read */
    FITNESS_LOW_ON_SPACE,
    FITNESS_REFUSING, /* see refusers.h */
    FITNESS_FIT,
};

enum fitness fitness_of_check(const struct http_call *call, int error);
const char *fitness_text(enum fitness fitness); /* completes "the member ..." */

#endif
