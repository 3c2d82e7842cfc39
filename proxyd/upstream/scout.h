/*
 * A URL can lead to several members, as a DNS name or a load balancer does, and nothing tells that it
 * does. So while no endpoint is healthy, the scout opens one more endpoint for each URL in turn, at the
 * next address, and offers it as a replacement if it finds a healthier member. The old endpoint stays
 * in use until then, so a cluster without a quorum keeps its watches and serializable reads.
 */
#ifndef CONCLAVE_PROXYD_SCOUT_H
#define CONCLAVE_PROXYD_SCOUT_H

#include <stdbool.h>

struct endpoint;
struct members;
struct scout;

/* `replace` takes over an endpoint for a URL that another one has, or returns false. */
struct scout *scout_new(struct members *m, bool (*replace)(struct members *m, struct endpoint *e));
void scout_free(struct scout *s); /* accepts NULL */
void scout_wake(struct scout *s); /* The endpoints have changed. It rests while one is healthy. */
/* Whether it has only just begun, so that a call may wait for the result. */
bool scout_is_searching(const struct scout *s);

#endif
