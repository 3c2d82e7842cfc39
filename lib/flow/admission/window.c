/* See window.h. */
#include "lib/flow/admission/window.h"

#include <assert.h>

#include "lib/util/macros.h"

enum {
    GROWTH_MAX = 4,   /* per round trip */
    FEW_REQUESTS = 8, /* are no load; also the samples of a probe */
    /* The first size stays the floor up to this latency. On a host that is short of processors, a
     * smaller window costs batching and gains little. */
    FLOOR_TARGETS = 2,
    SHARED_PARTS = 4,
    SQUEEZED_NS_MAX = 130000000,
    TARGETS_PER_PERIOD = 64, /* at least, because a probe costs about one */
    FORGET_NS = 1000000000,
    SAMPLE_NS = 128000000, /* of the throughput */
    FADE_SAMPLES = 64,     /* The best one halves in six seconds. */
};
#define PERIOD_NS_MIN (UINT64_C(1) << 31) /* between common probes */

void window_init(struct window *w, uint64_t initial)
{
    *w = (struct window){.initial = initial, .size = initial, .floor = initial};
}

/* With group commit a write waits for the previous fsync and for its own, before any work counts. */
uint64_t window_target_ns(const struct window *w)
{
    uint64_t slack_ns = (uint64_t)WINDOW_SLACK_NS / (w->shared_until_ns != 0 ? SHARED_PARTS : 1);

    return MAX(w->base_ns + slack_ns, 2 * w->base_ns + MIN(w->base_ns, slack_ns));
}

static uint64_t full_floor(const struct window *w)
{
    return w->shared_until_ns != 0 ? w->initial / SHARED_PARTS + 1 : w->initial;
}

uint64_t window_limit(const struct window *w)
{
    return w->probe.number != 0 ? w->probe.limit : w->size;
}

static void remember(struct window *w, uint64_t now_ns)
{
    w->forget_at_ns = now_ns + FORGET_NS + 4 * w->latency_ns;
}

/* The next load may be of another kind, and the disk or the leader may have changed. */
static void forget(struct window *w, uint64_t now_ns)
{
    w->size = w->floor = full_floor(w);
    w->base_ns = w->probed_ns = w->late_since_ns = 0;
    w->is_blameless = false;
    w->probe.number = 0;
    w->used_max = w->served = w->best_served = 0;
    w->served_since_ns = now_ns;
    remember(w, now_ns);
}

/* ---- probes ---- */

static void start_probe(struct window *w, uint64_t used, uint64_t now_ns)
{
    w->probe_count = w->probe_count % UINT32_MAX + 1;
    w->probe = (struct window_probe){
        .number = w->probe_count,
        .began_ns = now_ns,
        .limit = used / 8 + 1,
        .least_ns = UINT64_MAX,
        .used_before = used,
        .latency_before_ns = w->latency_ns,
    };
}

/* A sample may have waited for another client's fsync, so a higher one counts only in part. But if
 * the target is out of reach at any size, what two probes in a row have seen is taken. */
static void update_base(struct window *w)
{
    const struct window_probe *p = &w->probe;

    if (p->least_ns < w->base_ns)
        w->base_ns = p->least_ns;
    else if (p->is_common && w->is_blameless && (w->size == w->floor || w->count < FEW_REQUESTS))
        w->base_ns = MAX(w->base_ns, MIN(p->least_ns, w->probed_ns));
    else if (p->is_common)
        w->base_ns += MIN(p->least_ns - w->base_ns, w->base_ns) / 8;
    w->probed_ns = p->least_ns;
}

static void restore_floor(struct window *w)
{
    w->floor = full_floor(w);
    w->size = MAX(w->size, w->floor);
}

