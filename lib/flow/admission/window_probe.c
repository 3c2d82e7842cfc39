/* See window_probe.h. */
#include "lib/flow/admission/window_probe.h"

#include "lib/util/macros.h"

enum {
    CUT_PARTS = 8,         /* One of so many parts of the cost stays in flight. */
    OWN_DROP_RATIO = 3,    /* The latency falls by more if the window's own requests cause it. */
    STEADY_QUARTERS = 3,   /* So much of the latency remains if a disk or a link causes it. */
    DRAIN_EIGHTHS = 7,     /* of the latency, in which the queues of all hosts run empty */
    OVERDUE_LATENCIES = 4, /* the longest duration of a probe */
};

void window_probe_start(struct window_probe *p, const struct window_probe_args *args)
{
    *p = (struct window_probe){
        .mode = args->mode,
        .number = p->number % UINT32_MAX + 1,
        .began_ns = args->now_ns,
        .opens_ns = args->now_ns,
        .limit = args->used / CUT_PARTS + 1,
        .used_before = args->used,
        .latency_before_ns = args->latency_ns,
        .least_ns = UINT64_MAX,
    };
}

bool window_probe_start_in_step(struct window_probe *p, const struct window_probe_args *args,
                                uint64_t period_ns, uint64_t wall_offset_ns, uint64_t entered_ns)
{
    uint64_t since_ns = (args->now_ns + wall_offset_ns) & (period_ns - 1);
    uint64_t moment_ns = args->now_ns - MIN(since_ns, args->now_ns);

    if (entered_ns > moment_ns || moment_ns <= p->began_ns)
        return false;
    window_probe_start(p, args);
    /* A host with little in flight would otherwise time the queues of the other hosts. */
    p->opens_ns = moment_ns + args->latency_ns * DRAIN_EIGHTHS / 8;
    return true;
}

uint32_t window_probe_enter(struct window_probe *p)
{
    if (p->timed > 0 || p->started == PROBE_SAMPLES)
        return 0;
    p->started++;
    p->pending++;
    return p->number;
}

bool window_probe_leave(struct window_probe *p, uint32_t number, uint64_t latency_ns,
                        uint64_t mean_ns)
{
    if (p->started == 0) /* The requests from before the cut are still completing. */
        p->latency_before_ns = MAX(p->latency_before_ns, mean_ns);
    if (number != p->number)
        return false;
    if (latency_ns != 0) {
        p->timed++;
        p->sum_ns += latency_ns;
        p->least_ns = MIN(p->least_ns, latency_ns);
    }
    return --p->pending == 0;
}

bool window_probe_is_overdue(const struct window_probe *p, uint64_t slack_ns, uint64_t now_ns)
{
    return now_ns - p->began_ns > OVERDUE_LATENCIES * p->latency_before_ns + slack_ns;
}

enum latency_cause window_probe_end(struct window_probe *p)
{
    uint64_t sum_before_ns = p->timed * p->latency_before_ns; /* of as many requests */
    bool is_conclusive = p->mode == PROBE_COMMON && p->timed == PROBE_SAMPLES;

    p->mode = PROBE_IDLE;
    if (OWN_DROP_RATIO * p->sum_ns < sum_before_ns)
        return CAUSE_OWN_REQUESTS;
    if (is_conclusive && 4 * p->sum_ns >= STEADY_QUARTERS * sum_before_ns)
        return CAUSE_DISK_OR_LINK;
    return CAUSE_OTHER_LOAD;
}
