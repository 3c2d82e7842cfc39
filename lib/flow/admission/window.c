/* See window.h. */
#include "lib/flow/admission/window.h"

#include <assert.h>

#include "lib/util/macros.h"

enum {
    FEW_REQUESTS = 8, /* are no load */
    /* The full floor holds up to this multiple of the target. On a host that is short of CPUs, a
     * smaller window costs batching and gains little. */
    FLOOR_TARGETS = 2,
    SHARED_PARTS = 4,     /* WINDOW_SHARED has one of so many parts of the slack and the floor. */
    WORK_BASE_SLACKS = 3, /* A longer base is mostly the disk's or the link's delay, not work. */
    /* Hosts choose the period of common probes by their latency, on which they agree. But a window
     * that a slower disk has squeezed must not wait long for the probe that raises its base. */
    SQUEEZED_NS_MAX = 130000000,
    TARGETS_PER_PERIOD = 64,  /* at least, because a common probe costs about one target */
    LATENCIES_PER_PERIOD = 8, /* likewise for the probes of a window that stays late */
    SHARED_NS = 1000000000,
    FORGET_NS = 1000000000, /* without load, plus FORGET_LATENCIES */
    FORGET_LATENCIES = 4,
};
#define COMMON_PERIOD_NS_MIN (UINT64_C(1) << 31)
#define LATE_PERIOD_NS_MIN (COMMON_PERIOD_NS_MIN / 2)

void window_init(struct window *w, uint64_t initial)
{
    *w = (struct window){.initial = initial};
    window_size_reset(&w->size, initial, 0);
}

uint64_t window_target_ns(const struct window *w)
{
    return window_latency_target_ns(
        &w->latency, w->mode == WINDOW_SHARED ? WINDOW_SLACK_NS / SHARED_PARTS : WINDOW_SLACK_NS);
}

uint64_t window_limit(const struct window *w)
{
    return window_probe_runs(&w->probe) ? w->probe.limit : w->size.current;
}

static bool is_at_floor(const struct window *w)
{
    return w->size.current == w->size.floor;
}

static bool has_full_floor(const struct window *w)
{
    return w->size.floor == w->size.full_floor;
}

static void set_mode(struct window *w, enum window_mode mode)
{
    w->mode = mode;
    window_size_set_full_floor(&w->size,
                               mode == WINDOW_SHARED ? w->initial / SHARED_PARTS + 1 : w->initial);
}

static void remember(struct window *w, uint64_t now_ns)
{
    w->forget_at_ns = now_ns + FORGET_NS + FORGET_LATENCIES * w->latency.mean_ns;
}

/* The next load may be of another kind, and the disk or the leader may have changed. */
static void forget(struct window *w, uint64_t now_ns)
{
    window_size_reset(&w->size, w->size.full_floor, now_ns);
    window_latency_reset(&w->latency);
    w->probe.mode = PROBE_IDLE;
    w->is_late = w->is_size_cleared = false;
    remember(w, now_ns);
}

/* ---- the result of a probe ---- */

/* If each host took the queues of the other hosts for its base, the targets would raise each other
 * without end. So only a common probe raises the base, and fully only if no size meets the target. */
static enum base_rise rise_after(const struct window *w, enum probe_mode mode,
                                 enum latency_cause cause)
{
    if (mode != PROBE_COMMON)
        return BASE_RISE_NONE;
    if (cause != CAUSE_OWN_REQUESTS && (is_at_floor(w) || w->count < FEW_REQUESTS))
        return BASE_RISE_FULLY;
    return BASE_RISE_PARTLY;
}

static void fit_size_to_target(struct window *w)
{
    uint64_t target_ns = window_target_ns(w);
    uint64_t fitting = w->probe.used_before * target_ns / (w->probe.latency_before_ns + 1) + 1;

    /* A pause of the host also lengthens the latency, but does not make the requests heavier. */
    if (w->mode == WINDOW_EXCLUSIVE)
        fitting = MAX(fitting, window_size_for_throughput(&w->size, target_ns));
    if (fitting >= w->size.full_floor / FLOOR_TARGETS)
        window_size_restore_floor(&w->size);
    else if (w->probe.latency_before_ns > target_ns)
        window_size_cut(&w->size, fitting);
}

/* Many requests took no longer than a few, so they are light. If the floor is low, a stall has misled
 * an earlier probe. */
static void undo_cut(struct window *w)
{
    if (w->mode == WINDOW_SHARED && !is_at_floor(w))
        return;
    if (w->size.current < w->size.full_floor)
        w->is_size_cleared = false; /* The larger size has not been probed. */
    window_size_restore_floor(&w->size);
}

static void end_probe(struct window *w, uint64_t now_ns)
{
    enum probe_mode mode = w->probe.mode;
    enum latency_cause cause = window_probe_end(&w->probe);

    /* The next requests find empty queues, which says nothing about the size. */
    w->grows_from_ns = now_ns + w->latency.base_ns / 2 + 1;
    w->is_late = false;
    w->is_size_cleared = cause != CAUSE_OWN_REQUESTS;
    if (w->probe.timed > 0)
        window_latency_note_probe(&w->latency, w->probe.least_ns, rise_after(w, mode, cause));
    switch (cause) {
    case CAUSE_OWN_REQUESTS:
        fit_size_to_target(w);
        break;
    case CAUSE_DISK_OR_LINK:
        undo_cut(w);
        break;
    case CAUSE_OTHER_LOAD:
        break;
    }
}

/* ---- when to probe ---- */

static void note_lateness(struct window *w, uint64_t now_ns)
{
    bool was_late = w->is_late;

    w->is_late = w->latency.mean_ns > (has_full_floor(w) ? FLOOR_TARGETS : 1) * window_target_ns(w);
    if (w->is_late && !was_late)
        w->late_since_ns = now_ns;
}

