/*
 * changes: the puts and deletions of a timeline, oldest first, as lib/offsite/change_stream.h.
 * Segments have them with their times, whatever the cluster has compacted. Where there is no
 * segment, the history in the next backup stands in. Revisions that neither has are reported.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/reader/heritage.h"
#include "archive/reader/lineage.h"
#include "archive/rebuild/records.h"
#include "archive/reader/replay.h"
#include "lib/offsite/change_stream.h"
#include "lib/stream/plain_file.h"
#include "lib/util/clock.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

struct changes {
    struct reader reader;
    const struct timeline *timeline;
    struct moment since, to;
    int64_t next, last;      /* the revisions that remain */
    size_t segment, backup;  /* the first ones that were not tried */
    struct scratch previous; /* the last segment that was shown */
    struct bytes previous_events;
    const struct segment_object *previous_object;
    bool has_bad_object, has_loss;
};

static void put_frame(struct change_frame frame, struct bytes record)
{
    frame.record_bytes = (uint32_t)record.len;
    fwrite(&frame, sizeof(frame), 1, stdout);
    if (record.len > 0)
        fwrite(record.data, 1, record.len, stdout);
}

static void put_change(const struct change *c, int64_t time_ms, bool is_earlier)
{
    put_frame((struct change_frame){.revision = c->revision,
                                    .time_ms = time_ms,
                                    .flags = (c->is_delete ? CHANGE_DELETES : 0) |
                                             (is_earlier ? CHANGE_IS_EARLIER : 0)},
              c->record);
}

static void skip_to(struct changes *x, int64_t revision)
{
    const struct timeline *t = x->timeline;

    if (revision <= x->next)
        return;
    if (!x->has_bad_object && (t == NULL || revision <= t->backups[0].revision)) {
        put_frame((struct change_frame){.revision = revision, .flags = CHANGE_BEGINS}, BYTES_EMPTY);
    } else {
        fprintf(stderr,
                "Warning: the location lacks the changes of revisions %" PRId64 " to %" PRId64
                ".\n",
                x->next, revision - 1);
        x->has_loss |=
            x->has_bad_object || (revision - 1 > t->head.base && x->next <= t->head.revision);
    }
    x->next = revision;
}

/* Other objects may have the same revisions, and later changes are worth showing in any case. */
static enum status pass_bad_object(struct changes *x, enum status status, const struct io_error *e)
{
    if (status != STATUS_NOT_RESTORABLE)
        return status;
    fprintf(stderr, "Warning: %s\n", e->text);
    x->has_bad_object = true;
    return STATUS_OK;
}

static enum status put_backup(struct changes *x, const char *name, int64_t last, struct io_error *e)
{
    CLEANUP(scratch_fini) struct scratch file = {.dir = plain_file_default_dir()};
    enum status status = reader_download(&x->reader, name, &file, NULL, e);
    struct base base = {0};
    struct bytes content;
    struct records r;

    if (status != STATUS_OK)
        return status;
    if (scratch_view(&file, &content, e) != 0)
        return STATUS_FAILED;
    if (base_open(content, &base, e) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s: %s", name, e->text);
    last = MIN(last, base.revision);
    skip_to(x, MIN(base.compact_revision, last + 1));
    records_init(&r, &(struct history){.base = &base});
    while (records_next(&r) && r.change.revision <= last)
        put_change(&r.change, 0, r.change.revision < x->next);
    x->next = MAX(x->next, last + 1);
    return STATUS_OK;
}

static void put_events(struct changes *x, const struct segment *s)
{
    struct pb_reader in = pb_reader(s->events);
    struct bytes event;
    struct change c;

    for (size_t i = 0; segment_next_event(&in, &event, &c) && c.revision <= x->last;) {
        int64_t time_ms;

        while (i < s->mark_count && s->marks[i].revision < c.revision)
            i++;
        time_ms = i < s->mark_count && !s->marks[i].is_arrival ? s->marks[i].time_ms : 0;
        if (x->to.time_ms != 0 && time_ms > x->to.time_ms)
            x->last = c.revision - 1;
        else
            put_change(&c, time_ms,
                       c.revision < x->next || (time_ms != 0 && time_ms <= x->since.time_ms));
    }
}

/* A clone's segment can lie among the original's. This one begins no earlier and ends later. */
static bool continues_previous(const struct changes *x, const struct segment_object *o,
                               const struct segment *s)
{
    const struct segment_object *before = x->previous_object;
    int64_t proven = o->first;

    if (before == NULL || before->last + 1 < o->first)
        return true;
    for (const struct segment_link *l = s->links; l < s->links + s->link_count; l++) {
        if (l->first < before->first)
            continue;
        if (segment_crc(x->previous_events, l->first, o->first - 1) != l->crc)
            return false;
        proven = MIN(proven, l->first);
    }
    return (proven == before->first || !timeline_is_ambiguous(x->timeline, before)) &&
           segment_crc(x->previous_events, o->first, before->last) ==
               segment_crc(s->events, o->first, before->last);
}

static enum status put_segment(struct changes *x, const struct segment_object *o,
                               struct download *d, struct io_error *e)
{
    const struct timeline *t = x->timeline;
    struct plan plan = {.timeline = t, .backup = t->backups};
    CLEANUP(segment_fini) struct segment s = {0};
    struct bytes content;
    enum status status;

