/* Chooses among the voters' clocks. */
#include "stored/times/time_clock.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"

enum { AGREE_MS = 1000 };

int64_t time_clock_offset_ms(const struct time_clock *c)
{
    return c->is_confirmed && llabs(c->own_ms - c->agreed_ms) > TIME_CLOCK_SAME_MS ? c->agreed_ms
                                                                                   : c->own_ms;
}

static int compare(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

void time_clock_vote(struct time_clock *c, int64_t *offsets_ms, size_t count, size_t voter_count)
{
    int64_t present_ms = time_clock_offset_ms(c);
    size_t agreeing = 0;

    assert(count >= 1 && count <= voter_count);
    for (size_t i = count; i < voter_count; i++)
        offsets_ms[i] = present_ms;
    qsort(offsets_ms, voter_count, sizeof(*offsets_ms), compare);
    /* Half of an even number of voters cannot move the clock. */
    c->agreed_ms =
        MIN(MAX(present_ms, offsets_ms[(voter_count - 1) / 2]), offsets_ms[voter_count / 2]);
    for (size_t i = 0; i < voter_count; i++)
        agreeing += llabs(offsets_ms[i] - c->agreed_ms) <= AGREE_MS;
    if (llabs(present_ms - c->agreed_ms) <= AGREE_MS)
        agreeing -= voter_count - count;
    c->is_confirmed = voter_count > 1 && (c->is_confirmed || agreeing > voter_count / 2);
}
