/*
 * The latency estimate of a window (window.h).
 *
 * The base is the latency that requests have when they meet no queue. The target is a little more,
 * and the window's size follows the ratio of the target to the latency. Ordinary responses can only
 * lower the base, because a higher latency may be the window's own doing. Only a probe raises it.
 */
#ifndef CONCLAVE_FLOW_WINDOW_LATENCY_H
#define CONCLAVE_FLOW_WINDOW_LATENCY_H

#include <stdint.h>

enum base_state {
    BASE_UNKNOWN,  /* no response has been timed under this load */
    BASE_OBSERVED, /* the lowest latency so far, which may include a queue */
    BASE_PROBED,   /* a probe has checked it */
};

/* How far a probe may raise the base. */
enum base_rise {
    BASE_RISE_NONE,
    BASE_RISE_PARTLY, /* The samples may have waited for another client's fsync. */
    BASE_RISE_FULLY,  /* to the latency that two probes in a row have seen */
};

/* All zero at first. */
struct window_latency {
    enum base_state state;
    uint64_t mean_ns; /* of the recent responses */
    uint64_t base_ns;
    uint64_t probed_ns; /* in BASE_PROBED: the lowest latency of the last probe */
};

/* Forgets the base. The mean stays until the next response, because timeouts depend on it. */
void window_latency_reset(struct window_latency *l);
void window_latency_note(struct window_latency *l, uint64_t latency_ns);
void window_latency_note_probe(struct window_latency *l, uint64_t least_ns, enum base_rise rise);
/* `slack_ns` is the time that requests may spend in queues if the base is short. */
uint64_t window_latency_target_ns(const struct window_latency *l, uint64_t slack_ns);

#endif
