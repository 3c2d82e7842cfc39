/* Requests to several hosts at once; for exchange.c and split.c. */
#ifndef CONCLAVE_TRUSTD_EXCHANGE_INTERNAL_H
#define CONCLAVE_TRUSTD_EXCHANGE_INTERNAL_H

#include "trustd/trustd.h"

struct visit {
    const struct trustd *trustd;
    pthread_t thread;
    bool is_started, is_believed;
    bool is_introduced; /* The registry did not have it as a CA host when the visit was planned. */
    char id[PKI_ID_BYTES], name[TRUST_NAME_BYTES], address[TRUST_ADDRESS_BYTES];
    struct peer_request request;
    struct peer_response response;
    struct trust_error error;
};

struct exchange {
    struct visit *visits;
    size_t count;
};

void exchange_fini(struct exchange *x);
/* Plans a call to the host that has this key. Takes `request`. Valid until the next one is added. */
struct visit *exchange_add(struct exchange *x, const struct trustd *t, const char *id,
                           struct peer_request request);
struct visit *exchange_find(const struct exchange *x, const char *id); /* NULL: none */
MUST_CHECK int exchange_run(struct exchange *x, struct trustd *t,
                            struct trust_error *e); /* Waits. */

/* Whether it votes and has accepted this host. */
bool exchange_was_heard(const struct trustd *t, const struct visit *v);
size_t exchange_count_heard(const struct exchange *x, const struct trustd *t); /* with this host */
/* Whether this host or one that has responded knows that the visited one is no CA host. */
bool exchange_is_disowned(const struct exchange *x, const struct trustd *t, const struct visit *v);

/* Acts on the CA hosts that have refused this host. Does not return if it gives up the CA.
 * With `takes_over`, `is_confirmed` must be false. */
void split_hear_refusals(const struct exchange *x, struct trustd *t, bool takes_over,
                         bool is_confirmed);

#endif
