/*
 * Neither a loss nor a wrong clock may make another cluster look like a predecessor or a successor.
 * So a timeline's markers name the first one of its cluster, and those that it has seen uploading.
 */
#include "archive/reader/lineage.h"

#include <stdio.h>
#include "archive/format/findings.h"
#include "lib/proto/recovery.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

static bool is_given_up(const struct timeline *t)
{
    return t->is_pruned && timeline_newest_backup(t) == NULL && t->segment_count == 0;
}

bool lineage_counts(const struct reader *r, const struct timeline *t, const char *name)
{
    return !is_given_up(t) && (name == NULL || timeline_is_named(t, name)) &&
           (r->backup_name == NULL || starts_with(r->backup_name, t->id.text));
}

void lineage_put_choice(struct buf *choices, const struct timeline *t)
{
    struct span extent = extent_of(t);
    CLEANUP(freep) char *text = span_text(&extent);

    buf_appendf(choices, "\n  --timeline %s: %s", t->id.text,
                extent.first != 0 ? text : "it has no backup");
}

static bool has_namesake(const struct catalog *c, const struct timeline *of)
{
    for (const struct timeline *t = c->timelines; t < c->timelines + c->count; t++)
        if (t != of && t->id.number == of->id.number && !is_given_up(t))
            return true;
    return false;
}

static void widen(struct span *s, int64_t time_ms)
{
    if (time_ms == 0)
        return;
    s->first_ms = s->first_ms != 0 ? MIN(s->first_ms, time_ms) : time_ms;
    s->last_ms = MAX(s->last_ms, time_ms);
}

/* When it was written, by all that is left of it. A loss shortens only what can be restored. */
static struct span lifetime_of(const struct timeline *t)
{
    struct span extent = extent_of(t), life = extent;

    widen(&life, t->head.until_ms);
    widen(&life, t->witnessed_ms);
    widen(&life, timeline_newest_note(t, NOTE_REHEARSAL).time_ms);
    if (t->segment_count > 0) {
        widen(&life, t->segments[0].until_ms);
        widen(&life, t->segments[t->segment_count - 1].until_ms);
    }
    for (size_t i = 0; i < t->backup_count; i++)
        if (t->backups[i].bytes == 0)
            widen(&life, t->backups[i].time_ms);
    for (size_t i = 0; i < t->unverified_count; i++)
        widen(&life, t->unverified[i].time_ms);
    life.last_ms = timeline_end_is_unknown(t)
                       ? INT64_MAX
                       : MAX(extent.last_ms, timeline_cap_time(t, life.last_ms));
    return life;
}

struct comparison {
    const struct reader *reader;
    const char *name;
    const struct span *lifetimes; /* one for each timeline */
};

/* Why the operator may mean the other one's cluster, or NULL. */
static const char *why_competitor(const struct comparison *x, const struct timeline *chosen,
                                  const struct timeline *other, const struct moment *to)
{
    const struct catalog *c = &x->reader->catalog;
    const struct timeline *earlier = MIN(chosen, other), *later = MAX(chosen, other);
    int64_t end_ms = x->lifetimes[earlier - c->timelines].last_ms;
    int64_t start_ms = x->lifetimes[later - c->timelines].first_ms;

    if (strcmp(other->origin.text, chosen->origin.text) != 0 ||
        (other->id.number <= chosen->id.number && has_namesake(c, other)))
        return "were begun independently";
    if (to->time_ms != 0 && other == later && to->time_ms < start_ms)
        return NULL;
    if (timeline_has_seen(chosen, other) || timeline_has_seen(other, chosen))
        return "were written at the same time";
    if (start_ms != 0 && end_ms - start_ms > LAYOUT_TIME_ERROR_MS)
        return end_ms == INT64_MAX ? "may have been written at the same time"
                                   : "were written at the same time";
    /* A CA that was not stored had to be replaced. */
    return cas_differ(chosen, other) && earlier->authority_count > 0 ? "have unrelated CAs" : NULL;
}

