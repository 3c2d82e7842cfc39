/* list: what a location can restore, judged by the names and by what the last rehearsal found corrupt. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/reader/reader.h"
#include "archive/rehearsal/scrub.h"
#include "archive/format/times.h"
#include "lib/cli/ctl_text.h"
#include "lib/cli/moment.h"
#include "lib/stream/pack.h"
#include "lib/stream/plain_file.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

/* A restore does not fall back from a lost backup to an earlier one, which has earlier users. */
static struct spans restorable_spans(const struct timeline *t)
{
    struct spans all = {0};

    for (size_t first = 0, lost = 0; first < t->backup_count; first = ++lost) {
        CLEANUP(spans_fini) struct spans part = {0};
        struct timeline view = *t;

        while (lost < t->backup_count && t->backups[lost].bytes > 0)
            lost++;
        view.backups += first;
        view.backup_count = MIN(lost + 1, t->backup_count) - first;
        part = spans_of(&view);
        all.end = MAX(all.end, part.end);
        for (size_t i = 0; i < part.count; i++) {
            struct span s = part.list[i];

            if (lost < t->backup_count) {
                s.last = MIN(s.last, t->backups[lost].revision - 1);
                s.last_ms = MIN(s.last_ms, t->backups[lost].time_ms - 1);
            }
            if (s.first <= s.last)
                APPEND(all.list, all.count) = s;
        }
    }
    return all;
}

/* The last revision of an encrypted segment that no rehearsal can verify, or NULL. */
static json_t *find_unverified(const struct timeline *t)
{
    for (size_t i = t->segment_count; i-- > 0;) {
        const struct segment_object *s = &t->segments[i];

        if (s->last <= t->head.revision && name_is_encrypted(s->name) &&
            timeline_find_receipt(t, s->name) == NULL)
            return json_integer(s->last);
    }
    return NULL;
}

/* The time up to which objects lack exact times, or NULL. */
static json_t *find_undated(const struct timeline *t)
{
    int64_t time_ms = undated_time_of(t);

    return time_ms > extent_of(t).first_ms ? json_integer(time_ms) : NULL;
}

static json_t *find_repeated(const struct timeline *t)
{
    struct span s = repeated_times_of(t);

    return s.last_ms != 0 ? json_pack("{sI sI}", "first_ms", (json_int_t)s.first_ms, "last_ms",
                                      (json_int_t)s.last_ms)
                          : NULL;
}

static json_t *describe(const struct reader *r, const struct timeline *t)
{
    CLEANUP(spans_fini) struct spans spans = restorable_spans(t);
    json_t *backups = json_array(), *restorable = json_array(), *gaps = json_array();

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++)
        if (b->bytes > 0)
            json_array_append_new(
                backups,
                json_pack("{so? sI sI sI sb ss so*}", "location",
                          json_sprintf("%s/%s", store_location(r->store), b->name), "revision",
                          (json_int_t)b->revision, "time_ms", (json_int_t)b->time_ms, "bytes",
                          (json_int_t)b->bytes, "encrypted", name_is_encrypted(b->name), "reason",
                          reason_names[b->reason], "later_leases_missing",
                          !leases_reach(t, (size_t)(b - t->backups), t->head.leases.index)
                              ? json_true()
                              : NULL));
    for (size_t i = 0; i < spans.count; i++) {
        const struct span *s = &spans.list[i];
        int64_t missing = i + 1 < spans.count ? s[1].first - 1 : spans.end;

        json_array_append_new(
            restorable, json_pack("{sI sI sI sI}", "first_revision", (json_int_t)s->first,
                                  "last_revision", (json_int_t)s->last, "first_ms",
                                  (json_int_t)s->first_ms, "last_ms", (json_int_t)s->last_ms));
        if (missing > s->last)
            json_array_append_new(gaps,
                                  json_pack("{sI sI}", "first_revision", (json_int_t)s->last + 1,
                                            "last_revision", (json_int_t)missing));
    }
    return json_pack(
        "{ss so so so so so* sb so* so* so* so*}", "id", t->id.text, "cluster_id",
        json_sprintf("%" PRIx64, t->id.cluster_id), "backups", backups, "spans", restorable, "gaps",
        gaps, "ca", t->ca != 0 ? json_sprintf("%" PRIx64, t->ca) : NULL, "has_authority",
        t->authority_count > 0, "fence_revision",
        t->fence.number != 0 ? json_integer(t->fence.revision) : NULL, "unverified_revision",
        find_unverified(t), "repeated_times", find_repeated(t), "undated_ms", find_undated(t));
}

