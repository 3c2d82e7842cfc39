/*
 * rehearse: the service's child that does what a restore does, as far as that works without the
 * private key. It lists and plans with the code of fetch, and stores its findings.
 */
#include "archive/rehearsal/rehearse.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include "archive/plan.h"
#include "archive/rehearsal/scrub.h"
#include "lib/stream/pack.h"
#include "lib/stream/plain_file.h"
#include "lib/util/clock.h"
#include "lib/util/json_fields.h"
#include "lib/util/xmalloc.h"

enum {
    RIVAL_PERIODS = 4 * REHEARSAL_PERIODS
}; /* Every live cluster uploads something in this time. */

struct rehearsal {
    const struct arguments *args;
    bool has_archive;
    bool is_private; /* It neither reads nor writes the stored findings. */
    struct reader reader;
    struct timeline *own;
    struct findings previous, found;
};

/* ---- chains ---- */

/* What a restore reaches from one backup. */
static struct span span_from(const struct rehearsal *x, size_t backup)
{
    struct timeline view = *x->own;
    CLEANUP(spans_fini) struct spans spans = {0};

    view.backups += backup;
    view.backup_count = 1;
    if (view.head.leases.index == 0) /* The leases of its idle time are unknown. */
        view.head.until_ms = 0;
    spans = spans_of(&view);
    return spans.count > 0 ? spans.list[0] : (struct span){0};
}

/* Whether the lease logs lead from a backup to the next one, or to the head. */
static bool has_leases(const struct rehearsal *x, size_t backup)
{
    return leases_reach(x->own, backup, (uint64_t)x->found.read_index);
}

/* Whether all moments from a backup up to the next one, or up to the head, can be restored. */
static bool is_whole(const struct rehearsal *x, size_t backup)
{
    const struct timeline *t = x->own;
    int64_t goal =
        backup + 1 < t->backup_count ? t->backups[backup + 1].revision : t->head.revision;

    return t->backups[backup].bytes > 0 && span_from(x, backup).last >= goal &&
           has_leases(x, backup);
}

/* A gap before the head's base is that of a compaction, which the uploader has reported. */
static void find_losses(struct rehearsal *x)
{
    const struct timeline *t = x->own;

    for (size_t i = 0; i < t->backup_count; i++) {
        const struct backup *b = &t->backups[i];
        CLEANUP(freep) char *text = NULL;

        if (b->bytes == 0 || b->revision < t->head.base ||
            b->number < (x->previous.first_backup != 0 ? x->previous.first_backup
                                                       : x->found.newest_backup) ||
            (i + 1 < t->backup_count && b[1].revision > t->head.revision) || is_whole(x, i))
            continue;
        text = has_leases(x, i)
                   ? xasprintf("the segment with revision %" PRId64 " is missing",
                               span_from(x, i).last + 1)
                   : xasprintf("a lease log after revision %" PRId64 " is missing", b->revision);
        if (x->found.damage_ms != x->found.time_ms && !x->previous.is_broken)
            findings_note_damage(&x->found, text);
    }
}

/* Whether a restore without a moment would work. */
static bool has_newest(struct rehearsal *x)
{
    struct plan plan = {0};
    struct io_error why;

    if (!is_whole(x, x->own->backup_count - 1))
        return false;
    if (plan_make(&x->reader, &(struct moment){0}, 0, x->own->id.text, &plan, &why) == STATUS_OK)
        return true;
    findings_note_damage(&x->found, why.text);
    return false;
}

static void doubt_overlap(const struct timeline *t, const char *name, const char *other,
                          json_t *doubted)
{
    const struct receipt *a = timeline_find_receipt(t, name), *b = timeline_find_receipt(t, other);

    if (a == NULL || b == NULL || a->flaws.leader == 0 || b->flaws.leader == 0 ||
        (a->flaws.leader == b->flaws.leader && a->flaws.break_end == b->flaws.break_end))
        return;
    json_object_set_new(doubted, name, json_true());
    json_object_set_new(doubted, other, json_true());
}

/* The objects that may disagree with one that they overlap. Segments in the clear were compared. */
static json_t *find_doubted(const struct timeline *t)
{
    const struct segment_object *s = t->segments;
    const struct lease_object *l = t->leases;
    json_t *doubted = json_object();

    for (size_t i = 0; i < t->segment_count; i++)
        for (size_t k = i + 1; k < t->segment_count && s[k].first <= s[i].last; k++)
            if (name_is_encrypted(s[i].name) || name_is_encrypted(s[k].name))
                doubt_overlap(t, s[i].name, s[k].name, doubted);
    for (size_t i = 0; i < t->lease_count; i++)
        for (size_t k = i + 1; k < t->lease_count && l[k].after < l[i].last; k++)
            doubt_overlap(t, l[i].name, l[k].name, doubted);
    return doubted;
}

