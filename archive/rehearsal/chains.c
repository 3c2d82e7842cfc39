/* Follows the segments and lease logs from each backup, to find losses and the restorable range. */
#include <inttypes.h>
#include <stdio.h>
#include "archive/reader/plan.h"
#include "archive/rehearsal/rehearse_internal.h"
#include "archive/format/times.h"
#include "lib/stream/pack.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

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

static void mark_unproven_overlap(const struct timeline *t, const char *name, const char *other,
                                  json_t *unproven)
{
    const struct receipt *a = timeline_find_receipt(t, name), *b = timeline_find_receipt(t, other);

    if (a == NULL || b == NULL || a->flaws.leader == 0 || b->flaws.leader == 0 ||
        (a->flaws.leader == b->flaws.leader && a->flaws.break_end == b->flaws.break_end))
        return;
    json_object_set_new(unproven, name, json_true());
    json_object_set_new(unproven, other, json_true());
}

/* The objects that may disagree with one that they overlap or replace. Overlapping segments in the clear
 * were compared. */
static json_t *find_unproven(const struct timeline *t)
{
    const struct segment_object *s = t->segments;
    const struct lease_object *l = t->leases;
    json_t *unproven = json_object();

    for (size_t i = 0; i < t->segment_count; i++) {
        if (timeline_is_ambiguous(t, &s[i]))
            json_object_set_new(unproven, s[i].name, json_true());
        for (size_t k = i + 1; k < t->segment_count && s[k].first <= s[i].last; k++)
            if (name_is_encrypted(s[i].name) || name_is_encrypted(s[k].name))
                mark_unproven_overlap(t, s[i].name, s[k].name, unproven);
    }
    for (size_t i = 0; i < t->lease_count; i++)
        for (size_t k = i + 1; k < t->lease_count && l[k].after < l[i].last; k++)
            mark_unproven_overlap(t, l[i].name, l[k].name, unproven);
    return unproven;
}

/* Without a receipt, nothing tells whether an encrypted object is intact, or a lease log has a break. */
static void keep_proven(struct timeline *t)
{
    json_auto_t *unproven = find_unproven(t);

    findings_apply(&(struct findings){.damaged = unproven}, t);
    DROP_OBJECTS(t->segments, t->segment_count, s, timeline_find_receipt(t, s->name) == NULL);
    DROP_OBJECTS(t->leases, t->lease_count, l, timeline_find_receipt(t, l->name) == NULL);
    leases_skip_breaks(t);
}

/* A restore refuses an object in the clear after an encrypted backup, unless a later one is in the clear. */
static void drop_unencrypted(struct rehearsal *x)
{
    struct timeline *t = x->own;
    size_t first = t->backup_count, count = t->segment_count + t->lease_count;

    while (first > 0 && name_is_encrypted(t->backups[first - 1].name))
        first--;
    if (first == t->backup_count)
        return;
    DROP_OBJECTS(t->segments, t->segment_count, s,
                 !name_is_encrypted(s->name) && s->last > t->backups[first].revision);
    DROP_OBJECTS(t->leases, t->lease_count, l,
                 !name_is_encrypted(l->name) && l->last > t->backups[first].raft_index);
    if (t->segment_count + t->lease_count < count && !x->previous.is_broken &&
        !is_whole(x, t->backup_count - 1))
        findings_note_damage(&x->found, "a member has uploaded changes without encryption");
}

static void find_range(struct rehearsal *x)
{
    const struct timeline *t = x->own;
    int64_t now_ms = x->found.time_ms + (int64_t)(clock_monotonic_ms() - x->began_ms);
    size_t first = t->backup_count - 1;
    const struct backup *newest = &t->backups[first];
    struct span end = has_leases(x, first) && newest->number > x->unjoined
                          ? span_from(x, first)
                          : (struct span){.last = newest->revision, .last_ms = newest->time_ms};

    if (newest->bytes == 0)
        return;
    while (first > 0 && x->has_archive && t->backups[first - 1].number >= x->found.read_backup &&
           t->backups[first - 1].number > x->unjoined && is_whole(x, first - 1))
        first--;
    x->found.first_backup = t->backups[first].number;
    x->found.last_revision = end.last;
    x->found.last_ms = end.last_ms;
    x->found.undated_ms = MAX(undated_time_of(t), repeated_times_of(t).last_ms);
    if (end.last_ms - now_ms > LAYOUT_SETBACK_MS) /* It lies in the future now. */
        x->found.undated_ms = MAX(x->found.undated_ms, end.last_ms + LAYOUT_SETBACK_MS);
}

void rehearsal_judge_chains(struct rehearsal *x)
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
    /* A backup also writes the timeline's WALs again. A head without leases is absent or of 0.3.0,
     * whose objects have no receipts, so their lack asks for no backup. */
    if (f->is_broken || t->wal_count == 0 || f->newest_backup <= x->unjoined ||
        (t->head.leases.index != 0 && !is_whole(x, newest)))
        f->mends = x->previous.mends +
                   (x->previous.mends == 0 || x->previous.newest_backup != f->newest_backup);
    if (ca != NULL && (findings_condemn(f, ca->name) || timeline_find_receipt(t, ca->name) == NULL))
        snprintf(f->bad_authority.text, sizeof(f->bad_authority.text), "%s", ca->name);
    if (ca != NULL && findings_condemn(f, ca->name) && name_is_encrypted(t->backups[newest].name))
        f->is_broken = true;
    else
        find_range(x);
}
