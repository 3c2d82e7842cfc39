/* See window_latency.h. */
#include "lib/flow/admission/window_latency.h"

#include "lib/util/macros.h"

enum {
    MEAN_PARTS = 8, /* A response makes up one of so many parts of the mean. */
    RISE_PARTS = 8, /* BASE_RISE_PARTLY adds one of so many parts of the difference. */
    DROP_RATIO = 2, /* A mean that is so many times below the base replaces it without a probe. */
    /* With group commit a write waits for the previous fsync and for its own, before any work counts. */
    TARGET_BASES = 2,
};

void window_latency_reset(struct window_latency *l)
{
    *l = (struct window_latency){.state = BASE_UNKNOWN, .mean_ns = l->mean_ns};
}

void window_latency_note(struct window_latency *l, uint64_t latency_ns)
{
    if (l->state == BASE_UNKNOWN) {
        l->state = BASE_OBSERVED;
        l->mean_ns = l->base_ns = latency_ns;
        return;
    }
    l->mean_ns = ((MEAN_PARTS - 1) * l->mean_ns + latency_ns) / MEAN_PARTS;
    if (l->state == BASE_OBSERVED && latency_ns < l->base_ns)
        l->base_ns = latency_ns;
    else if (l->mean_ns < l->base_ns / DROP_RATIO)
        l->base_ns = l->mean_ns;
}

void window_latency_note_probe(struct window_latency *l, uint64_t least_ns, enum base_rise rise)
{
    if (least_ns < l->base_ns)
        l->base_ns = least_ns;
    else if (rise == BASE_RISE_FULLY && l->state == BASE_PROBED)
        l->base_ns = MAX(l->base_ns, MIN(least_ns, l->probed_ns));
    else if (rise == BASE_RISE_PARTLY)
        l->base_ns += MIN(least_ns - l->base_ns, l->base_ns) / RISE_PARTS;
    l->state = BASE_PROBED;
    l->probed_ns = least_ns;
}

uint64_t window_latency_target_ns(const struct window_latency *l, uint64_t slack_ns)
{
    return MAX(l->base_ns + slack_ns, TARGET_BASES * l->base_ns + MIN(l->base_ns, slack_ns));
}
