/* Nothing is approximated: a moment that no span has is refused, with the spans next to it. */
#include "archive/reader/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/reader/lineage.h"
#include "archive/format/times.h"
#include "lib/util/xmalloc.h"

static bool span_has(const struct span *s, const struct moment *to)
{
    return to->time_ms != 0 ? s->first_ms <= to->time_ms && to->time_ms <= s->last_ms
                            : s->first <= to->revision && to->revision <= s->last;
}

static bool span_begins_by(const struct span *s, const struct moment *to)
{
    return to->time_ms != 0 ? s->first_ms <= to->time_ms : s->first <= to->revision;
}

bool plan_is_candidate(const struct reader *r, const struct timeline *t, const char *name)
{
    return timeline_newest_backup(t) != NULL && lineage_counts(r, t, name);
}

static enum status choose_timeline(const struct reader *r, const struct moment *to,
                                   const char *name, const struct timeline **ret,
                                   struct io_error *e)
{
    bool is_newest = to->revision == 0 && to->time_ms == 0;
    CLEANUP(buf_fini) struct buf choices = BUF_INIT;
    const struct timeline *nearest = NULL;
    struct span latest = {0};
    size_t matches = 0;

    /* The newest timeline is the present, unless an older one has outlived it. */
    for (size_t i = r->catalog.count; i-- > 0;) {
        const struct timeline *t = &r->catalog.timelines[i];
        struct span extent = extent_of(t);

        if (!plan_is_candidate(r, t, name))
            continue;
        if (nearest == NULL || !span_begins_by(&latest, to))
            nearest = t;
        if (is_newest ? matches == 0 || extent.last_ms > latest.last_ms : span_has(&extent, to)) {
            lineage_put_choice(&choices, t);
            matches++;
            *ret = t;
        }
        if (is_newest ? matches == 1 && *ret == t : nearest == t)
            latest = extent;
    }
    if (nearest == NULL)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s has no backup%s%s", store_location(r->store),
                      name != NULL ? " in timeline " : "", name != NULL ? name : "");
    if (matches > 1)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s. Choose one:%.*s",
                      is_newest ? "an earlier timeline has outlived the latest one"
                                : "several timelines have that moment, and their data may differ",
                      (int)choices.len, (const char *)choices.data);
    if (matches == 0)
        *ret = nearest;
    return lineage_refuse_competitors(r, to, name, *ret, e);
}

/* A segment that was closed without a quorum repeats the time of what precedes it. */
static bool ends_undated(const struct timeline *t, const struct span *s)
{
    if (t->head.revision == s->last && t->head.made_ms != 0 && t->head.made_ms <= t->head.until_ms)
        return false;
    if (timeline_newest_backup(t)->revision == s->last)
        return false;
    for (size_t i = 0; i < t->segment_count; i++)
        if (t->segments[i].last == s->last && t->segments[i].until_ms >= t->head.until_ms)
            return true;
    return false;
}

static enum status refuse_moment(const struct plan *p, const struct spans *all,
                                 const struct moment *to, struct io_error *e)
{
    CLEANUP(freep) char *moment = to->time_ms != 0 ? xstrdup(moment_format(to->time_ms).text)
                                                   : xasprintf("revision %" PRId64, to->revision);
    CLEANUP(freep) char *before = NULL;
    CLEANUP(freep) char *after = NULL;
    const struct timeline *t = p->timeline;
    const struct span *s = NULL;
    int64_t missing = all->end;

    for (size_t i = 0; i < all->count; i++)
        if (span_begins_by(&all->list[i], to))
            s = &all->list[i];
    before = span_text(s != NULL ? s : all->list);
    if (s == NULL)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "%s is before the oldest backup of timeline %s. Restorable: %s", moment,
                      t->id.text, before);
    if (s + 1 < all->list + all->count) {
        after = span_text(s + 1);
        missing = s[1].first - 1;
    }
    if (after == NULL && missing == s->last && ends_undated(t, s))
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "%s is after the end of timeline %s. The last restorable point is revision "
                      "%" PRId64 ": use --to %" PRId64
                      "%s. The archive's times end at %s, which may be before that revision",
                      moment, t->id.text, s->last, s->last, p->timeline_flag.text,
                      moment_format(s->last_ms).text);
    if (after == NULL && (missing == s->last || to->revision > missing))
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "%s is after the end of timeline %s. The last restorable point is revision "
                      "%" PRId64 ", as of %s: use --to %" PRId64
                      "%s, or that time to include later changes of leases",
                      moment, t->id.text, s->last, moment_format(s->last_ms).text, s->last,
                      p->timeline_flag.text);
    return REFUSE(e, STATUS_NOT_RESTORABLE,
                  "%s is in a gap of timeline %s: no segment has revision %" PRId64
                  ". Restorable with --to: %s%s%s",
                  moment, t->id.text, s->last + 1, before, after != NULL ? " and " : "",
                  after != NULL ? after : "");
}

