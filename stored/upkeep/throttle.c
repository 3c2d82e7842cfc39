/* See throttle.h. */
#include "stored/upkeep/throttle.h"

#include "lib/util/macros.h"

enum {
    BOUND_SLACK_BYTES = 64 << 20, /* above twice the bytes in use */
    EARLY_BYTES_MIN = 128 << 20,
    EARLY_PUTS = 1000,     /* that may arrive during a round, however large they are */
    RAMP_BYTES = 20 << 20, /* over which the pause grows to US_PER_MIB */
    US_PER_MIB = 40000,
    US_PER_MIB_MAX = 200000,
    GROWTH_PART = 8, /* of the bound, over which the pause grows on to US_PER_MIB_MAX */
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

/* Reclaiming may be slower than even the throttled writes. Only growth shows that: a mass deletion
 * also exceeds the bound, and so do files that a backup keeps. */
static uint64_t pause_for_growth(struct throttle *t, uint64_t stored, uint64_t bound)
{
    uint64_t ramp = MAX(bound / GROWTH_PART, (uint64_t)GROWTH_BYTES_MIN);

    if (stored <= bound) {
        t->stored_bytes_min = 0;
        return 0;
    }
    if (t->stored_bytes_min == 0 || stored < t->stored_bytes_min)
        t->stored_bytes_min = stored;
    return MIN(stored - t->stored_bytes_min, ramp) * (US_PER_MIB_MAX - US_PER_MIB) / ramp;
}

uint64_t throttle_update(struct throttle *t, const struct throttle_sample *s)
{
    uint64_t bound = 2 * update_peak(&t->used, s->used_bytes, s->now_ms) + BOUND_SLACK_BYTES;
    uint64_t early = s->is_large ? bound : early_bytes(t, s), from = MIN(bound, early);
    uint64_t for_growth = pause_for_growth(t, s->stored_bytes, bound);

    if (s->disk_bytes <= from || !s->is_reclaiming)
        return 0;
    return MIN(s->disk_bytes - from, (uint64_t)RAMP_BYTES) * US_PER_MIB / RAMP_BYTES + for_growth;
}
