/*
 * Segments are read in the order of their first revisions, all of them: where they overlap, they
 * must agree, and each must follow the revisions that it has links to. A bad one is an error unless
 * others have all its revisions.
 */
#include "archive/reader/replay.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/format/segment.h"
#include "lib/stream/pack.h"
#include "lib/util/xmalloc.h"

enum { LATER_SEGMENTS_MAX = 12 };

struct start {
    int64_t revision;
    size_t offset;
};

struct progress {
    const struct plan *plan;
    struct replay *replay;
    int64_t goal;
    int64_t until_ms;    /* Up to then, no revision after the collected ones was made. */
    size_t next;         /* segment */
    struct io_error bad; /* the last bad one */
    size_t overlap;      /* the offset of an event at or before the first one of the next segment */
    struct start *starts; /* of the events that each segment has added */
    size_t start_count;
    const struct segment_object *ambiguous; /* the last one that has added revisions, or NULL */
    int64_t ambiguous_first;                /* the first of those */
};

/* Stops before the first new revision that is later than the time. */
static void take_times(struct progress *p, const struct segment *s)
{
    struct replay *r = p->replay;
    int64_t previous = r->revision;

    for (const struct time_mark *m = s->marks; m < s->marks + s->mark_count; m++) {
        if (m->revision <= previous || previous >= p->goal)
            continue;
        if (p->plan->time_ms != 0 && m->time_ms > p->plan->time_ms) {
            p->goal = previous;
            r->is_rough = m->is_arrival;
            return;
        }
        r->time_ms = m->time_ms;
        r->is_arrival = m->is_arrival;
        previous = m->revision;
    }
}

/* Compares the events that are collected already, and leaves `in` after them. */
static int compare_overlap(struct progress *p, struct pb_reader *in, int64_t first,
                           struct io_error *e)
{
    struct bytes all, event, known;
    struct pb_reader old, ahead;
    struct change c, same;
    int64_t last = 0;

    if (scratch_view(&p->replay->events, &all, e) != 0)
        return -1;
    old = ahead = pb_reader(bytes_of(all.data + p->overlap, all.len - p->overlap));
    while (segment_next_event(&ahead, &known, &same) && same.revision < first)
        old = ahead;
    p->overlap = (size_t)(old.pos - all.data);
    for (ahead = *in; segment_next_event(&ahead, &event, &c) && c.revision <= p->replay->revision;
         *in = ahead) {
        if (c.revision <= p->plan->backup->revision)
            continue;
        last = c.revision;
        if (!segment_next_event(&old, &known, &same) || !bytes_eq(known, event))
            return io_fail(e, IO_CORRUPT, "about revision %" PRId64, last);
    }
    if (segment_next_event(&old, &known, &same) && same.revision == last)
        return io_fail(e, IO_CORRUPT, "about revision %" PRId64, last);
    return 0;
}

/* A clone's segment can take the place of the original's, if that has the same name or is lost. */
static enum status check_links(struct progress *p, const struct segment_object *object,
                               const struct segment *s, struct io_error *e)
{
    int64_t proven = object->first;

    for (const struct segment_link *l = s->links; l < s->links + s->link_count; l++) {
        size_t i = p->start_count - 1;
        struct bytes all;

        if (l->first <= p->plan->backup->revision || l->first >= object->first)
            continue;
        if (scratch_view(&p->replay->events, &all, e) != 0)
            return STATUS_FAILED;
        while (p->starts[i].revision > l->first)
            i--;
        all = bytes_of(all.data + p->starts[i].offset, all.len - p->starts[i].offset);
        if (segment_crc(all, l->first, object->first - 1) != l->crc)
            return REFUSE(
                e, STATUS_NOT_RESTORABLE,
                "%s does not continue the revisions before it, so one is of another history. "
                "Restorable with --to: revisions up to %" PRId64,
                object->name, l->first - 1);
        proven = MIN(proven, l->first);
    }
    if (p->ambiguous != NULL && MIN(object->last, p->goal) > p->replay->revision &&
        proven > p->ambiguous_first)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "%s is not proven to continue the segment before it, which a clone may have "
                      "replaced. Restorable with --to: revisions up to %" PRId64
                      ". If no clone has run, delete %s/receipts/%016" PRIx64 "-*",
                      object->name, p->ambiguous_first - 1, p->plan->timeline->id.text,
                      receipt_key(p->ambiguous->name));
    return STATUS_OK;
}

