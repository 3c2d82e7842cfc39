/* See backpressure.h. */
#include "raftd/replication/backpressure.h"

#include "lib/util/macros.h"

enum {
    LOSING_ROUNDS = 3, /* A member that has just started is slow for a moment. */
    LIMITED_ROUNDS =
        15, /* Then the free rate is measured again, because the load may have changed. */
    GAINING_ROUNDS = 5, /* of one attempt, which make up for the earlier failures */
    DOUBLINGS_MAX = 8,
    SHORT_LAG_ROUNDS = LOSING_ROUNDS - 1, /* so that it is settled before a limit begins */
    /* A short transfer leaves a short lag, which a limit gets the time to remove. */
    SHORT_LAG_ROUNDS_AFTER_TRANSFER = 4 * LIMITED_ROUNDS,
};

/* The lowest speed of at least `least`, or 0. */
static uint64_t slowest(const uint64_t *speeds, size_t count, uint64_t least)
{
    uint64_t speed = 0;

    for (size_t i = 0; i < count; i++)
        if (speeds[i] >= MAX(least, (uint64_t)1) && (speed == 0 || speeds[i] < speed))
            speed = speeds[i];
    return speed;
}

static uint64_t gaining_speed(uint64_t write_rate)
{
    return write_rate + write_rate / 8;
}

static uint64_t limit_for(const struct backpressure *t, uint64_t speed)
{
    return MAX((t->free_rate + 1) / 2, speed * 3 / 4);
}

/* A member with a third of the rate gets an attempt, because it may share a host or a link with
 * the load, and be faster with less of it. */
static uint64_t after_free_round(struct backpressure *t, const uint64_t *speeds, size_t count)
{
    uint64_t speed = slowest(speeds, count, t->free_rate / 3);

    t->limited_rounds = t->gaining_rounds = 0;
    t->has_gained = false;
    t->losing_rounds = speed != 0 && speed < gaining_speed(t->free_rate) ? t->losing_rounds + 1 : 0;
    if (t->resting_rounds != 0) {
        t->resting_rounds--;
        return 0;
    }
    return t->losing_rounds >= LOSING_ROUNDS ? limit_for(t, speed) : 0;
}

/* A member that follows at a fixed distance, as with a slow disk, is as fast as any limit. */
static uint64_t after_limited_round(struct backpressure *t, uint64_t write_rate,
                                    const uint64_t *speeds, size_t count)
{
    uint64_t speed = slowest(speeds, count, MAX(t->free_rate * 3 / 5, gaining_speed(write_rate)));
    bool is_over = ++t->limited_rounds == LIMITED_ROUNDS || t->load_has_changed;

    if (speed == 0 && !t->has_gained) {
        t->failures = MIN(t->failures + 1, (unsigned int)DOUBLINGS_MAX);
        t->resting_rounds = 1u << t->failures;
        return 0;
    }
    t->has_gained = speed != 0;
    if (speed == 0) /* A single round may have met a merge or a checkpoint. */
        return is_over ? 0 : t->limit;
    if (++t->gaining_rounds == GAINING_ROUNDS)
        t->failures = 0;
    return is_over || limit_for(t, speed) >= t->free_rate ? 0 : limit_for(t, speed);
}

void backpressure_note_bytes(struct backpressure *t, uint64_t bytes_per_s)
{
    if (t->limit == 0)
        t->free_bytes_per_s = bytes_per_s;
    t->load_has_changed = bytes_per_s < t->free_bytes_per_s * 2 / 5;
}

uint64_t backpressure_update(struct backpressure *t, uint64_t write_rate, const uint64_t *speeds,
                             size_t count)
{
    if (count == 0) {
        *t = (struct backpressure){0};
    } else if (t->limit == 0) {
        t->free_rate = write_rate;
        t->limit = after_free_round(t, speeds, count);
    } else {
        t->limit = after_limited_round(t, write_rate, speeds, count);
    }
    return t->limit;
}

uint64_t backpressure_transfer_speed(const struct backpressure_transfer *t)
{
    uint64_t bytes = t->total_bytes + t->total_bytes / 4; /* The quarter is for the activation. */
    double seconds, entries;

    if (t->sent_bytes >= bytes || t->bytes_per_s == 0 || t->held_bytes == 0 ||
        t->held_bytes >= t->room_bytes)
        return 0;
    seconds = (double)(bytes - t->sent_bytes) / (double)t->bytes_per_s;
    entries =
        (double)(t->room_bytes - t->held_bytes) / (double)t->held_bytes * (double)t->held_entries;
    return (uint64_t)MIN(entries / seconds, (double)UINT32_MAX);
}

void lag_init(struct lag *l, uint64_t leader_index)
{
    l->short_rounds = 0;
    for (size_t i = 0; i < LAG_ROUNDS; i++)
        l->leader_indexes[i] = leader_index;
}

bool lag_update(struct lag *l, uint64_t leader_index, uint64_t member_index, bool had_transfer)
{
    l->short_rounds = member_index >= l->leader_indexes[0] ? l->short_rounds + 1 : 0;
    for (size_t i = 1; i < LAG_ROUNDS; i++)
        l->leader_indexes[i - 1] = l->leader_indexes[i];
    l->leader_indexes[LAG_ROUNDS - 1] = leader_index;
    return l->short_rounds >= (had_transfer ? SHORT_LAG_ROUNDS_AFTER_TRANSFER : SHORT_LAG_ROUNDS);
}

void meter_note(struct meter *m, uint64_t value, uint64_t now_ms)
{
    if (m->ms == 0 || value < m->value)
        *m = (struct meter){value, now_ms, value, now_ms};
    if (value == m->value)
        return;
    m->value = value;
    m->ms = now_ms;
}

uint64_t meter_take(struct meter *m)
{
    uint64_t ms = m->ms - m->taken_ms, increase = m->value - m->taken_value;

    m->taken_value = m->value;
    m->taken_ms = m->ms;
    return ms != 0 ? increase * 1000 / ms : 0;
}