    while (plan.backup + 1 < t->backups + t->backup_count && plan.backup[1].revision < o->first)
        plan.backup++;
    status = replay_view(&plan, d, &content, e);
    if (status != STATUS_OK)
        return status;
    if (segment_parse(content, t, o, &s, e) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s: %s", o->name, e->text);
    if (!continues_previous(x, o, &s)) {
        x->last = x->next - 1;
        x->has_loss = true;
        return REFUSE(
            e, STATUS_NOT_RESTORABLE,
            "%s is not proven to continue the segment before it, which may be of another history",
            o->name);
    }
    put_events(x, &s);
    scratch_fini(&x->previous);
    x->previous = d->file;
    d->file = (struct scratch){0};
    x->previous_events = s.events;
    x->previous_object = o;
    x->next = MAX(x->next, o->last + 1);
    return STATUS_OK;
}

static enum status put_segments(struct changes *x, struct io_error *e)
{
    const struct segment_object *o = &x->timeline->segments[x->segment];
    struct download list[READER_DOWNLOADS_MAX];
    size_t count = MIN(ARRAY_LEN(list), x->timeline->segment_count - x->segment);
    enum status status = STATUS_OK;

    for (size_t i = 0; i < count; i++)
        list[i] = (struct download){.name = o[i].name, .file.dir = plain_file_default_dir()};
    reader_download_all(&x->reader, list, count);
    for (size_t i = 0; i < count; i++) {
        if (status == STATUS_OK && o[i].first <= x->next && x->next <= x->last) {
            x->segment++;
            if (o[i].last >= x->next)
                status = pass_bad_object(x, put_segment(x, &o[i], &list[i], e), e);
        }
        scratch_fini(&list[i].file);
    }
    return status;
}

static enum status advance(struct changes *x, struct io_error *e)
{
    const struct timeline *t = x->timeline;
    int64_t gap_last = x->last;

    while (x->segment < t->segment_count && t->segments[x->segment].last < x->next)
        x->segment++;
    if (x->segment < t->segment_count)
        gap_last = MIN(gap_last, t->segments[x->segment].first - 1);
    if (gap_last < x->next)
        return put_segments(x, e);
    while (x->backup < t->backup_count && t->backups[x->backup].revision < x->next)
        x->backup++;
    if (x->backup < t->backup_count) {
        enum status status = put_backup(x, t->backups[x->backup].name, gap_last, e);

        x->backup += x->next <= gap_last; /* Otherwise it may fill the next gap too. */
        return pass_bad_object(x, status, e);
    }
    skip_to(x, gap_last + 1);
    return STATUS_OK;
}

/* The newest one that had begun by --to. */
static enum status choose_timeline(struct changes *x, const struct arguments *a, struct io_error *e)
{
    const struct catalog *all = &x->reader.catalog;
    const char *name = a->timeline;
    enum status status = heritage_identify(&x->reader, name != NULL, plain_file_default_dir(), e);

