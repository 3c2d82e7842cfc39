/* See window_size.h. */
#include "lib/flow/admission/window_size.h"

#include "lib/util/macros.h"

enum {
    GROWTH_MAX = 4,        /* per round trip */
    LOW_FLOOR_PARTS = 4,   /* A lowered floor is one of so many parts of the size. */
    SAMPLE_NS = 128000000, /* of the throughput */
    FADE_SAMPLES = 64,     /* The best sample halves in six seconds. */
};

void window_size_reset(struct window_size *s, uint64_t full_floor, uint64_t now_ns)
{
    *s = (struct window_size){
        .current = full_floor,
        .floor = full_floor,
        .full_floor = full_floor,
        .served_since_ns = now_ns,
    };
}

void window_size_restore_floor(struct window_size *s)
{
    s->floor = s->full_floor;
    s->current = MAX(s->current, s->floor);
}

void window_size_set_full_floor(struct window_size *s, uint64_t full_floor)
{
    bool was_full = s->floor == s->full_floor;

    s->full_floor = full_floor;
    if (was_full || s->floor > full_floor)
        window_size_restore_floor(s);
}

void window_size_cut(struct window_size *s, uint64_t fitting)
{
    s->current = MIN(s->current, fitting);
    s->floor = MIN(s->floor, s->current / LOW_FLOOR_PARTS + 1);
}

void window_size_adjust(struct window_size *s, const struct window_response *r)
{
    uint64_t earned = MIN(r->cost * r->target_ns / r->latency_ns, GROWTH_MAX * r->cost);
    /* If the window was never nearly filled, requests wait for the CPU and not for the window. */
    bool is_used = s->current / GROWTH_MAX < s->used_max;

    if (earned < r->cost) {
        s->current -= MIN(r->cost - earned, s->current - s->floor);
    } else if (r->may_grow && is_used) {
        s->current += earned - r->cost;
        s->floor = s->current >= s->full_floor ? s->full_floor
                                               : MAX(s->floor, s->current / LOW_FLOOR_PARTS);
    }
}

void window_size_note_served(struct window_size *s, uint64_t cost, uint64_t now_ns)
{
    uint64_t elapsed_ns = now_ns - s->served_since_ns;

    s->served += cost;
    if (elapsed_ns < SAMPLE_NS)
        return;
    s->best_served -= s->best_served / FADE_SAMPLES;
    s->best_served = MAX(s->best_served, s->served * SAMPLE_NS / elapsed_ns);
    s->served = 0;
    s->served_since_ns = now_ns;
}

uint64_t window_size_for_throughput(const struct window_size *s, uint64_t target_ns)
{
    return s->best_served * target_ns / SAMPLE_NS;
}