static void print_timeline(const json_t *t)
{
    json_t *item;
    size_t i;

    printf("Timeline %s\n", field_text(t, "id"));
    json_array_foreach(json_object_get(t, "spans"), i, item) {
        CLEANUP(freep) char *text = span_text(&(struct span){
            field_number(item, "first_revision"), field_number(item, "last_revision"),
            field_number(item, "first_ms"), field_number(item, "last_ms")});

        printf("  restorable: %s\n", text);
    }
    json_array_foreach(json_object_get(t, "gaps"), i, item)
        printf("  gap: revisions %" PRId64 " to %" PRId64 "\n",
               field_number(item, "first_revision"), field_number(item, "last_revision"));
    json_array_foreach(json_object_get(t, "backups"), i, item)
        if (field_flag(item, "later_leases_missing"))
            printf("  leases missing: from revision %" PRId64
                   " to the next backup, a restore may need --guess-leases\n",
                   field_number(item, "revision"));
    if (json_object_get(t, "undated_ms") != NULL)
        printf("  times missing: up to %s, a restore may need a revision instead of a time\n",
               moment_format(field_number(t, "undated_ms")).text);
    if ((item = json_object_get(t, "repeated_times")) != NULL)
        printf("  clock set back: from %s to %s, a restore may need a revision instead of a time\n",
               moment_format(field_number(item, "first_ms")).text,
               moment_format(field_number(item, "last_ms")).text);
    if (json_object_get(t, "unverified_revision") != NULL)
        printf("  unverified: segments up to revision %" PRId64
               " lack checksums, so only a restore shows whether they are intact\n",
               field_number(t, "unverified_revision"));
    if (json_object_get(t, "fence_revision") != NULL)
        printf("  fence: all up to revision %" PRId64
               " is kept until you delete %s/backups/fence-*.json\n",
               field_number(t, "fence_revision"), field_text(t, "id"));
    json_array_foreach(json_object_get(t, "backups"), i, item) {
        CLEANUP(freep) char *size = ctl_text_size((uint64_t)field_number(item, "bytes"));

        printf("  backup: revision %" PRId64 ", %s, %s%s\n    %s\n", field_number(item, "revision"),
               moment_format(field_number(item, "time_ms")).text, size,
               field_flag(item, "encrypted") ? ", encrypted" : "", field_text(item, "location"));
    }
}

/* The next rehearsal has the same share of objects until its findings are stored. So this finds what
 * any member has found but could not record, as in a full location. Returns 0 or -1. */
static int read_next_share(struct reader *r, const char *timeline, struct io_error *e)
{
    const struct timeline *t = timeline != NULL ? catalog_find(&r->catalog, timeline) : NULL;
    CLEANUP(findings_fini) struct findings previous = {0}, found = {0};

    if (t == NULL || t->backup_count == 0)
        return 0;
    if (findings_load(r->store, t, &previous, e) != 0 ||
        scrub(r, t, plain_file_default_dir(), &previous, &found, &(int64_t){0}, e) != 0)
        return -1;
    for (size_t i = 0; i < r->catalog.count; i++)
        findings_apply(&found, &r->catalog.timelines[i]);
    return 0;
}

/* Returns 0 or -1. */
static int load_damage(struct reader *r, struct io_error *e)
{
    struct timeline *all = r->catalog.timelines;

    if (findings_apply_stored(r->store, &r->catalog, e) != 0)
        return -1;
    for (size_t i = 0; i < r->catalog.count; i++)
        if (all[i].head.leases.index > 1 && timeline_load_indexes(r->store, &all[i], e) != 0)
            return -1;
    return 0;
}

enum status command_list(const struct arguments *a, struct io_error *e)
{
    CLEANUP(reader_fini) struct reader r = {0};
    enum status status = reader_open(a, &r, e);
    json_auto_t *timelines = json_array();
    bool has_authority, is_confirmed;
    struct io_error why;

    if (status != STATUS_OK)
        return status;
    if (r.catalog.count == 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s has no archive", a->location);
    is_confirmed = read_next_share(&r, a->overdue, &why) == 0;
    if (load_damage(&r, e) != 0)
        return STATUS_FAILED;
    has_authority = reader_find_authority(&r, r.catalog.timelines) != NULL;
    for (size_t i = 0; i < r.catalog.count; i++) {
        leases_skip_breaks(&r.catalog.timelines[i]);
        json_array_append_new(timelines, describe(&r, &r.catalog.timelines[i]));
    }
    if (a->json) {
        json_auto_t *all = json_pack("{sO sb sI}", "timelines", timelines, "has_authority",
                                     has_authority, "written_ms", (json_int_t)r.catalog.written_ms);

        json_dumpf(all, stdout, JSON_COMPACT);
        putchar('\n');
    }
    if (!a->json || a->adds_text) {
        for (size_t i = 0; i < r.catalog.count; i++)
            print_timeline(json_array_get(timelines, i));
        printf("The CA is %s.\n", has_authority ? "stored, encrypted" : "not stored");
    }
    if (!is_confirmed)
        return REFUSE(
            e, STATUS_FAILED,
            "the ranges above are unconfirmed, because an overdue rehearsal has failed: %s",
            why.text);
    return STATUS_OK;
}