    if (status != STATUS_OK)
        return status;
    for (size_t i = 0; i < all->count; i++)
        if (plan_is_candidate(&x->reader, &all->timelines[i], name) &&
            (x->timeline == NULL || x->to.time_ms == 0 ||
             extent_of(&all->timelines[i]).first_ms <= x->to.time_ms))
            x->timeline = &all->timelines[i];
    if (x->timeline == NULL)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s has no backup%s", a->location,
                      name != NULL ? " in that timeline" : "");
    return lineage_refuse_competitors(&x->reader, &x->to, name, x->timeline, e);
}

/* The change that the user looks for may be in another one. */
static void name_timelines(const struct changes *x)
{
    const struct catalog *all = &x->reader.catalog;

    for (size_t i = 0; i < all->count; i++) {
        const struct timeline *t = &all->timelines[i];
        struct span extent = extent_of(t);
        CLEANUP(freep) char *text = span_text(&extent);

        fprintf(stderr, "%s --timeline %s: %s.\n", t == x->timeline ? "Reading" : "Not reading",
                t->id.text, extent.first != 0 ? text : "it has no backup");
    }
}

/* Narrows the revisions by the times in the names, so that fewer objects are read. */
static void narrow(struct changes *x)
{
    const struct timeline *t = x->timeline;

    for (size_t i = 0; i < t->segment_count && t->segments[i].until_ms <= x->since.time_ms; i++)
        if (t->segments[i].until_ms != 0)
            x->next = MAX(x->next, t->segments[i].last + 1);
    for (size_t i = 0; i < t->backup_count && t->backups[i].time_ms < x->since.time_ms; i++)
        x->next = MAX(x->next, t->backups[i].revision + 1);
    for (size_t i = 0; i < t->segment_count && x->to.time_ms != 0; i++)
        if (t->segments[i].until_ms > x->to.time_ms)
            x->last = MIN(x->last, t->segments[i].last);
    for (size_t i = 0; i < t->backup_count && x->to.time_ms != 0; i++)
        if (t->backups[i].time_ms > x->to.time_ms)
            x->last = MIN(x->last, t->backups[i].revision);
}

static enum status check_end(const struct changes *x, int64_t end, struct io_error *e)
{
    if (x->to.revision > end || x->since.revision > end + 1)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "the backups end at revision %" PRId64, end);
    return STATUS_OK;
}

static enum status put_timeline(struct changes *x, const struct arguments *a, struct io_error *e)
{
    enum status status = choose_timeline(x, a, e);

    if (status == STATUS_OK)
        status = plan_refuse_repeated(x->timeline, x->since.time_ms, "--since", e);
    if (status == STATUS_OK)
        status = plan_refuse_repeated(x->timeline, x->to.time_ms, "--to", e);
    if (status != STATUS_OK)
        return status;
    name_timelines(x);
    x->last = MIN(x->last, extent_of(x->timeline).last);
    status = check_end(x, extent_of(x->timeline).last, e);
    narrow(x);
    if (x->to.revision == 0 && x->last == extent_of(x->timeline).last &&
        timeline_end_is_unknown(x->timeline)) {
        fputs("Warning: the archive's head is lost, so its last changes may be missing too.\n",
              stderr);
        x->has_loss = true;
    }
    while (status == STATUS_OK && x->next <= x->last && ferror(stdout) == 0)
        status = advance(x, e);
    if (status == STATUS_OK && x->has_loss)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "the history is incomplete, because objects are missing or corrupt");
    return status;
}

static enum status put_file(struct changes *x, const struct arguments *a, struct io_error *e)
{
    enum status status;

    if (x->since.time_ms != 0 || x->to.time_ms != 0 || a->timeline != NULL)
        return REFUSE(e, STATUS_USAGE, "%s is one file; times and --timeline need an archive",
                      a->location);
    status = put_backup(x, x->reader.backup_name, x->last, e);
    return status == STATUS_OK ? check_end(x, x->next - 1, e) : status;
}

enum status command_changes(const struct arguments *a, struct io_error *e)
{
    int64_t now_ms = clock_unix_ns() / 1000000;
    CLEANUP(freep) char *why = NULL;
    struct changes x = {0};
    enum status status;

    if ((a->since != NULL && moment_parse(a->since, now_ms, &x.since, &why) != 0) ||
        (a->to != NULL && moment_parse(a->to, now_ms, &x.to, &why) != 0))
        return REFUSE(e, STATUS_USAGE, "%s", why);
    x.next = MAX(x.since.revision, 2); /* Revision 1 has no change. */
    x.last = x.to.revision != 0 ? x.to.revision : INT64_MAX;
    status = reader_open(a, &x.reader, e);
    if (status == STATUS_OK)
        status = x.reader.is_lone_file ? put_file(&x, a, e) : put_timeline(&x, a, e);
    scratch_fini(&x.previous);
    reader_fini(&x.reader);
    if (status == STATUS_OK && ferror(stdout) != 0)
        return REFUSE(e, STATUS_FAILED, "cannot write to standard output");
    return status;
}