static void end_probe(struct window *w, uint64_t now_ns)
{
    struct window_probe *p = &w->probe;
    uint64_t fitting; /* the size at which the latency would be the target */

    p->number = 0;
    /* The next requests find empty queues, which says nothing about the size. */
    w->grows_from_ns = now_ns + w->base_ns / 2 + 1;
    w->late_since_ns = 0;
    w->is_blameless = p->timed == 0 || 3 * p->sum_ns >= p->timed * p->latency_before_ns;
    if (p->timed > 0)
        update_base(w);
    fitting = p->used_before * window_target_ns(w) / (p->latency_before_ns + 1) + 1;
    /* A pause of the host also lengthens the latency, but does not make the requests heavier. */
    if (w->shared_until_ns == 0)
        fitting = MAX(fitting, w->best_served * window_target_ns(w) / SAMPLE_NS);
    if (w->is_blameless) {
        /* Many requests took no longer than a few, so they are light: a stall has misled a probe. */
        if (p->is_common && p->timed == FEW_REQUESTS &&
            (w->shared_until_ns == 0 || w->size == w->floor) &&
            4 * p->sum_ns >= 3 * p->timed * p->latency_before_ns) {
            w->is_blameless = w->size >= full_floor(w); /* The larger size has not been probed. */
            restore_floor(w);
        }
    } else if (fitting >= full_floor(w) / FLOOR_TARGETS) {
        restore_floor(w);
    } else if (p->latency_before_ns > window_target_ns(w)) {
        w->size = MIN(w->size, fitting);
        w->floor = MIN(w->floor, w->size / 4 + 1);
    }
}

static void continue_probe(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    struct window_probe *p = &w->probe;

    if (p->started == 0)
        p->latency_before_ns = MAX(p->latency_before_ns, w->latency_ns);
    if (r->probe != p->number)
        return;
    if (r->latency_ns != 0) {
        p->timed++;
        p->sum_ns += r->latency_ns;
        p->least_ns = MIN(p->least_ns, r->latency_ns);
    }
    if (--p->pending == 0)
        end_probe(w, now_ns);
}

/* Starts a probe if the wall clock has passed a multiple of the period since the request entered.
 * Periods are powers of two, so hosts with different ones still agree on many moments. */
static bool probe_in_step(struct window *w, uint64_t period_ns, uint64_t period_ns_min,
                          uint64_t used, uint64_t entered_ns, uint64_t now_ns)
{
    uint64_t moment_ns;

    while (period_ns < period_ns_min)
        period_ns *= 2;
    moment_ns = now_ns - MIN((now_ns + w->wall_offset_ns) & (period_ns - 1), now_ns);
    if (entered_ns > moment_ns || moment_ns <= w->probe.began_ns)
        return false;
    start_probe(w, used, now_ns);
    /* A host with little in flight would otherwise time the queues of the others. */
    w->probe.opens_ns = moment_ns + w->latency_ns * 7 / 8;
    return true;
}

static void consider_probe(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    uint64_t entered_ns = now_ns - r->latency_ns;
    uint64_t used = MAX(w->used + r->cost, r->others_wait ? w->size : 0);
    /* Hosts share the latency, but a window that a slower disk has squeezed must not wait long. */
    uint64_t cost_ns = MAX(window_target_ns(w), MIN(w->latency_ns, (uint64_t)SQUEEZED_NS_MAX));

    if (w->latency_ns <= (w->floor == full_floor(w) ? FLOOR_TARGETS : 1) * window_target_ns(w))
        w->late_since_ns = 0;
    else if (w->late_since_ns == 0)
        w->late_since_ns = now_ns;
    if (!r->others_wait && (w->count <= FEW_REQUESTS || w->latency_ns <= WINDOW_SLACK_NS))
        return;
    if (probe_in_step(w, PERIOD_NS_MIN, TARGETS_PER_PERIOD * cost_ns, used, entered_ns, now_ns)) {
        w->probe.is_common = true;
        return;
    }
    /* One stall delays only what is in flight. */
    if (w->size > w->floor || w->late_since_ns == 0 || entered_ns < w->late_since_ns)
        return;
    if (!w->is_blameless)
        start_probe(w, used, now_ns);
    else if (w->floor ==
             full_floor(w)) /* A flood at all members shows only if all probe at once. */
        probe_in_step(w, PERIOD_NS_MIN / 2, 8 * w->latency_ns, used, entered_ns, now_ns);
}

/* ---- requests ---- */

void window_note_light_client(struct window *w, uint64_t now_ns)
{
    /* A base that no probe has checked may include the flood's own queue. */
    if (w->shared_until_ns == 0 && w->probed_ns == 0 && w->probe.number == 0 &&
        w->base_ns > WINDOW_SLACK_NS)
        start_probe(w, w->used, now_ns);
    w->shared_until_ns = now_ns + FORGET_NS;
    w->floor = MIN(w->floor, full_floor(w));
}

