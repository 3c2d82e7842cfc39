/* A ring that doubles up to its limit, and wraps only then. */
#include "stored/lease_table/lease_journal.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

enum { CAPACITY_MIN = 64 };
enum { SAVED_INDEX = 1, SAVED_START_SEQUENCE, SAVED_START, SAVED_CHANGE };

void lease_journal_fini(struct lease_journal *j)
{
    free(j->ring);
    *j = (struct lease_journal){0};
}

void lease_journal_begin(struct lease_journal *j, uint64_t index, int64_t revision,
                         uint64_t sequence)
{
    lease_journal_fini(j);
    j->start = (struct lease_change){.index = index, .revision = revision};
    j->start_sequence = sequence;
}

/* Drops whole entries, and at least so many changes. */
static void drop_oldest(struct lease_journal *j, size_t count)
{
    const struct lease_change *last = lease_journal_at(j, count - 1);

    while (count < j->count && lease_journal_at(j, count)->index == last->index)
        last = lease_journal_at(j, count++);
    j->start = (struct lease_change){.index = last->index,
                                     .revision = lease_change_revision_after(last),
                                     .latest_ms = last->latest_ms};
    j->start_sequence = UINT64_MAX;
    j->first += count;
    j->count -= count;
}

void lease_journal_add(struct lease_journal *j, const struct lease_change *c)
{
    if (j->count == LEASE_JOURNAL_MAX)
        drop_oldest(j, 1);
    if (j->count == j->capacity) {
        assert(j->first == 0);
        j->capacity = MAX(2 * j->capacity, (size_t)CAPACITY_MIN);
        j->ring = xreallocarray(j->ring, j->capacity, sizeof(*j->ring));
    }
    *lease_journal_at(j, j->count++) = *c;
}

static bool is_from_checkpoint(const struct lease_journal *j, const struct lease_change *c)
{
    return j->checkpoint_index != 0 && c->index <= j->checkpoint_index;
}

static bool lacks_time(const struct lease_journal *j, const struct lease_change *c)
{
    return c->latest_ms == 0 && !is_from_checkpoint(j, c);
}

void lease_journal_date(struct lease_journal *j, int64_t earliest_ms, int64_t latest_ms,
                        int64_t offset_ms)
{
    if (j->offset_ms == 0)
        earliest_ms = 0; /* Changes that were replayed can be of any age. */
    j->offset_ms = offset_ms;
    if (lacks_time(j, &j->start))
        j->start.latest_ms = latest_ms;
    for (size_t i = j->count; i-- > 0 && lacks_time(j, lease_journal_at(j, i));) {
        lease_journal_at(j, i)->earliest_ms = earliest_ms;
        lease_journal_at(j, i)->latest_ms = latest_ms;
    }
}

void lease_journal_put(const struct lease_journal *j, const struct lease_change *c, uint32_t field,
                       struct buf *out)
{
    int64_t offset_ms = is_from_checkpoint(j, c) ? 0 : j->offset_ms;
    struct lease_change dated = *c;

    if (c == &j->start)
        dated.kind = LEASE_RECORD_BEGINS;
    dated.earliest_ms += c->earliest_ms != 0 ? offset_ms : 0;
    dated.latest_ms += c->latest_ms != 0 ? offset_ms : 0;
    lease_change_put(out, field, &dated);
}

void lease_journal_save(const struct lease_journal *j, uint64_t index, struct buf *out)
{
    struct lease_journal part = *j;

    part.count = lease_journal_seek(j, index);
    if (part.count > LEASE_JOURNAL_SAVED_MAX)
        drop_oldest(&part, part.count - LEASE_JOURNAL_SAVED_MAX);
    pb_put_u64(out, SAVED_INDEX, index);
    pb_put_u64(out, SAVED_START_SEQUENCE, part.start_sequence);
    lease_journal_put(&part, &part.start, SAVED_START, out);
    for (size_t i = 0; i < part.count; i++)
        lease_journal_put(&part, lease_journal_at(&part, i), SAVED_CHANGE, out);
}

void lease_journal_load(struct lease_journal *j, struct bytes saved)
{
    struct lease_journal longer = {.start_sequence = pb_find_u64(saved, SAVED_START_SEQUENCE),
                                   .checkpoint_index = j->start.index};
    struct pb_reader r = pb_reader(saved);
    struct lease_change c;

    assert(j->capacity == 0);
    if (pb_find_u64(saved, SAVED_INDEX) < j->start.index ||
        !lease_change_next(&r, SAVED_START, &longer.start) || longer.start.index > j->start.index)
        return;
    while (lease_change_next(&r, SAVED_CHANGE, &c) && c.index <= j->start.index)
        lease_journal_add(&longer, &c);
    if (r.bad)
        lease_journal_fini(&longer);
    else
        *j = longer;
}

size_t lease_journal_seek(const struct lease_journal *j, uint64_t after_index)
{
    size_t low = 0, high = j->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (lease_journal_at(j, middle)->index <= after_index)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}
