/* A leader's process has one history, and both the manifest and a segment's receipts name it. */
#include "archive/join.h"

#include <inttypes.h>
#include "archive/records.h"

struct leaders {
    bool has_same;
    const struct receipt *other; /* under a leader that the manifest does not name, or NULL */
};

/* Of the segments that have the revision. */
static struct leaders find_leaders(const struct timeline *t, int64_t revision,
                                   const struct manifest *m)
{
    struct leaders found = {0};

    for (size_t i = 0; i < t->segment_count && provenance_is_known(&m->provenance); i++) {
        const struct segment_object *o = &t->segments[i];
        const struct receipt *first =
            o->first <= revision && revision <= o->last ? timeline_find_receipt(t, o->name) : NULL;

        for (const struct receipt *r = first;
             r != NULL && r < t->receipts + t->receipt_count && r->key == first->key; r++) {
            if (processes_have(&m->provenance.processes, r->flaws.leader))
                found.has_same = true;
            else
                found.other = r;
        }
    }
    return found;
}

static bool is_same(struct leaders l)
{
    return l.has_same && l.other == NULL;
}

/* The last revision that the backup's writer had found to be its own. */
static int64_t last_compared(const struct backup *b, const struct manifest *m)
{
    return m->head_revision != 0 ? MIN(m->head_revision, b->revision) : b->revision;
}

/* The receipt that causes the doubt, or NULL. The segment with the backup's revision can be lost or
 * removed. There never was one if the uploader has begun at the backup, after comparing it. */
static const struct receipt *find_doubt(const struct timeline *t, const struct backup *b,
                                        const struct manifest *m)
{
    struct leaders last = find_leaders(t, b->revision, m);
    struct leaders next = find_leaders(t, b->revision + 1, m);

    if (last_compared(b, m) == b->revision || is_same(last) || is_same(next))
        return NULL;
    return last.other != NULL ? last.other : b->revision > t->head.base ? next.other : NULL;
}

bool join_is_doubtful(const struct timeline *t, const struct backup *b, const struct manifest *m)
{
    return find_doubt(t, b, m) != NULL;
}

/* Where the segments begin that lead from the compared revision to the backup. That head can be
 * a clone's, so the segments that end there are included. */
static int64_t find_first(const struct timeline *t, const struct backup *b, int64_t compared)
{
    int64_t first = b->revision + 1;

    for (size_t i = t->segment_count; i-- > 0;)
        if (t->segments[i].last >= MAX(first - 1, compared))
            first = MIN(first, t->segments[i].first);
    return first;
}

/* The revision after the segments that touch the backup, since the next one has links to them. */
static int64_t find_last(const struct timeline *t, const struct backup *b)
{
    int64_t last = b->revision;

    for (size_t i = 0; i < t->segment_count && t->segments[i].first <= b->revision; i++)
        last = MAX(last, t->segments[i].last);
    return last + 1;
}

static enum status refuse(const struct plan *plan, const char *why, struct io_error *e)
{
    return REFUSE(e, STATUS_NOT_RESTORABLE,
                  "%s %s. Give --to %" PRId64
                  " for that backup alone, or an earlier backup as the location",
                  plan->backup->name, why, plan->backup->revision);
}

enum status join_check(struct reader *reader, const struct plan *plan, const struct base *base,
                       const struct manifest *m, const struct replay *replay, struct io_error *e)
{
    const struct timeline *t = plan->timeline;
    const struct backup *b = plan->backup;
    CLEANUP(replay_fini) struct replay earlier = {.events.dir = replay->events.dir};
    int64_t compared = last_compared(b, m), first = find_first(t, b, compared);
    struct backup before = {.name = b->name, .number = b->number, .revision = first - 1};
    struct plan whole = {
        .timeline = t, .backup = &before, .revision = MIN(find_last(t, b), replay->revision)};
    const struct receipt *doubt = find_doubt(t, b, m);
    enum status status;
    struct bytes events;

    if (replay->revision == b->revision || !replay->is_unvouched ||
        is_same(find_leaders(t, b->revision + 1, m)) || (first > b->revision && doubt == NULL))
        return STATUS_OK;
    status = replay_collect(reader, &whole, &earlier, e);
    if (earlier.is_forked)
        return status;
    /* Otherwise the restore does not depend on those segments, which may need another key. */
    if ((status == STATUS_FAILED && doubt != NULL) ||
        scratch_view(&earlier.events, &events, e) != 0)
        return STATUS_FAILED;
    /* A watch of release 0.3.0 could omit an event. A compaction keeps those of its own revision. */
    first = MAX(MAX(first, earlier.earlier_revision + 1), base->compact_revision);
    if (earlier.revision >= b->revision &&
        records_crc(base, first, b->revision) != segment_crc(events, first, b->revision))
        return refuse(plan, "disagrees with the segments, so one is of another history", e);
    if (doubt != NULL && (earlier.revision < b->revision || first > compared + 1))
        return refuse(
            plan,
            NAME(
                "cannot be compared with the segments, so one may be a clone's. If no clone has run, "
                "delete %s/receipts/%016" PRIx64 "-*",
                t->id.text, doubt->key)
                .text,
            e);
    return STATUS_OK;
}
