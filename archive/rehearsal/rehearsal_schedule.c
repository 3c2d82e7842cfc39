/* See rehearsal_schedule.h. */
#include "archive/rehearsal/rehearsal_schedule.h"

#include <inttypes.h>
#include <stdio.h>
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { CATCH_UP_PERIODS = 4 };

static bool is_due(const struct rehearsal_schedule *t, const struct schedule *c,
                   const struct site *s, bool is_uploader)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    uint64_t period = s->args->period_ms, now = clock_monotonic_ms();
    uint64_t last_ms = s->findings.time_ms == t->time_ms ? t->child.started_ms
                                                         : MAX(c->findings_ms, t->child.started_ms);
    unsigned int place = is_uploader ? 0 : MIN(s->member.seen.rank + s->settings.archive, 4U);
    int64_t failed_trial_ms = timeline_failed_trial_ms(&s->timeline);

    if (b == NULL || !s->member.seen.is_current || now < t->child.retry_ms)
        return false;
    /* A new backup would begin the range, until the segments before it have been uploaded. */
    if (s->settings.archive && s->timeline.head.revision < b->revision &&
        now - c->newest_ms < CATCH_UP_PERIODS * period)
        return false;
    if (place == 0 && failed_trial_ms != 0 && failed_trial_ms != t->failed_trial_ms)
        return true;
    if (loss_ms(&t->loss, s) > s->findings.damage_ms && loss_ms(&t->loss, s) != t->passed_loss_ms)
        return true;
    return t->child.started_ms == 0 || t->child.failures > 0 || t->uploads != c->uploads ||
           now - last_ms >= (2 + place) * REHEARSAL_PERIODS * period / 2;
}

static int start(struct rehearsal_schedule *t, const struct site *s, struct io_error *e)
{
    CLEANUP(freep) char *timeline =
        xasprintf("%s/%" PRId64 "/%d/%" PRId64, s->timeline.id.text, t->time_ms,
                  s->settings.archive, loss_ms(&t->loss, s));
    CLEANUP(freep) char *period = xasprintf("%" PRIu64 "ms", s->args->period_ms);

    return child_start(&t->child, s->args,
                       (const char *[]){"rehearse", s->settings.location, "--timeline", timeline,
                                        "--period", period,
                                        loss_ms(&t->loss, s) != 0 ? "--reason" : NULL,
                                        loss_text(&t->loss), NULL},
                       e);
}

int rehearsal_schedule_step(struct rehearsal_schedule *t, struct schedule *c, struct site *s,
                            bool is_uploader, struct io_error *e)
{
    if (child_reap(&t->child, s->args)) {
        if (t->child.status == STATUS_NOT_RESTORABLE)
            t->refuted_ms = s->findings.time_ms;
        if (schedule_look(c, s, e) != 0)
            return -1;
    }
    if (t->child.pid == 0 && is_due(t, c, s, is_uploader)) {
        t->time_ms = member_now_ms(&s->member);
        if (start(t, s, e) != 0)
            return -1;
        t->uploads = c->uploads;
        t->passed_loss_ms = loss_ms(&t->loss, s);
        t->failed_trial_ms = timeline_failed_trial_ms(&s->timeline);
    }
    return t->child.failures == 0
               ? 0
               : io_fail(e, IO_FAILED, "the rehearsal of a restore failed: %s", t->child.said);
}

/* Backups may have gone since the rehearsal, and the range then begins after them. */
static const struct backup *find_first(const struct timeline *t, const struct findings *f)
{
    const struct backup *first = NULL;

    for (size_t i = t->backup_count; i-- > 0;) {
        const struct backup *b = &t->backups[i];

        if (first == NULL && b->number != f->newest_backup)
            continue;
        if (b->bytes == 0 || f->first_backup == 0 || b->number < f->first_backup)
            break;
        first = b;
    }
    return first;
}

void rehearsal_schedule_describe(const struct rehearsal_schedule *t, const struct site *s,
                                 struct offsite_status *status)
{
    const struct findings *f = &s->findings;
    const struct backup *first = find_first(&s->timeline, f);
    const struct backup *newest = timeline_newest_backup(&s->timeline);
    struct note trial = timeline_newest_note(&s->timeline, NOTE_TRIAL);

    snprintf(status->timeline, sizeof(status->timeline), "%s", s->timeline.id.text);
    snprintf(status->damage, sizeof(status->damage), "%s",
             loss_ms(&t->loss, s) > f->damage_ms ? loss_text(&t->loss) : f->damage);
    snprintf(status->competitor, sizeof(status->competitor), "%s", f->competitor);
    status->rehearsed_ms = f->time_ms;
    status->damage_ms = MAX(f->damage_ms, loss_ms(&t->loss, s));
    status->is_broken = f->is_broken;
    status->trial_ms = trial.number != 0 ? trial.time_ms : 0;
    status->trial_revision = trial.number;
    if (f->time_ms != 0 && f->time_ms == t->refuted_ms) {
        status->is_broken = true;
    } else if (first != NULL) {
        status->restorable_first_revision = first->revision;
        status->restorable_first_ms = MAX(first->time_ms, f->undated_ms);
        status->restorable_last_revision = f->last_revision;
        status->restorable_last_ms = f->last_ms;
    } else if (f->first_backup != 0 && newest != NULL && newest->number > f->newest_backup) {
        /* It has displaced all rehearsed ones, and was read back before that. */
        status->restorable_first_revision = status->restorable_last_revision = newest->revision;
        status->restorable_first_ms = status->restorable_last_ms = newest->time_ms;
    }
    if (status->is_broken) {
        status->archive_revision = MAX(status->restorable_last_revision, status->backup_revision);
        status->archive_ms = MAX(status->restorable_last_ms, status->backup_ms);
    }
}