/* Without a receipt, nothing tells whether an encrypted object is intact, or a lease log has a break. */
static void keep_proven(struct timeline *t)
{
    json_auto_t *doubted = find_doubted(t);

    findings_apply(&(struct findings){.damaged = doubted}, t);
    DROP_OBJECTS(t->segments, t->segment_count, s, timeline_find_receipt(t, s->name) == NULL);
    DROP_OBJECTS(t->leases, t->lease_count, l, timeline_find_receipt(t, l->name) == NULL);
    for (size_t i = 0; i < t->lease_count; i++)
        t->leases[i].after =
            MAX(t->leases[i].after, timeline_find_receipt(t, t->leases[i].name)->flaws.break_end);
}

/* A restore refuses an object in the clear after an encrypted backup, unless a later one is in the clear. */
static void drop_unencrypted(struct rehearsal *x)
{
    struct timeline *t = x->own;
    size_t first = t->backup_count;

    while (first > 0 && name_is_encrypted(t->backups[first - 1].name))
        first--;
    if (first == t->backup_count)
        return;
    DROP_OBJECTS(t->segments, t->segment_count, s,
                 !name_is_encrypted(s->name) && s->last > t->backups[first].revision);
    DROP_OBJECTS(t->leases, t->lease_count, l,
                 !name_is_encrypted(l->name) && l->last > t->backups[first].raft_index);
}

/* Another member may have uploaded the same changes with their times. */
static int64_t undated_until(const struct timeline *t, const struct lease_object *l)
{
    int64_t time_ms = timeline_find_receipt(t, l->name)->flaws.undated_ms;

    for (size_t i = 0; i < t->lease_count && time_ms != 0; i++)
        if (t->leases[i].after <= l->after && t->leases[i].last >= l->last)
            time_ms = MIN(time_ms, timeline_find_receipt(t, t->leases[i].name)->flaws.undated_ms);
    return time_ms;
}

/* A restore refuses a time that it cannot resolve, or that the cluster's clock has passed twice. */
static int64_t find_undated(const struct timeline *t)
{
    int64_t time_ms = 0, peak_ms = 0;

    for (size_t i = 0; i < t->segment_count; i++) {
        const struct segment_object *s = &t->segments[i];

        time_ms = MAX(time_ms, timeline_find_receipt(t, s->name)->flaws.undated_ms);
        peak_ms = MAX(peak_ms, s->until_ms);
        if (s->until_ms != 0 && peak_ms - s->until_ms > PLAN_SETBACK_MS)
            time_ms = MAX(time_ms, peak_ms);
    }
    for (size_t i = 0; i < t->lease_count; i++)
        time_ms = MAX(time_ms, undated_until(t, &t->leases[i]));
    return time_ms;
}

static void find_range(struct rehearsal *x)
{
    const struct timeline *t = x->own;
    size_t first = t->backup_count - 1;
    const struct backup *newest = &t->backups[first];
    struct span end = has_leases(x, first)
                          ? span_from(x, first)
                          : (struct span){.last = newest->revision, .last_ms = newest->time_ms};

    if (newest->bytes == 0)
        return;
    while (first > 0 && x->has_archive && t->backups[first - 1].number >= x->found.read_backup &&
           is_whole(x, first - 1))
        first--;
    x->found.first_backup = t->backups[first].number;
    x->found.last_revision = end.last;
    x->found.last_ms = end.last_ms;
    x->found.undated_ms = find_undated(t);
}

static void judge(struct rehearsal *x)
{
    struct timeline *t = x->own;
    const struct authority_object *ca = timeline_newest_authority(t);
    size_t newest = t->backup_count - 1;
    struct findings *f = &x->found;

    f->newest_backup = t->backups[newest].number;
    find_losses(x);
    drop_unencrypted(x);
    f->is_broken = !has_newest(x);
    keep_proven(t);
    /* A backup also writes the timeline's WALs again. An uploader of release 0.3.0 records no leases
     * and writes no receipts, so none helps against that. */
    if (f->is_broken || t->wal_count == 0 || (t->head.leases.index != 0 && !is_whole(x, newest)))
        f->mends = x->previous.mends +
                   (x->previous.mends == 0 || x->previous.newest_backup != f->newest_backup);
    if (ca != NULL && (findings_condemn(f, ca->name) || timeline_find_receipt(t, ca->name) == NULL))
        snprintf(f->bad_authority.text, sizeof(f->bad_authority.text), "%s", ca->name);
    if (ca != NULL && findings_condemn(f, ca->name) && name_is_encrypted(t->backups[newest].name))
        f->is_broken = true;
    else
        find_range(x);
}

/* ---- other timelines ---- */