/* The chosen one may continue a competitor, so its predecessors' competitors are its own. */
static const char *why_competitor_of_line(const struct comparison *x, const struct timeline *chosen,
                                          const struct timeline *other, const struct moment *to)
{
    const char *why = other != chosen ? why_competitor(x, chosen, other, to) : NULL;

    for (const struct timeline *t = x->reader->catalog.timelines;
         t < chosen && other < chosen && why == NULL; t++)
        if (t != other && lineage_counts(x->reader, t, x->name))
            why = why_competitor(x, t, other, &(struct moment){0});
    return why;
}

enum status lineage_refuse_competitors(const struct reader *r, const struct moment *to,
                                       const char *name, const struct timeline *chosen,
                                       struct io_error *e)
{
    CLEANUP(buf_fini) struct buf choices = BUF_INIT;
    CLEANUP(freep) struct span *lifetimes = xcalloc(r->catalog.count, sizeof(*lifetimes));
    const struct comparison x = {r, name, lifetimes};
    const char *reason = NULL;

    for (size_t i = 0; i < r->catalog.count; i++)
        lifetimes[i] = lifetime_of(&r->catalog.timelines[i]);
    for (size_t i = r->catalog.count; i-- > 0;) {
        const struct timeline *t = &r->catalog.timelines[i];
        const char *why;

        if (!lineage_counts(r, t, name))
            continue;
        why = why_competitor_of_line(&x, chosen, t, to);
        if (t >= chosen || why != NULL)
            lineage_put_choice(&choices, t);
        reason = why != NULL ? why : reason;
    }
    if (reason == NULL)
        return STATUS_OK;
    return REFUSE(
        e, STATUS_NOT_RESTORABLE,
        "several timelines %s, so they may be of different clusters. This lasts until the stray ones are pruned. Choose one:%.*s",
        reason, (int)choices.len, (const char *)choices.data);
}

static bool shares_wal(const struct timeline *a, const struct timeline *b)
{
    for (size_t i = 0; i < a->wal_count; i++)
        if (timeline_has_wal(b, a->wals[i]))
            return true;
    return false;
}

/* A new cluster or an old disk can pass the earlier revisions before its first backup. But only a
 * restore and a rescue begin an incarnation. */
static bool began_by_accident(const struct timeline *t, const struct timeline *earlier)
{
    return t->id.incarnation == 0 ||
           (t->id.incarnation == earlier->id.incarnation && shares_wal(t, earlier));
}

static bool may_lack_data(const struct timeline *t, const struct timeline *earlier)
{
    return extent_of(t).first < extent_of(earlier).last || began_by_accident(t, earlier);
}

bool lineage_has_accident(const struct reader *r, const char *name, const struct timeline *chosen)
{
    for (const struct timeline *earlier = r->catalog.timelines; earlier < chosen; earlier++)
        for (const struct timeline *t = earlier + 1; t <= chosen; t++)
            if (lineage_counts(r, earlier, name) && timeline_newest_backup(earlier) != NULL &&
                timeline_newest_backup(t) != NULL && began_by_accident(t, earlier))
                return true;
    return false;
}

/* Whether the chosen one, or one between them, has gone back from an earlier one. */
static bool is_left_behind(const struct timeline *earlier, const struct timeline *chosen)
{
    for (const struct timeline *t = earlier + 1; t <= chosen; t++)
        if (timeline_newest_backup(t) != NULL && may_lack_data(t, earlier))
            return true;
    return false;
}

/* A restore or rescue raises the revision, which hides how much of the earlier one it has kept. */
static bool has_jumped(const struct timeline *earlier, const struct timeline *chosen)
{
    for (const struct timeline *t = earlier + 1; t <= chosen; t++)
        if (timeline_newest_backup(t) != NULL &&
            extent_of(t).first - extent_of(earlier).last >= PROTO_RECOVERY_JUMP_MIN)
            return true;
    return false;
}

/* Whether the one that was removed may have been the original. The latest timeline is trusted if
 * its competitor began later, or if the operator has chosen against that competitor by pruning it. */
static bool has_removed_competitor(const struct catalog *c, const struct timeline *t)
{
    bool is_latest = t == c->timelines + c->count - 1;

    if (t->has_pruned_competitor)
        return !is_latest;
    for (size_t i = 0; i < t->competitor_count; i++)
        if (catalog_find(c, t->competitors[i].text) == NULL &&
            (!is_latest || t->competitors[i].number <= t->id.number))
            return true;
    return false;
}

