/*
 * Recognizes a call that comes back after it was sent away, which shows that its client has found no
 * other member. gRPC does not mark a repeated call, but it keeps its deadline, whereas a new call of
 * the same client has a later one.
 */
#ifndef CONCLAVE_GATEWAYD_REFUSED_CALLS_H
#define CONCLAVE_GATEWAYD_REFUSED_CALLS_H

#include <stdint.h>
#include "lib/util/containers/hmap.h"

/* Stands for the deadline of a call that has none, and that may come back after any time. */
#define CALL_IS_PATIENT UINT64_MAX

struct call_sighting {
    uint64_t key; /* a hash of the client's host and of what is known of the call */
    uint64_t now_ms;
    uint64_t deadline_ms; /* 0: none, so that only the key and a quick return tell */
    uint64_t refusal_ms;  /* for which the port now refuses connections, which delays a return */
};

/* The refusals of the port that a call has caused in a row, up to when it was last sent away. */
struct call_refusals {
    unsigned int count;
    uint64_t away_ms; /* since then */
};

/* All zero at first. It holds a bounded number of calls. */
struct refused_calls {
    struct hmap by_key;
};

void refused_calls_clear(struct refused_calls *c);
/* How often the call has been sent away. */
unsigned int refused_calls_count(const struct refused_calls *c, const struct call_sighting *s);
struct call_refusals refused_calls_refusals(const struct refused_calls *c,
                                            const struct call_sighting *s);
void refused_calls_add(struct refused_calls *c, const struct call_sighting *s);

#endif
