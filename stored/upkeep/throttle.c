/* See throttle.h. */
#include "stored/upkeep/throttle.h"

#include "lib/util/macros.h"

enum {
    BOUND_SLACK_BYTES = 64 << 20, /* above twice the bytes in use */
    EARLY_BYTES_MIN = 128 << 20,
    EARLY_PUTS = 1000,     /* that may arrive during a round, however large they are */
    RAMP_BYTES = 20 << 20, /* over which the engine's pause grows to US_PER_MIB */
    /* Likewise below the bound. Fast writes add tens of megabytes during a round that keeps up. */
    EARLY_RAMP_BYTES = 128 << 20,
    US_PER_MIB = 40000,
    US_PER_MIB_MAX = 200000,
    GROWTH_PART = 8, /* of the bound, over which that of entries grows to US_PER_MIB_MAX */
    GROWTH_BYTES_MIN = 256 << 20,
    PEAK_MS = 30000, /* What a compaction has just freed is no reason to throttle. */
};

static uint64_t update_peak(struct throttle_peak *peak, uint64_t bytes, uint64_t now)
{
    if (bytes >= peak->bytes || now - peak->ms >= PEAK_MS)
        *peak = (struct throttle_peak){bytes, now};
    return peak->bytes;
}

static uint64_t recent_put_bytes(struct throttle *t, const struct throttle_sample *s)
{
    uint64_t mean = 0;

    if (s->put_total > t->put_total && s->put_bytes > t->put_bytes)
        mean = (s->put_bytes - t->put_bytes) / (s->put_total - t->put_total);
    t->put_total = s->put_total;
    t->put_bytes = s->put_bytes;
    return update_peak(&t->put_size, mean, s->now_ms);
}

/* A small store merges all that is due within seconds, so it need not let that pile up. */
static uint64_t early_bytes(struct throttle *t, const struct throttle_sample *s)
{
    uint64_t kept = update_peak(&t->kept, s->stored_bytes - s->cheap_bytes, s->now_ms);
    uint64_t room = MAX(kept / 32, EARLY_PUTS * recent_put_bytes(t, s));

    return MAX(kept + room, (uint64_t)EARLY_BYTES_MIN);
}

/* Reclaiming may be slower than even the throttled engine. Only growth shows that: a mass deletion
 * also exceeds the bound, and so do tiny records without any garbage. */
static uint64_t pause_for_growth(struct throttle *t, const struct throttle_sample *s,
                                 uint64_t bound)
{
    uint64_t ramp = MAX(bound / GROWTH_PART, (uint64_t)GROWTH_BYTES_MIN), growth;

    if (s->stored_bytes <= bound || s->garbage_bytes < s->stored_bytes / 4) {
        t->stored_bytes_min = 0;
        return 0;
    }
    if (t->stored_bytes_min == 0 || s->stored_bytes < t->stored_bytes_min)
        t->stored_bytes_min = s->stored_bytes;
    growth = MIN(s->stored_bytes - t->stored_bytes_min, ramp);
    return growth * US_PER_MIB_MAX / ramp;
}

static uint64_t pause_above(uint64_t disk_bytes, uint64_t from, uint64_t ramp)
{
    return disk_bytes > from ? MIN(disk_bytes - from, ramp) * US_PER_MIB / ramp : 0;
}

struct throttle_pauses throttle_update(struct throttle *t, const struct throttle_sample *s)
{
    uint64_t bound = 2 * update_peak(&t->used, s->used_bytes, s->now_ms) + BOUND_SLACK_BYTES;
    uint64_t early = s->is_large ? bound : early_bytes(t, s), from = MIN(bound, early);
    uint64_t for_growth = pause_for_growth(t, s, bound);

    if (s->disk_bytes <= from || !s->is_reclaiming)
        return (struct throttle_pauses){0};
    return (struct throttle_pauses){
        .engine = MAX(pause_above(s->disk_bytes, early, EARLY_RAMP_BYTES),
                      pause_above(s->disk_bytes, bound, RAMP_BYTES)),
        .entries = for_growth,
    };
}

bool throttle_has_room(const struct throttle_sample *s)
{
    return s->is_large && s->disk_bytes < 2 * s->used_bytes - s->used_bytes / 8;
}
