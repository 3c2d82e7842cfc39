/* See offsite.h. The limits are those of docs/monitoring/alerts.yml. */
#include "lib/survey/offsite.h"

#include <inttypes.h>
#include <time.h>

enum { FAILING_S_MAX = 60, ARCHIVE_AGE_S_MAX = 300, BACKUP_GRACE_S = 600 };

void offsite_conclude(struct survey *s)
{
    struct survey_offsite *o = &s->offsite;

    *o = (struct survey_offsite){.backup_time = -1, .archive_time = -1};
    FOR_EACH(m, s->members, s->member_count) {
        o->backup_time = MAX(o->backup_time, fact_count(m->facts, M_OFFSITE_BACKUP));
        o->archive_time = MAX(o->archive_time, fact_count(m->facts, M_OFFSITE_ARCHIVE));
        o->gap_time = MAX(o->gap_time, fact_count(m->facts, M_OFFSITE_GAP));
        o->interval_s = MAX(o->interval_s, fact_count(m->facts, M_OFFSITE_INTERVAL));
        if (fact_count(m->facts, M_OFFSITE_FAILING) > o->failing_s) {
            o->failing_s = fact_count(m->facts, M_OFFSITE_FAILING);
            o->failing_host = m->name;
        }
    }
    o->is_on = o->backup_time >= 0;
}

const char *offsite_problem(struct survey *s)
{
    const struct survey_offsite *o = &s->offsite;
    int64_t now = time(NULL);

    if (!o->is_on)
        return NULL;
    if (o->failing_s > FAILING_S_MAX)
        return pool_printf(&s->pool, "%s: off-host backups have been failing for %" PRId64 " min",
                           o->failing_host, o->failing_s / 60);
    if (o->backup_time == 0)
        return "there is no verified off-host backup yet";
    if ((double)(now - o->backup_time) > 1.5 * (double)o->interval_s + BACKUP_GRACE_S)
        return pool_printf(&s->pool, "the newest off-host backup is %.1f h old",
                           (double)(now - o->backup_time) / 3600);
    if (o->archive_time >= 0 && now - o->archive_time > ARCHIVE_AGE_S_MAX)
        return pool_printf(&s->pool, "the off-host archive ends %" PRId64 " min ago",
                           (now - o->archive_time) / 60);
    return NULL;
}
