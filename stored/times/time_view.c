/* Selects the credible marks, and searches them. */
#include "stored/times/time_view.h"

#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    AHEAD_MS = 10000, /* A clock that was set back by less keeps its past. */
    DRIFT_PARTS = 1000,
};

struct time_view_row {
    const struct time_mark *mark;
    int64_t end_ms; /* not below that of the previous row */
};

/* By the present clock, the mark is older than its time says. */
static bool is_ahead(const struct time_mark *m, struct time_now now)
{
    int64_t age_ms = now.uptime_ms - m->uptime_ms;

    return m->end_ms + age_ms > now.wall_ms + AHEAD_MS + age_ms / DRIFT_PARTS;
}

static void add_row(struct time_view *v, const struct time_mark *m)
{
    int64_t previous_ms;

    /* A vague mark may stem from a replay, long after its successor was made. */
    while (v->count > 0 && v->rows[v->count - 1].end_ms > m->end_ms + TIME_STEP_MS &&
           !time_mark_is_precise(v->rows[v->count - 1].mark))
        v->count--;
    previous_ms = v->count > 0 ? v->rows[v->count - 1].end_ms : 1;
    if (m->end_ms + TIME_STEP_MS >= previous_ms) /* Otherwise its clock was behind. */
        v->rows[v->count++] = (struct time_view_row){m, MAX(m->end_ms, previous_ms)};
}

/* No later mark removes a precise row, so the rows up to it depend only on the marks up to it. */
static bool is_final(const struct time_view_row *row, const struct time_record *r, int64_t usable)
{
    return row->mark < r->marks + r->unchanged_count && row->mark->last <= usable &&
           time_mark_is_precise(row->mark);
}

void time_view_update(struct time_view *v, const struct time_view_args *args)
{
    struct time_record *r = args->record;
    int64_t usable = MIN(args->usable_revision, args->revision);
    int64_t offset_ms = args->now.wall_ms - args->now.uptime_ms;
    size_t at;

    if (v->count == 0 || r->unchanged_count == 0 ||
        args->compact_revision != v->args.compact_revision ||
        llabs(offset_ms - v->offset_ms) > TIME_STEP_MS) {
        v->rows = xreallocarray(v->rows, r->capacity + 1, sizeof(*v->rows));
        v->count = 0;
        v->offset_ms = offset_ms;
    }
    v->args = *args;
    while (v->count > 0 && !is_final(&v->rows[v->count - 1], r, usable))
        v->count--;
    at = v->count > 0 ? (size_t)(v->rows[v->count - 1].mark - r->marks) + 1
                      : time_record_find(r, args->compact_revision);
    for (; at < r->count && r->marks[at].last <= usable; at++)
        if (!is_ahead(&r->marks[at], args->now))
            add_row(v, &r->marks[at]);
    r->unchanged_count = r->count;
}

void time_view_fini(struct time_view *v)
{
    free(v->rows);
}

/* How many rows have ended by this time and lie below this revision. */
static size_t count_before(const struct time_view *v, int64_t time_ms, int64_t revision)
{
    size_t low = 0, high = v->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (v->rows[middle].end_ms <= time_ms && v->rows[middle].mark->last < revision)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static const struct time_view_row *find_row(const struct time_view *v, int64_t revision)
{
    size_t at = count_before(v, INT64_MAX, revision);

    return at < v->count && revision >= MAX(v->rows[at].mark->first, v->args.compact_revision)
               ? &v->rows[at]
               : NULL;
}

int64_t time_view_time_of(const struct time_view *v, int64_t revision)
{
    const struct time_view_row *row = find_row(v, revision);

    return row != NULL && time_mark_is_precise(row->mark) ? row->end_ms : 0;
}

/* The row's own time may have been raised to its predecessor's. */
int64_t time_view_earliest_of(const struct time_view *v, int64_t revision)
{
    const struct time_view_row *row = find_row(v, revision);

    return row != NULL && row->mark->width_ms != TIME_WIDTH_UNKNOWN
               ? row->mark->end_ms - row->mark->width_ms
               : 0;
}

/* From this time on, the row's revisions existed by the clocks before and after a step. */
static int64_t sure_ms(const struct time_view_row *row)
{
    return row->end_ms + row->mark->step_s * INT64_C(1000);
}

int64_t time_view_revision_at(const struct time_view *v, int64_t time_ms)
{
    size_t at = count_before(v, time_ms, INT64_MAX);
    const struct time_mark *next = at < v->count ? v->rows[at].mark : NULL;
    int64_t revision;

    if (at == 0 || time_ms < sure_ms(&v->rows[at - 1]) ||
        time_ms > v->args.now.wall_ms + TIME_MARK_OPEN_MS)
        return 0;
    revision = v->rows[at - 1].mark->last;
    if (revision == v->args.revision || time_ms <= v->rows[at - 1].end_ms + TIME_MARK_OPEN_MS)
        return revision;
    /* It counts only if the next revision is known not to be much older than the time. */
    if (next != NULL && next->first == revision + 1 && next->width_ms != TIME_WIDTH_UNKNOWN &&
        time_ms <= v->rows[at].end_ms - next->width_ms + TIME_PRECISE_MS)
        return revision;
    return 0;
}

int64_t time_view_oldest_ms(const struct time_view *v)
{
    for (size_t i = 0; i < v->count; i++)
        if (time_view_revision_at(v, sure_ms(&v->rows[i])) != 0)
            return sure_ms(&v->rows[i]);
    return 0;
}