static enum status take_segment(struct progress *p, const struct segment_object *object,
                                const struct segment *s, struct io_error *e)
{
    struct replay *r = p->replay;
    struct pb_reader in = pb_reader(s->events);
    int64_t after = r->revision;
    struct bytes event;
    struct change c;

    if (object->first <= after && after > p->plan->backup->revision &&
        compare_overlap(p, &in, object->first, e) != 0)
        return e->code != IO_CORRUPT
                   ? STATUS_FAILED
                   : REFUSE(e, STATUS_NOT_RESTORABLE,
                            "%s disagrees with another segment %s, so one is of another history. "
                            "Restorable with --to: revisions up to %" PRId64,
                            object->name, e->text,
                            MAX(object->first - 1, p->plan->backup->revision));
    take_times(p, s);
    APPEND(p->starts, p->start_count) = (struct start){after + 1, scratch_size(&r->events)};
    while (segment_next_event(&in, &event, &c) && c.revision <= p->goal) {
        if (c.revision <= after)
            continue;
        segment_put_event(&r->events.pending, event);
        if (scratch_spill(&r->events, e) != 0)
            return STATUS_FAILED;
        r->revision = c.revision;
    }
    if (r->revision > after) {
        p->ambiguous = timeline_is_ambiguous(p->plan->timeline, object) ? object : NULL;
        p->ambiguous_first = after + 1;
        r->lease_index = s->lease_index;
        r->lease_until_ms = s->lease_index != 0 ? object->until_ms : 0;
    }
    if (s->lease_index == 0) {
        r->earlier_revision = MAX(r->earlier_revision, MIN(r->revision, object->last));
        r->earlier_until_ms = MAX(r->earlier_until_ms, object->until_ms);
    }
    ttls_add_segment(&r->ttls, p->plan->timeline, object, s);
    if (object->last == r->revision)
        p->until_ms = MAX(p->until_ms, object->until_ms);
    if (object->last <= p->goal)
        r->compact_revision = MAX(r->compact_revision, MIN(s->compact_revision, object->last));
    return STATUS_OK;
}

/* Anybody who can write to the location could have made an object that is in the clear. */
static void check_encryption(const struct plan *plan, struct download *d)
{
    const struct timeline *t = plan->timeline;

    if (d->status != STATUS_OK || name_is_encrypted(d->name) ||
        !name_is_encrypted(plan->backup->name))
        return;
    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++)
        if (b->number > plan->backup->number && !name_is_encrypted(b->name)) {
            fprintf(stderr, "Warning: %s is not encrypted, nor is a later backup.\n", d->name);
            return;
        }
    d->status = REFUSE(&d->error, STATUS_NOT_RESTORABLE,
                       "%s is not encrypted, but its backup is. If a member wrote it while the "
                       "settings changed, encrypt it with age and add .age to its name",
                       d->name);
}

enum status replay_view(const struct plan *plan, struct download *d, struct bytes *ret,
                        struct io_error *e)
{
    check_encryption(plan, d);
    if (d->status != STATUS_OK) {
        *e = d->error;
        return d->status;
    }
    return scratch_view(&d->file, ret, e) == 0 ? STATUS_OK : STATUS_FAILED;
}

static enum status open_segment(const struct plan *plan, const struct segment_object *object,
                                struct download *d, struct segment *ret, struct io_error *e)
{
    struct bytes content;
    enum status status = replay_view(plan, d, &content, e);

    if (status == STATUS_OK && segment_parse(content, plan->timeline, object, ret, e) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s: %s", object->name, e->text);
    return status;
}

/* Only notes a bad segment, since a later one may have its revisions. */
static enum status take_download(struct progress *p, const struct segment_object *object,
                                 struct download *d, struct io_error *e)
{
    CLEANUP(segment_fini) struct segment s = {0};
    enum status status;

    if (object->first > MIN(p->replay->revision + 1, p->goal))
        return STATUS_OK;
    status = open_segment(p->plan, object, d, &s, e);
    if (status == STATUS_OK) {
        status = check_links(p, object, &s, e);
        return status == STATUS_OK ? take_segment(p, object, &s, e) : status;
    }
    if (status != STATUS_NOT_RESTORABLE)
        return status;
    if (p->bad.code != IO_OK)
        fprintf(stderr, "Warning: %s\n", p->bad.text);
    p->bad = *e;
    return STATUS_OK;
}

static bool has_more(const struct progress *p, int64_t reached)
{
    const struct timeline *t = p->plan->timeline;

    return p->next < t->segment_count && t->segments[p->next].first <= MIN(reached + 1, p->goal);
}

static enum status take_batch(struct progress *p, struct reader *reader, struct io_error *e)
{
    const struct segment_object *objects[READER_DOWNLOADS_MAX];
    struct download list[READER_DOWNLOADS_MAX];
    enum status status = STATUS_OK;
    size_t count = 0;