bool window_has_room(struct window *w, uint64_t now_ns)
{
    if (w->shared_until_ns != 0 && now_ns >= w->shared_until_ns) {
        bool was_full = w->floor == full_floor(w);

        w->shared_until_ns = 0;
        if (was_full)
            restore_floor(w);
    }
    if (now_ns >= w->forget_at_ns)
        forget(w, now_ns);
    if (w->probe.number != 0 &&
        now_ns - w->probe.began_ns > 4 * w->probe.latency_before_ns + WINDOW_SLACK_NS)
        end_probe(w, now_ns); /* A few slow requests must not keep the window narrow. */
    if (now_ns >= w->lingers_until_ns)
        w->lingering = 0;
    if (w->used + w->lingering < window_limit(w) &&
        (w->probe.number == 0 || now_ns >= w->probe.opens_ns))
        return true;
    remember(w, now_ns);
    return false;
}

uint32_t window_enter(struct window *w, uint64_t cost)
{
    struct window_probe *p = &w->probe;

    assert(cost != 0);
    w->used += cost;
    w->used_max = MAX(w->used_max, w->used);
    w->count++;
    if (p->number == 0 || p->timed > 0 || p->started == FEW_REQUESTS)
        return 0;
    p->started++;
    p->pending++;
    return p->number;
}

/* ---- responses ---- */

static void note_latency(struct window *w, uint64_t latency_ns)
{
    w->latency_ns = w->base_ns == 0 ? latency_ns : (7 * w->latency_ns + latency_ns) / 8;
    if (w->base_ns == 0 || (w->probed_ns == 0 && latency_ns < w->base_ns))
        w->base_ns = latency_ns;
    else if (w->latency_ns < w->base_ns / 2)
        w->base_ns = w->latency_ns;
}

static void note_served(struct window *w, uint64_t cost, uint64_t now_ns)
{
    uint64_t elapsed_ns = now_ns - w->served_since_ns;

    w->served += cost;
    if (elapsed_ns < SAMPLE_NS)
        return;
    w->best_served -= w->best_served / FADE_SAMPLES;
    w->best_served = MAX(w->best_served, w->served * SAMPLE_NS / elapsed_ns);
    w->served = 0;
    w->served_since_ns = now_ns;
}

/* Its own time is mostly work, for which a light client would wait again with each one in flight.
 * A longer base is mostly the disk's or the link's delay. */
static bool must_go_alone(const struct window *w, uint64_t cost)
{
    return w->shared_until_ns != 0 && cost > full_floor(w) && w->base_ns < 3 * WINDOW_SLACK_NS;
}

/* Over one round trip this multiplies the size by the ratio of the target to the latency. */
static void resize(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    uint64_t earned = MIN(r->cost * window_target_ns(w) / r->latency_ns, GROWTH_MAX * r->cost);

    if (must_go_alone(w, r->cost)) {
        w->size = w->floor;
    } else if (earned < r->cost) {
        w->size -= MIN(r->cost - earned, w->size - w->floor);
    } else if (r->others_wait && now_ns - r->latency_ns >= w->grows_from_ns &&
               w->size / GROWTH_MAX < w->used_max) { /* They may wait for the processor instead. */
        w->size += earned - r->cost;
        w->floor = w->size >= full_floor(w) ? full_floor(w) : MAX(w->floor, w->size / 4);
    }
}

void window_leave(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    assert(r->cost <= w->used);
    w->used -= r->cost;
    w->count -= r->cost != 0;
    if (r->lingers && now_ns >= w->lingers_until_ns) {
        w->lingering = 0;
        w->lingers_until_ns = now_ns + window_target_ns(w);
    }
    if (r->lingers)
        w->lingering += r->cost;
    if (w->count > FEW_REQUESTS)
        remember(w, now_ns);
    if (r->latency_ns != 0) {
        note_latency(w, r->latency_ns);
        note_served(w, r->cost, now_ns);
    }
    if (w->probe.number != 0) {
        continue_probe(w, r, now_ns);
    } else if (!r->others_wait && MAX(r->latency_ns, w->latency_ns) <= WINDOW_SLACK_NS) {
        w->late_since_ns = 0; /* the usual case */
    } else if (r->latency_ns != 0) {
        resize(w, r, now_ns);
        consider_probe(w, r, now_ns);
    }
    assert(0 < w->floor && w->floor <= w->size);
}