/* Whether it has run for so long that an earlier one would have uploaded meanwhile. Once retention has
 * removed its beginning, the end of that one stands in for it. */
static bool has_outlasted(const struct timeline *t, const struct timeline *earlier,
                          uint64_t period_ms)
{
    struct span life = lifetime_of(t);

    if (timeline_newest_backup(t) == NULL)
        return false;
    if (t->backups[0].number > 1)
        life.first_ms = MIN(life.first_ms, lifetime_of(earlier).last_ms);
    return life.last_ms != INT64_MAX &&
           life.last_ms - life.first_ms >= COMPETITOR_PERIODS * (int64_t)period_ms;
}

/* Until the original uploads again, a drill that resumes the backups looks like its successor. */
static bool may_be_live(const struct timeline *earlier, const struct timeline *chosen,
                        uint64_t period_ms)
{
    for (const struct timeline *t = earlier + 1; t <= chosen; t++)
        if (has_outlasted(t, earlier, period_ms))
            return false;
    return true;
}

/* Release 0.3.0 does not rehearse, and keeps only the head of an archive current. */
static bool is_silent_when_idle(const struct timeline *t)
{
    return t->note_count == 0 && t->receipt_count == 0 &&
           t->head.until_ms < timeline_newest_backup(t)->time_ms;
}

/* None of this is a refusal. The manual of release 0.3.0 has old timelines deleted by hand, and a
 * cluster that went back may have been in use ever since. */
void lineage_warn(const struct reader *r, const struct moment *to, const char *name,
                  const struct timeline *chosen, uint64_t period_ms)
{
    CLEANUP(buf_fini) struct buf choices = BUF_INIT;
    CLEANUP(buf_fini) struct buf originals = BUF_INIT;

    if (name == NULL && has_removed_competitor(&r->catalog, chosen))
        fprintf(stderr,
                "Warning: timeline %s was written at the same time as one that has been removed. "
                "Check that it is the original, and not a copy for a test.\n",
                chosen->id.text);
    for (const struct timeline *t = r->catalog.timelines; t < chosen; t++) {
        if (!lineage_counts(r, t, name))
            continue;
        if (t->fence_count > 0)
            fprintf(
                stderr,
                "Warning: the earlier timeline %s has a fence, so this state may descend from a disk that was "
                "rolled back or cloned. \"conclave backup\" lists the state before the fence.\n",
                t->id.text);
        if (timeline_newest_backup(t) == NULL)
            fprintf(
                stderr,
                "Warning: the earlier timeline %s has no backup, and was not pruned. Check that "
                "timeline %s is its successor, and not a copy for a test.\n",
                t->id.text, chosen->id.text);
        else if (is_left_behind(t, chosen))
            lineage_put_choice(&choices, t);
        else if (may_be_live(t, chosen, period_ms))
            lineage_put_choice(&originals, t);
        else if (is_silent_when_idle(t))
            fprintf(
                stderr,
                "Warning: the earlier timeline %s does not show whether its cluster still runs. Check that "
                "timeline %s is its successor, and not a copy for a test.\n",
                t->id.text, chosen->id.text);
        if (timeline_newest_backup(t) != NULL && !is_left_behind(t, chosen) &&
            has_jumped(t, chosen))
            lineage_put_choice(&choices, t);
    }
    for (const struct timeline *t = chosen + 1; t < r->catalog.timelines + r->catalog.count; t++)
        if (to->revision != 0 && to->revision <= extent_of(t).last && lineage_counts(r, t, name))
            fprintf(
                stderr,
                "Warning: the later timeline %s cannot restore that revision, and may have had other data in it. "
                "Check the revision's time above.\n",
                t->id.text);
    if (originals.len > 0)
        fprintf(
            stderr,
            "Warning: timeline %s has not run long enough to show that the cluster before it has stopped. If it "
            "is a copy for a test, use:%.*s\n",
            chosen->id.text, (int)originals.len, (const char *)originals.data);
    if (choices.len > 0)
        fprintf(
            stderr,
            "Warning: timeline %s may not continue from the end of an earlier one, as after a wipe, a rollback or "
            "a restore of an earlier moment. If that was a mistake, use:%.*s\n",
            chosen->id.text, (int)choices.len, (const char *)choices.data);
}