    while (count < READER_DOWNLOADS_MAX && has_more(p, p->goal)) {
        const struct segment_object *o = &p->plan->timeline->segments[p->next++];

        if (MIN(o->last, p->goal) <= p->plan->backup->revision || o->last < o->first)
            continue;
        objects[count] = o;
        list[count++] = (struct download){.name = o->name, .file.dir = p->replay->events.dir};
    }
    reader_download_all(reader, list, count);
    for (size_t i = 0; i < count; i++) {
        if (status == STATUS_OK)
            status = take_download(p, objects[i], &list[i], e);
        scratch_fini(&list[i].file);
    }
    return status;
}

enum status replay_collect(struct reader *reader, const struct plan *plan, struct replay *ret,
                           struct io_error *e)
{
    struct progress p = {
        .plan = plan, .replay = ret, .goal = plan->revision, .until_ms = plan->backup->time_ms};
    enum status status = STATUS_OK;

    ret->revision = plan->backup->revision;
    ret->time_ms = plan->backup->time_ms;
    while (status == STATUS_OK && has_more(&p, ret->revision))
        status = take_batch(&p, reader, e);
    free(p.starts);
    if (status != STATUS_OK)
        return status;
    if (ret->revision < p.goal && plan->time_ms != 0 && plan->time_ms <= p.until_ms)
        return STATUS_OK; /* The bad segment is all after the moment. */
    if (ret->revision < p.goal)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "%s. The last restorable point before that is revision %" PRId64
                      ", made by %s: use --to %" PRId64 "%s",
                      p.bad.text, ret->revision, moment_format(ret->time_ms).text, ret->revision,
                      plan->timeline_flag.text);
    if (p.bad.code != IO_OK)
        fprintf(stderr, "Warning: %s. Other segments have its revisions.\n", p.bad.text);
    return STATUS_OK;
}

static enum status take_later(struct reader *reader, const struct plan *plan,
                              const struct segment_object *object, struct replay *r,
                              struct io_error *e)
{
    struct download d = {.name = object->name, .file.dir = r->events.dir};
    CLEANUP(segment_fini) struct segment s = {0};
    enum status status;
    struct bytes event;
    struct change c;

    reader_download_all(reader, &d, 1);
    status = open_segment(plan, object, &d, &s, e);
    for (struct pb_reader in = pb_reader(s.events);
         status == STATUS_OK && segment_next_event(&in, &event, &c);) {
        if (c.revision > r->later_revision)
            segment_put_event(&r->later_events.pending, event);
        if (scratch_spill(&r->later_events, e) != 0)
            status = STATUS_FAILED;
    }
    if (status == STATUS_OK) {
        ttls_add_segment(&r->ttls, plan->timeline, object, &s);
        r->later_revision = object->last;
    }
    scratch_fini(&d.file);
    return status;
}

/* A corrupt segment only proves nothing. A failed request is an error, or hosts could guess differently. */
enum status replay_read_on(struct reader *reader, const struct plan *plan, struct replay *r,
                           struct io_error *e)
{
    const struct timeline *t = plan->timeline;
    size_t count = 0;

    r->later_events.dir = r->events.dir;
    r->later_revision = r->revision;
    for (size_t i = 0; r->ttls.by_id.count > 0 && i < t->segment_count; i++) {
        const struct segment_object *o = &t->segments[i];

        if (o->last <= r->later_revision)
            continue;
        if (o->first > r->later_revision + 1 || count++ == LATER_SEGMENTS_MAX ||
            ttls_read_by(&r->ttls, r->later_revision) >= r->revision)
            break;
        if (take_later(reader, plan, o, r, e) == STATUS_FAILED)
            return STATUS_FAILED;
    }
    return STATUS_OK;
}

void replay_fini(struct replay *p)
{
    scratch_fini(&p->events);
    scratch_fini(&p->later_events);
    ttls_fini(&p->ttls);
}
