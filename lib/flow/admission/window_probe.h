/*
 * A probe finds out why the latency of a window (window.h) is high. It cuts what is in flight to an
 * eighth, times a few requests, and compares their latency with the latency before the cut.
 *
 * A host that probes alone cannot see through the queues that other hosts cause. So all busy hosts
 * also probe at the same moments of the wall clock, without exchanging a message.
 */
#ifndef CONCLAVE_FLOW_WINDOW_PROBE_H
#define CONCLAVE_FLOW_WINDOW_PROBE_H

#include <stdbool.h>
#include <stdint.h>

enum { PROBE_SAMPLES = 8 };

enum probe_mode {
    PROBE_IDLE,
    PROBE_LOCAL,  /* Other hosts may keep their windows full meanwhile. */
    PROBE_COMMON, /* All busy hosts make this probe. */
};

enum latency_cause {
    CAUSE_OWN_REQUESTS, /* The latency fell to less than a third. */
    CAUSE_DISK_OR_LINK, /* It hardly fell, although all hosts probed. */
    CAUSE_OTHER_LOAD,   /* Neither was shown, as with a flood at another member. */
};

/* All zero at first. The fields keep their values after the probe has ended. */
struct window_probe {
    enum probe_mode mode;
    uint32_t number; /* counts the probes, and is never 0 while one runs */
    uint64_t began_ns;
    uint64_t opens_ns; /* No request enters before this time. */
    uint64_t limit;    /* of the cost in flight */
    uint64_t used_before, latency_before_ns;
    unsigned int started, pending, timed; /* samples */
    uint64_t sum_ns, least_ns;            /* of the timed samples */
};

static inline bool window_probe_runs(const struct window_probe *p)
{
    return p->mode != PROBE_IDLE;
}

struct window_probe_args {
    enum probe_mode mode;
    uint64_t used, latency_ns; /* the cost in flight and the mean latency, before the cut */
    uint64_t now_ns;
};

void window_probe_start(struct window_probe *p, const struct window_probe_args *args);
/* Like window_probe_start, but only if the wall clock has passed a multiple of `period_ns` since both
 * `entered_ns` and the start of the last probe. Returns whether it has. The period is a power of
 * two, so that hosts with different periods still agree on many moments. */
bool window_probe_start_in_step(struct window_probe *p, const struct window_probe_args *args,
                                uint64_t period_ns, uint64_t wall_offset_ns, uint64_t entered_ns);
/* A request enters while the probe runs. Returns the number of the probe for a sample, or else 0. */
uint32_t window_probe_enter(struct window_probe *p);
/* A request leaves while the probe runs. `latency_ns` is 0 if the request was not timed, and `mean_ns`
 * is the window's mean latency. Returns whether the request was the last sample. */
bool window_probe_leave(struct window_probe *p, uint32_t number, uint64_t latency_ns,
                        uint64_t mean_ns);
/* A few slow samples must not keep the window narrow. */
bool window_probe_is_overdue(const struct window_probe *p, uint64_t slack_ns, uint64_t now_ns);
enum latency_cause window_probe_end(struct window_probe *p);

#endif