/* Their clocks may be wrong, so only the first rehearsal compares their times with its own. */
static void find_rival(struct rehearsal *x)
{
    const struct catalog *c = &x->reader.catalog;
    struct findings *f = &x->found;
    int64_t recent_ms = f->time_ms - RIVAL_PERIODS * (int64_t)x->args->period_ms;

    for (const struct timeline *t = c->timelines; t < c->timelines + c->count; t++) {
        int64_t last_ms = MAX(MAX(extent_of(t).last_ms, t->head.until_ms),
                              timeline_newest_note(t, NOTE_REHEARSAL).time_ms);
        int64_t known_ms = field_number(x->previous.activity, t->id.text);
        int64_t seen_ms =
            strcmp(x->previous.rival, t->id.text) == 0 ? MIN(x->previous.rival_ms, f->time_ms) : 0;

        if (t == x->own)
            continue;
        json_object_set_new(f->activity, t->id.text, json_integer(MAX(last_ms, known_ms)));
        if (x->previous.number == 0)
            known_ms = t->id.number == x->own->id.number
                           ? recent_ms
                           : MAX(recent_ms, x->own->backups[0].time_ms);
        if (last_ms > known_ms)
            seen_ms = f->time_ms;
        if (seen_ms > MAX(f->rival_ms, recent_ms)) {
            f->rival_ms = seen_ms;
            snprintf(f->rival, sizeof(f->rival), "%s", t->id.text);
        }
    }
}

/* ---- the command ---- */

/* Retention removes a backup before its segments, so this tells its work from a loss. */
static int check_retention(struct rehearsal *x, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline now = {.id = x->own->id};

    if (timeline_load_backups(x->reader.store, &now, e) != 0)
        return -1;
    for (size_t i = 0; i < x->own->backup_count; i++)
        if (i == now.backup_count || strcmp(now.backups[i].name, x->own->backups[i].name) != 0)
            return io_fail(e, IO_NOT_FOUND, "the backups have changed meanwhile");
    return 0;
}

/* IO_NOT_FOUND: another process has changed the location, and a repetition will tell.
 * IO_CORRUPT: the stored findings are no longer true, and could not be replaced. */
static int rehearse(struct rehearsal *x, const struct timeline_id *id, struct io_error *e)
{
    struct findings *f = &x->found;
    struct timeline *t;

    if (reader_open(x->args, &x->reader, e) != STATUS_OK)
        return -1;
    t = x->own = catalog_find(&x->reader.catalog, id->text);
    if (t == NULL || t->backup_count == 0)
        return io_fail(e, IO_FAILED, "a restore finds no backup of timeline %s", id->text);
    if (!x->is_private && findings_get(x->reader.store, t, &x->previous, e) != 0)
        return -1;
    f->damaged = json_object();
    f->activity = json_object();
    f->number = timeline_newest_note(t, NOTE_REHEARSAL).number + 1;
    f->damage_ms = x->previous.damage_ms;
    memcpy(f->damage, x->previous.damage, sizeof(f->damage));
    /* A listing is complete only up to the head, which was read before it. */
    DROP_OBJECTS(t->segments, t->segment_count, s,
                 t->head.revision != 0 && s->last > t->head.revision);
    if (scrub(&x->reader, t, x->is_private ? plain_file_default_dir() : x->args->state,
              &x->previous, f, e) != 0)
        return -1;
    findings_apply(f, t);
    if (f->read_index > 1 && timeline_load_indexes(x->reader.store, t, e) != 0)
        return -1;
    judge(x);
    find_rival(x);
    if (f->damage_ms != x->previous.damage_ms && check_retention(x, e) != 0)
        return -1;
    if (x->is_private || findings_put(x->reader.store, t, f, e) == 0)
        return 0;
    if (f->damage_ms != x->previous.damage_ms)
        return io_fail(e, IO_CORRUPT, "%s. That cannot be recorded: %s", f->damage, e->text);
    return -1;
}

static void rehearsal_fini(struct rehearsal *x)
{
    findings_fini(&x->previous);
    findings_fini(&x->found);
    reader_fini(&x->reader);
}

int rehearse_newest(const struct arguments *a, const struct timeline_id *id, struct io_error *e)
{
    CLEANUP(rehearsal_fini) struct rehearsal x = {
        .args = a, .is_private = true, .found.time_ms = clock_unix_ns() / 1000000};

    if (rehearse(&x, id, e) != 0)
        return -1;
    if (!x.found.is_broken && x.found.mends > 0)
        return io_fail(e, IO_FAILED, "a rehearsal cannot prove its newest state");
    return x.found.is_broken
               ? io_fail(e, IO_CORRUPT, "a rehearsal has found damage: %s", x.found.damage)
               : 0;
}

enum status command_rehearse(const struct arguments *a, struct io_error *e)
{
    struct timeline_id id;
    int has_archive, r, attempts = 3;
    int64_t time_ms;

    if (!timeline_id_parse(a->timeline, &id) ||
        sscanf(a->timeline, "%*[^/]/%18" SCNd64 "/%1d", &time_ms, &has_archive) != 2)
        return REFUSE(e, STATUS_USAGE, "invalid --timeline");
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    do {
        CLEANUP(rehearsal_fini) struct rehearsal x = {
            .args = a, .has_archive = has_archive, .found.time_ms = time_ms};

        r = rehearse(&x, &id, e);
    } while (r != 0 && e->code == IO_NOT_FOUND && --attempts > 0);
    return r == 0 ? STATUS_OK : e->code == IO_CORRUPT ? STATUS_NOT_RESTORABLE : STATUS_FAILED;
}
