/* See times.h. */
#include "archive/format/times.h"

int64_t segment_repeats_until(const struct timeline *t, const struct segment_object *s,
                              int64_t *peak_ms)
{
    const struct segment_object *end = t->segments + t->segment_count;
    int64_t ahead_ms = *peak_ms;

    *peak_ms = MAX(*peak_ms, s->until_ms);
    /* The empty ones that record a step may follow a backlog with later times, so they count alone. */
    for (const struct segment_object *o = s; o < end && o->first == s->first && o->last < o->first;
         o++)
        ahead_ms = o == s ? s->until_ms : MAX(ahead_ms, o->until_ms);
    if (s->until_ms == 0 || ahead_ms - s->until_ms <= LAYOUT_SETBACK_MS)
        return 0;
    return ahead_ms + LAYOUT_SETBACK_MS; /* The clock has run on after the last recorded time. */
}

struct span repeated_times_of(const struct timeline *t)
{
    struct span all = {0};
    int64_t peak_ms = 0;

    for (const struct segment_object *s = t->segments; s < t->segments + t->segment_count; s++) {
        int64_t until_ms = segment_repeats_until(t, s, &peak_ms);

        if (until_ms != 0 && (all.first_ms == 0 || s->until_ms < all.first_ms))
            all.first_ms = s->until_ms;
        all.last_ms = MAX(all.last_ms, until_ms);
    }
    return all;
}

static int64_t undated_in(const struct timeline *t, const char *name, int64_t otherwise)
{
    const struct receipt *r = timeline_find_receipt(t, name);

    return r != NULL ? r->flaws.undated_ms : otherwise;
}

/* Another member may have uploaded the same changes with their times. */
static int64_t undated_in_leases(const struct timeline *t, const struct lease_object *l)
{
    int64_t time_ms = undated_in(t, l->name, 0);

    for (size_t i = 0; i < t->lease_count && time_ms != 0; i++)
        if (t->leases[i].after <= l->after && t->leases[i].last >= l->last)
            time_ms = MIN(time_ms, undated_in(t, t->leases[i].name, INT64_MAX));
    return time_ms;
}

int64_t undated_time_of(const struct timeline *t)
{
    int64_t time_ms = 0;

    for (size_t i = 0; i < t->segment_count; i++)
        time_ms = MAX(time_ms, undated_in(t, t->segments[i].name, 0));
    for (size_t i = 0; i < t->lease_count; i++)
        time_ms = MAX(time_ms, undated_in_leases(t, &t->leases[i]));
    return time_ms;
}