static uint64_t doubled_until(uint64_t period_ns, uint64_t least_ns)
{
    while (period_ns < least_ns)
        period_ns *= 2;
    return period_ns;
}

static uint64_t common_period_ns(const struct window *w)
{
    uint64_t cost_ns = MAX(window_target_ns(w), MIN(w->latency.mean_ns, (uint64_t)SQUEEZED_NS_MAX));

    return doubled_until(COMMON_PERIOD_NS_MIN, TARGETS_PER_PERIOD * cost_ns);
}

static uint64_t late_period_ns(const struct window *w)
{
    return doubled_until(LATE_PERIOD_NS_MIN, LATENCIES_PER_PERIOD * w->latency.mean_ns);
}

static void consider_probe(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    uint64_t entered_ns = now_ns - r->latency_ns;
    struct window_probe_args args = {
        .mode = PROBE_COMMON,
        .used = MAX(w->used + r->cost, r->others_wait ? w->size.current : 0),
        .latency_ns = w->latency.mean_ns,
        .now_ns = now_ns,
    };

    if (!r->others_wait && (w->count <= FEW_REQUESTS || w->latency.mean_ns <= WINDOW_SLACK_NS))
        return;
    if (window_probe_start_in_step(&w->probe, &args, common_period_ns(w), w->wall_offset_ns,
                                   entered_ns))
        return;
    /* One stall delays only the requests that were in flight when it began. */
    if (!is_at_floor(w) || !w->is_late || entered_ns < w->late_since_ns)
        return;
    args.mode = PROBE_LOCAL;
    if (!w->is_size_cleared)
        window_probe_start(&w->probe, &args);
    else if (has_full_floor(w)) /* A flood at all members shows only if all probe at once. */
        window_probe_start_in_step(&w->probe, &args, late_period_ns(w), w->wall_offset_ns,
                                   entered_ns);
}

/* ---- requests ---- */

void window_note_light_client(struct window *w, uint64_t now_ns)
{
    /* A base that no probe has checked may include the flood's own queue. */
    if (w->mode == WINDOW_EXCLUSIVE && w->latency.state == BASE_OBSERVED &&
        w->latency.base_ns > WINDOW_SLACK_NS && !window_probe_runs(&w->probe))
        window_probe_start(&w->probe, &(struct window_probe_args){PROBE_LOCAL, w->used,
                                                                  w->latency.mean_ns, now_ns});
    w->shared_until_ns = now_ns + SHARED_NS;
    set_mode(w, WINDOW_SHARED);
}

bool window_has_room(struct window *w, uint64_t now_ns)
{
    if (w->mode == WINDOW_SHARED && now_ns >= w->shared_until_ns)
        set_mode(w, WINDOW_EXCLUSIVE);
    if (now_ns >= w->forget_at_ns)
        forget(w, now_ns);
    if (window_probe_runs(&w->probe) && window_probe_is_overdue(&w->probe, WINDOW_SLACK_NS, now_ns))
        end_probe(w, now_ns);
    if (now_ns >= w->lingers_until_ns)
        w->lingering = 0;
    if (w->used + w->lingering < window_limit(w) &&
        (!window_probe_runs(&w->probe) || now_ns >= w->probe.opens_ns))
        return true;
    remember(w, now_ns);
    return false;
}

uint32_t window_enter(struct window *w, uint64_t cost)
{
    assert(cost != 0);
    w->used += cost;
    w->size.used_max = MAX(w->size.used_max, w->used);
    w->count++;
    return window_probe_runs(&w->probe) ? window_probe_enter(&w->probe) : 0;
}

/* ---- responses ---- */

/* The time of a large request is mostly work, and a light client would wait for each one in flight. */
static bool must_go_alone(const struct window *w, uint64_t cost)
{
    return w->mode == WINDOW_SHARED && cost > w->size.full_floor &&
           w->latency.base_ns < WORK_BASE_SLACKS * WINDOW_SLACK_NS;
}

static void resize(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    struct window_response response = {
        .cost = r->cost,
        .latency_ns = r->latency_ns,
        .target_ns = window_target_ns(w),
        .may_grow = r->others_wait && now_ns - r->latency_ns >= w->grows_from_ns,
    };

    if (must_go_alone(w, r->cost))
        w->size.current = w->size.floor;
    else
        window_size_adjust(&w->size, &response);
}

static void linger(struct window *w, uint64_t cost, uint64_t now_ns)
{
    if (now_ns >= w->lingers_until_ns) {
        w->lingering = 0;
        w->lingers_until_ns = now_ns + window_target_ns(w);
    }
    w->lingering += cost;
}

void window_leave(struct window *w, const struct window_result *r, uint64_t now_ns)
{
    assert(r->cost <= w->used);
    w->used -= r->cost;
    w->count -= r->cost != 0;
    if (r->lingers)
        linger(w, r->cost, now_ns);
    if (w->count > FEW_REQUESTS)
        remember(w, now_ns);
    if (r->latency_ns != 0) {
        window_latency_note(&w->latency, r->latency_ns);
        window_size_note_served(&w->size, r->cost, now_ns);
    }
    if (window_probe_runs(&w->probe)) {
        if (window_probe_leave(&w->probe, r->probe, r->latency_ns, w->latency.mean_ns))
            end_probe(w, now_ns);
    } else if (!r->others_wait && MAX(r->latency_ns, w->latency.mean_ns) <= WINDOW_SLACK_NS) {
        w->is_late = false; /* the usual case */
    } else if (r->latency_ns != 0) {
        resize(w, r, now_ns);
        note_lateness(w, now_ns);
        consider_probe(w, r, now_ns);
    }
    assert(0 < w->size.floor && w->size.floor <= w->size.current);
}