/* A backup's time is wrong if the segment before its revision ends later. */
static bool was_made_by(const struct timeline *t, const struct backup *b, int64_t time_ms)
{
    const struct segment_object *before = NULL;

    for (size_t i = 0; i < t->segment_count && t->segments[i].first <= b->revision; i++)
        if (t->segments[i].last < b->revision)
            before = &t->segments[i];
    return b->time_ms <= time_ms &&
           (before == NULL || before->until_ms - LAYOUT_TIME_ERROR_MS <= time_ms);
}

enum status plan_refuse_repeated(const struct timeline *t, int64_t time_ms, const char *flag,
                                 struct io_error *e)
{
    int64_t peak_ms = 0, first = 0, again = 0;

    for (const struct segment_object *s = t->segments; s < t->segments + t->segment_count; s++) {
        bool repeats = time_ms < segment_repeats_until(t, s, &peak_ms) && s->until_ms <= time_ms;

        if (first == 0 && (repeats || s->until_ms > time_ms))
            first = s->first - 1;
        /* Even without a revision in between, users and leases can differ. */
        if (repeats || (again != 0 && s->until_ms != 0 && s->until_ms <= time_ms))
            again = s->last;
    }
    if (again == 0)
        return STATUS_OK;
    return REFUSE(
        e, STATUS_NOT_RESTORABLE,
        "%s is ambiguous, because the times of timeline %s go backwards: they pass "
        "it after revision %" PRId64 ", and again after revision %" PRId64
        ". Give a revision with %s; \"conclavectl history --from\" without a time lists them",
        moment_format(time_ms).text, t->id.text, first, again, flag);
}

static void include(struct span *s, int64_t revision, int64_t time_ms)
{
    s->first = MIN(s->first, revision);
    s->last = MAX(s->last, revision);
    s->last_ms = MAX(s->last_ms, time_ms);
}

/* The revisions that it has had and its last time, by all names, also those of lost backups. */
static struct span traces_of(const struct timeline *t)
{
    struct span s = {.first = INT64_MAX, .last = t->head.revision, .last_ms = t->head.until_ms};

    for (size_t i = 0; i < t->backup_count; i++)
        include(&s, t->backups[i].revision, t->backups[i].time_ms);
    for (size_t i = 0; i < t->unverified_count; i++)
        include(&s, t->unverified[i].revision, t->unverified[i].time_ms);
    for (size_t i = 0; i < t->segment_count; i++) {
        include(&s, t->segments[i].first - 1, 0);
        include(&s, t->segments[i].last, t->segments[i].until_ms);
    }
    return s;
}

/* Whether a timeline that cannot restore the moment may have had it. */
static bool may_have(const struct timeline *t, const struct timeline *chosen,
                     const struct moment *to)
{
    struct span s = traces_of(t);
    size_t count = t->segment_count;
    int64_t last_ms = count > 0 ? t->segments[count - 1].until_ms : t->head.until_ms;
    bool is_later = t > chosen;

    /* Timelines that share a time are competitors anyway. */
    if (timeline_newest_backup(t) != NULL)
        return s.first <= to->revision && (to->revision <= s.last || timeline_end_is_unknown(t));
    /* One that has lost its objects looks like one that has uploaded none. */
    if (t->head.revision == 0 && is_later)
        return true;
    /* Its first segments may be lost too, so only its end can rule out a moment. */
    if (to->time_ms != 0)
        return to->time_ms <= s.last_ms;
    if (to->revision != 0)
        return to->revision <= s.last;
    return s.last_ms > extent_of(chosen).last_ms || (is_later && last_ms == 0);
}

/* A loss must not decide which cluster's data is restored. Returns 0 or -1. */
static int check_losses(const struct reader *r, struct plan *p, const struct moment *to,
                        const char *name, struct io_error *e)
{
    for (size_t i = r->catalog.count; i-- > 0;) {
        const struct timeline *t = &r->catalog.timelines[i];
        const char *claim = to->revision != 0 || to->time_ms != 0 ? "may have that moment"
                            : t->segment_count > 0                ? "has the newest writes"
                                                                  : "may have newer writes";

        if (t == p->timeline || !lineage_counts(r, t, name) || !may_have(t, p->timeline, to))
            continue;
        p->tried = t;
        return io_fail(
            e, IO_FAILED, "timeline %s %s, but %s. For the %s one, use --timeline %s", t->id.text,
            claim, timeline_newest_backup(t) != NULL ? "cannot restore it" : "no verified backup",
            t > p->timeline ? "earlier" : "later", p->timeline->id.text);
    }
    return 0;
}

