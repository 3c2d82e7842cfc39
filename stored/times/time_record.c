/* Adds, merges and drops marks. */
#include "stored/times/time_record.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum { THINNED_MS = 3600 * 1000 };

/* Far beyond any clock, and small enough for sums. */
#define TIME_MS_MAX (INT64_C(1) << 53)

void time_mark_write(struct buf *b, const struct time_mark *m, int64_t origin_ms)
{
    wire_put_i64(b, m->first);
    wire_put_i64(b, m->last);
    wire_put_i64(b, m->end_ms);
    wire_put_i64(b, m->uptime_ms - origin_ms);
    wire_put_u32(b, m->width_ms);
    wire_put_u32(b, m->step_s);
}

bool time_mark_read(struct wire_reader *r, int64_t origin_ms, struct time_mark *ret)
{
    struct time_mark m;

    m.first = wire_get_i64(r);
    m.last = wire_get_i64(r);
    m.end_ms = wire_get_i64(r);
    m.uptime_ms = wire_get_i64(r);
    m.width_ms = wire_get_u32(r);
    m.step_s = wire_get_u32(r);
    if (r->bad || m.first < 0 || m.last < m.first || m.end_ms < -TIME_MS_MAX ||
        m.end_ms > TIME_MS_MAX || m.uptime_ms < -TIME_MS_MAX || m.uptime_ms > TIME_MS_MAX)
        return false;
    m.uptime_ms += origin_ms;
    *ret = m;
    return true;
}

void time_record_fini(struct time_record *r)
{
    free(TAKE(r->marks));
    r->count = r->capacity = r->unchanged_count = 0;
}