/* If the manifest cannot be read, fetch reports that, or compares the index in the file. */
static bool has_later_leases(const struct reader *r, const struct backup *b, uint64_t lease_index)
{
    struct io_error ignored;
    struct manifest m;

    return lease_index != 0 && manifest_get(r->store, b->name, &m, &ignored) == 0 &&
           m.provenance.index > lease_index;
}

/* The next revision can have the same time, or an earlier one by its segment. But a backup of release
 * 0.3.0 can be dated much later than that. */
static bool is_dated_at(const struct reader *r, const struct backup *b, int64_t time_ms)
{
    struct io_error ignored;
    struct manifest m;

    return b->time_ms == time_ms && manifest_get(r->store, b->name, &m, &ignored) == 0 &&
           provenance_is_known(&m.provenance);
}

/* For a time, the newest backup before it, because a later one would have later users. One whose
 * object is missing counts too, because an earlier one would have earlier users. */
static const struct backup *choose_backup(const struct reader *r, const struct timeline *t,
                                          const char *name, const struct moment *to,
                                          uint64_t lease_index)
{
    for (size_t i = t->backup_count; i-- > 0;) {
        const struct backup *b = &t->backups[i];

        if ((name == NULL || strcmp(b->name, name) == 0) &&
            (to->time_ms != 0 ? was_made_by(t, b, to->time_ms) : b->revision <= to->revision) &&
            !(b->revision == to->revision && has_later_leases(r, b, lease_index)))
            return b;
    }
    return NULL;
}

/* Fails if there may be later writes than the timeline's last ones. Returns 0 or -1. */
static int check_newest(const struct plan *p, const struct spans *all, struct io_error *e)
{
    const struct timeline *t = p->timeline;

    if (timeline_end_is_unknown(t))
        return io_fail(e, IO_FAILED,
                       "%s is missing or corrupt, so later segments may be missing too. The last "
                       "restorable point is revision %" PRId64 ": use --to %" PRId64 "%s",
                       name_of_head(&t->id).text, all->list[all->count - 1].last,
                       all->list[all->count - 1].last, p->timeline_flag.text);
    return 0;
}

enum status plan_make(const struct reader *r, const struct moment *asked, uint64_t lease_index,
                      const char *timeline, struct plan *ret, struct io_error *e)
{
    CLEANUP(spans_fini) struct spans all = {0};
    bool is_newest = asked->revision == 0 && asked->time_ms == 0;
    enum status status = choose_timeline(r, asked, timeline, &ret->timeline, e);
    const struct timeline *t = ret->timeline;
    const struct span *span = NULL;
    struct moment to = *asked;

    if (status != STATUS_OK)
        return status;
    ret->tried = t;
    if (r->catalog.count > 1)
        ret->timeline_flag = NAME(" --timeline %s", t->id.text);
    if (check_losses(r, ret, asked, timeline, e) != 0 ||
        plan_refuse_repeated(t, to.time_ms, "--to", e) != STATUS_OK)
        return STATUS_NOT_RESTORABLE;
    all = spans_of(t);
    if (is_newest)
        to.revision = all.end;
    if (is_newest && r->backup_name == NULL && check_newest(ret, &all, e) != 0)
        return STATUS_NOT_RESTORABLE;
    ret->backup = choose_backup(r, t, r->backup_name, &to, lease_index);
    if (ret->backup == NULL && lease_index != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "timeline %s has no backup from before %" PRId64 "@%" PRIu64, t->id.text,
                      to.revision, lease_index);
    if (ret->backup == NULL && r->backup_name != NULL)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s is %s", r->backup_name,
                      is_newest ? "not a verified backup"
                                : "not a verified backup from before that moment");
    if (is_newest && r->backup_name != NULL)
        to.revision = ret->backup->revision;
    for (size_t i = 0; i < all.count && ret->backup != NULL; i++)
        if (all.list[i].first <= ret->backup->revision)
            span = &all.list[i];
    if (span == NULL || !span_has(span, &to))
        return refuse_moment(ret, &all, &to, e);
    ret->latest = choose_backup(r, t, NULL, &to, lease_index);
    ret->time_ms = to.time_ms;
    ret->lease_index =
        to.time_ms != 0 || (is_newest && r->backup_name == NULL) ? UINT64_MAX : lease_index;
    ret->revision = to.time_ms != 0 ? span->last : to.revision;
    for (size_t i = 0; i < t->segment_count && to.time_ms != 0; i++)
        if (t->segments[i].last >= ret->backup->revision && t->segments[i].until_ms > to.time_ms)
            ret->revision = MIN(ret->revision, t->segments[i].last);
    if (is_dated_at(r, ret->backup, to.time_ms))
        ret->revision = ret->backup->revision;
    return STATUS_OK;
}