size_t time_record_find(const struct time_record *r, int64_t revision)
{
    size_t low = 0, high = r->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (r->marks[middle].last < revision)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void touch(struct time_record *r, size_t at)
{
    r->unchanged_count = MIN(r->unchanged_count, at);
}

static void report(const struct time_record *r, const struct time_mark *m)
{
    if (r->changed != NULL)
        r->changed(r->user, m);
}

/* Replaces the marks from `from` to before `to`. */
static void splice(struct time_record *r, size_t from, size_t to, const struct time_mark *marks,
                   size_t count)
{
    size_t total = r->count - (to - from) + count;

    touch(r, total > r->capacity ? 0 : from);
    if (total > r->capacity) {
        r->capacity = total + total / 8 + 16;
        r->marks = xreallocarray(r->marks, r->capacity, sizeof(*r->marks));
    }
    if (to < r->count)
        memmove(r->marks + from + count, r->marks + to, (r->count - to) * sizeof(*r->marks));
    else
        r->open_until_ms = 0;
    if (count > 0)
        memcpy(r->marks + from, marks, count * sizeof(*marks));
    r->count = total;
}

/* Of the oldest marks, one per hour stays, because a compaction needs no more. */
static void make_room(struct time_record *r)
{
    size_t kept = 1, at = 1, wanted = TIME_MARKS_MAX - TIME_MARKS_MAX / 16;

    if (r->count <= TIME_MARKS_MAX)
        return;
    for (; at + 1 < r->count && r->count - (at - kept) > wanted; at++)
        if (r->marks[at].uptime_ms - r->marks[kept - 1].uptime_ms >= THINNED_MS)
            r->marks[kept++] = r->marks[at];
    r->thinned_revision = MAX(r->thinned_revision, r->marks[at].first - 1);
    touch(r, 0);
    splice(r, kept, at, NULL, 0);
}

static bool extend(struct time_record *r, const struct time_mark *next)
{
    struct time_mark m = r->marks[r->count - 1];
    int64_t width_ms = m.width_ms + MAX(next->end_ms - m.end_ms, 0);

    m.last = next->last;
    m.end_ms = MAX(m.end_ms, next->end_ms);
    m.uptime_ms = next->uptime_ms;
    if (time_mark_is_precise(next) ? width_ms > TIME_PRECISE_MS : time_mark_is_precise(&m))
        return false;
    m.width_ms = (uint32_t)MIN(width_ms, (int64_t)TIME_WIDTH_UNKNOWN);
    r->marks[r->count - 1] = m;
    touch(r, r->count - 1);
    return true;
}

void time_record_observe(struct time_record *r, int64_t revision, struct time_now now,
                         uint32_t width_ms)
{
    int64_t known = r->count > 0 ? r->marks[r->count - 1].last : 0;
    /* The wall time was rounded down, and must not precede the write. */
    struct time_mark m = {.last = revision,
                          .end_ms = now.wall_ms + 1,
                          .uptime_ms = now.uptime_ms,
                          .width_ms = width_ms};

    if (revision <= known)
        return; /* The log is being replayed. */
    m.first = known + 1;
    if (r->open_until_ms == 0 || now.uptime_ms >= r->open_until_ms || !extend(r, &m)) {
        splice(r, r->count, r->count, &m, 1);
        make_room(r);
        r->open_until_ms = now.uptime_ms + TIME_MARK_OPEN_MS;
    }
    report(r, &r->marks[r->count - 1]);
}

/* ---- merging ---- */

struct run {
    const struct time_mark *at, *end;
};

/* A member that was paused may take a late time for precise. The vague mark then refutes it. */
static bool improves(const struct time_mark *m, const struct time_mark *preferred)
{
    return time_mark_is_precise(m) && !time_mark_is_precise(preferred) &&
           m->end_ms - m->width_ms <= preferred->end_ms;
}

static bool covers(struct run run, int64_t revision)
{
    return run.at < run.end && run.at->first <= revision;
}

static int64_t next_first(struct run run)
{
    return run.at < run.end ? run.at->first : INT64_MAX;
}

/* The last revision for which the run says the same as for this one. */
static int64_t same_until(struct run run, int64_t revision)
{
    if (run.at == run.end)
        return INT64_MAX;
    return covers(run, revision) ? run.at->last : run.at->first - 1;
}

/* Cuts the revisions wherever a mark begins or ends, and chooses a mark for each piece. */
static size_t overlay(struct run preferred, struct run other, struct time_mark *out)
{
    const struct time_mark *previous = NULL;
    size_t count = 0;
    int64_t last = 0;

    while (preferred.at < preferred.end || other.at < other.end) {
        int64_t first = MAX(last + 1, MIN(next_first(preferred), next_first(other)));
        const struct time_mark *m = preferred.at;

        if (!covers(preferred, first) || (covers(other, first) && improves(other.at, m)))
            m = other.at;
        last = MIN(same_until(preferred, first), same_until(other, first));
        assert(first <= last);
        if (m != previous) {
            out[count] = *m;
            out[count++].first = first;
        }
        out[count - 1].last = last;
        out[count - 1].step_s = last == m->last ? m->step_s : 0;
        previous = m;
        preferred.at += covers(preferred, first) && preferred.at->last == last;
        other.at += covers(other, first) && other.at->last == last;
    }
    return count;
}

static bool are_equal(const struct time_mark *a, const struct time_mark *b, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (a[i].first != b[i].first || a[i].last != b[i].last || a[i].end_ms != b[i].end_ms ||
            a[i].width_ms != b[i].width_ms || a[i].step_s != b[i].step_s)
            return false;
    return true;
}

bool time_record_merge(struct time_record *r, const struct time_mark *marks, size_t count,
                       bool prefers_new)
{
    CLEANUP(freep) struct time_mark *merged = NULL;
    struct run old = {marks, marks}, new;
    size_t from, to, total;

    if (count == 0)
        return false;
    new = (struct run){marks, marks + count};
    from = to = time_record_find(r, marks[0].first);
    while (to < r->count && r->marks[to].first <= marks[count - 1].last)
        to++;
    if (from < to)
        old = (struct run){r->marks + from, r->marks + to};
    merged = xreallocarray(NULL, 2 * (to - from + count), sizeof(*merged));
    total = prefers_new ? overlay(new, old, merged) : overlay(old, new, merged);
    if (total == to - from && are_equal(merged, old.at, total))
        return false;
    splice(r, from, to, merged, total);
    for (size_t i = 0; i < total; i++)
        report(r, &merged[i]);
    make_room(r);
    return true;
}

/* ---- dropping and correcting ---- */

void time_record_trim(struct time_record *r, int64_t revision)
{
    if (r->count > 0 && r->marks[0].last < revision)
        splice(r, 0, time_record_find(r, revision), NULL, 0);
}

void time_record_truncate(struct time_record *r, int64_t revision)
{
    size_t kept;

    if (r->count == 0 || r->marks[r->count - 1].last <= revision)
        return;
    kept = time_record_find(r, revision + 1);
    touch(r, kept);
    if (r->marks[kept].first <= revision)
        r->marks[kept++].last = revision;
    splice(r, kept, r->count, NULL, 0);
    report(r, NULL);
}

void time_record_note_step(struct time_record *r, int64_t step_ms)
{
    struct time_mark *m;
    int64_t step_s;

    if (r->count == 0)
        return;
    m = &r->marks[r->count - 1];
    step_s = m->step_s + (step_ms + (step_ms < 0 ? -500 : 500)) / 1000;
    m->step_s = (uint32_t)MIN(MAX(step_s, 0), (int64_t)UINT32_MAX);
    r->open_until_ms = 0;
    report(r, m);
}

void time_record_correct(struct time_record *r, struct time_now since, int64_t step_ms)
{
    int64_t offset_ms = since.wall_ms - since.uptime_ms;

    for (size_t i = 0; i < r->count; i++)
        if (r->marks[i].uptime_ms > since.uptime_ms &&
            llabs(r->marks[i].end_ms - r->marks[i].uptime_ms - offset_ms) <= TIME_STEP_MS)
            r->marks[i].end_ms += step_ms;
    r->open_until_ms = 0;
    touch(r, 0);
    report(r, NULL);
}

int64_t time_record_revision_at_uptime(const struct time_record *r, int64_t uptime_ms)
{
    for (size_t i = r->count; i > 0; i--)
        if (r->marks[i - 1].uptime_ms <= uptime_ms)
            return r->marks[i - 1].last;
    return 0;
}
