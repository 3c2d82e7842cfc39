/* See offsite.h. The limits are those of docs/monitoring/alerts.yml. */
#include "lib/survey/offsite.h"

#include <inttypes.h>
#include <time.h>

enum {
    FAILING_S_MAX = 60,
    ARCHIVE_AGE_S_MAX = 300,
    BACKUP_GRACE_S = 600,
    AHEAD_S_MAX = 60,
    REHEARSAL_AGE_S_MAX = 1800
};

#define SET_UP "`conclave backup --to LOCATION`"
#define POD_SETTINGS                                                                               \
    "All pods need the same Helm values, so let a rollout finish. See " POD_ARCHIVE_LOGS "."
#define ADVICE_SETTINGS                                                                            \
    "Without managed certificates, run the command on each member. If a member has the settings, see the journal of conclave-archive there (docs/backup.md)."

/* ---- what the members report ---- */

static int64_t time_ms_of(const struct facts *f, enum metric m)
{
    double seconds = fact(f, m);

    return seconds > 0 && seconds < 1e11 ? (int64_t)(seconds * 1000 + 0.5) : 0;
}

static struct survey_rehearsal rehearsal_of(const struct facts *f)
{
    return (struct survey_rehearsal){
        .timeline = MAX(fact_count(f, M_OFFSITE_TIMELINE), 0),
        .time_ms = time_ms_of(f, M_OFFSITE_REHEARSAL),
        .first_revision = MAX(fact_count(f, M_OFFSITE_FIRST_REVISION), 0),
        .last_revision = MAX(fact_count(f, M_OFFSITE_LAST_REVISION), 0),
        .first_ms = time_ms_of(f, M_OFFSITE_FIRST_TIME),
        .last_ms = time_ms_of(f, M_OFFSITE_LAST_TIME),
        .competitor = MAX(fact_count(f, M_OFFSITE_RIVAL), 0),
        .is_broken = fact_is(f, M_OFFSITE_BROKEN),
    };
}

/* The cluster's clock is not later than all of its members', whatever this host's says. */
static int64_t find_future_ms(const struct survey *s)
{
    int64_t now = time(NULL);

    FOR_EACH(m, s->members, s->member_count)
        now = MAX(now, time_ms_of(m->facts, M_TIME) / 1000);
    return (now + AHEAD_S_MAX) * 1000;
}

/* Members learn of a rehearsal at different times, and of what has narrowed its range since. */
static void merge_rehearsal(struct survey_rehearsal *r, struct survey_rehearsal other,
                            int64_t future_ms)
{
    /* A member that is cut off from the location keeps one from before the clock was set back. */
    if (r->time_ms != 0 && other.time_ms != 0 &&
        (r->time_ms > future_ms) != (other.time_ms > future_ms))
        *r = r->time_ms > future_ms ? other : *r;
    else if (other.time_ms != r->time_ms ? other.time_ms > r->time_ms
                                         : other.timeline > r->timeline)
        *r = other;
    if (other.time_ms != r->time_ms || other.timeline != r->timeline)
        return;
    /* One has seen a backup displace the whole range. */
    if (other.last_revision != 0 && r->first_revision > other.last_revision)
        return;
    if (r->last_revision != 0 && other.first_revision > r->last_revision)
        *r = other;
    r->first_revision = MAX(r->first_revision, other.first_revision);
    r->last_revision = MIN(r->last_revision, other.last_revision);
    r->first_ms = MAX(r->first_ms, other.first_ms);
    r->last_ms = MIN(r->last_ms, other.last_ms);
    r->competitor = MAX(r->competitor, other.competitor);
    r->is_broken |= other.is_broken;
    if (r->time_ms == 0 || r->first_revision > r->last_revision)
        r->first_revision = r->last_revision = 0;
    if (r->last_revision == 0 || r->first_ms == 0 || r->first_ms > r->last_ms)
        r->first_ms = r->last_ms = 0;
}

static void merge_member(struct survey_offsite *o, const struct survey_member *m, int64_t future_ms)
{
    o->is_expected |= fact_is(m->facts, M_OFFSITE_EXPECTED);
    o->backup_time = MAX(o->backup_time, fact_count(m->facts, M_OFFSITE_BACKUP));
    o->archive_time = MAX(o->archive_time, fact_count(m->facts, M_OFFSITE_ARCHIVE));
    o->gap_time = MAX(o->gap_time, fact_count(m->facts, M_OFFSITE_GAP));
    o->damage_time = MAX(o->damage_time, fact_count(m->facts, M_OFFSITE_DAMAGE));
    o->interval_s = MAX(o->interval_s, fact_count(m->facts, M_OFFSITE_INTERVAL));
    if (fact_count(m->facts, M_OFFSITE_FAILING) > o->failing_s) {
        o->failing_s = fact_count(m->facts, M_OFFSITE_FAILING);
        o->failing_host = m->name;
    }
    if (fact_count(m->facts, M_OFFSITE_TRIAL) > o->trial_time) {
        o->trial_time = fact_count(m->facts, M_OFFSITE_TRIAL);
        o->trial_revision = fact_count(m->facts, M_OFFSITE_TRIAL_REVISION);
    }
    merge_rehearsal(&o->rehearsal, rehearsal_of(m->facts), future_ms);
}

/* ---- the range ---- */

const char *offsite_range_revisions(struct survey *s)
{
    const struct survey_rehearsal *r = &s->offsite.rehearsal;

    if (r->last_revision == 0)
        return NULL;
    return pool_printf(&s->pool, "revisions %" PRId64 " to %" PRId64 " of timeline %" PRId64,
                       r->first_revision, r->last_revision, r->timeline);
}

static const char *time_text(struct survey *s, int64_t time_ms)
{
    time_t seconds = (time_t)(time_ms / 1000);
    char date[32] = "";
    struct tm tm;

    if (gmtime_r(&seconds, &tm) != NULL)
        strftime(date, sizeof(date), "%Y-%m-%d %H:%M:%S", &tm);
    return time_ms % 1000 == 0 ? pool_printf(&s->pool, "%s UTC", date)
                               : pool_printf(&s->pool, "%s.%03d UTC", date, (int)(time_ms % 1000));
}

const char *offsite_range_times(struct survey *s)
{
    const struct survey_rehearsal *r = &s->offsite.rehearsal;
    int64_t first_ms = (r->first_ms + 999) / 1000 * 1000, last_ms = r->last_ms / 1000 * 1000;
    bool has_second = first_ms <= last_ms;

    if (r->last_ms == 0)
        return NULL;
    return pool_printf(&s->pool, "%s to %s", time_text(s, has_second ? first_ms : r->first_ms),
                       time_text(s, has_second ? last_ms : r->last_ms));
}

/* ---- problems ---- */

static const char *upload_problem(struct survey *s)
{
    const struct survey_offsite *o = &s->offsite;
    int64_t now = time(NULL);

    if (o->failing_s > FAILING_S_MAX)
        return pool_printf(&s->pool, "%s: off-host backups have been failing for %" PRId64 " min",
                           o->failing_host, o->failing_s / 60);
    if (o->backup_time == 0)
        return o->is_unread
                   ? "the off-host backups are unknown, because conclave-archive fails and has reported none"
                   : "there is no verified off-host backup yet";
    if (o->backup_time - now > BACKUP_AHEAD_S_MAX)
        return pool_printf(
            &s->pool,
            "the newest off-host backup is dated %.1f h in the future: correct the clocks, and make a new backup",
            (double)(o->backup_time - now) / 3600);
    if ((double)(now - o->backup_time) > 1.5 * (double)o->interval_s + BACKUP_GRACE_S)
        return pool_printf(&s->pool, "the newest off-host backup is %.1f h old",
                           (double)(now - o->backup_time) / 3600);
    if (o->archive_time >= 0 && now - o->archive_time > ARCHIVE_AGE_S_MAX)
        return pool_printf(&s->pool, "the off-host archive ends %" PRId64 " min ago",
                           (now - o->archive_time) / 60);
    return NULL;
}

static const char *rehearsal_problem(struct survey *s)
{
    const struct survey_rehearsal *r = &s->offsite.rehearsal;
    const char *range = offsite_range_revisions(s);
    int64_t age_s = time(NULL) - r->time_ms / 1000;

    if (r->timeline == 0 || s->offsite.backup_time == 0)
        return NULL;
    if (r->time_ms == 0)
        return "no restore from the off-host backups has been rehearsed yet";
    if (range == NULL)
        return "no state of the off-host backups is known to be restorable";
    if (r->is_broken)
        return pool_printf(&s->pool,
                           "the off-host backups cannot restore the newest state, only %s", range);
    if (age_s > REHEARSAL_AGE_S_MAX)
        return pool_printf(
            &s->pool, "no restore from the off-host backups has been rehearsed for %" PRId64 " min",
            age_s / 60);
    return NULL;
}

static const char *competitor_problem(struct survey *s)
{
    if (s->offsite.rehearsal.competitor == 0)
        return NULL;
    return pool_printf(&s->pool,
                       "another cluster writes timeline %" PRId64
                       " in the location of the off-host backups",
                       s->offsite.rehearsal.competitor);
}

/* A learner gets the settings when it is promoted. */
static const char *coverage_problem(struct survey *s)
{
    struct texts names = {0};

    FOR_EACH(m, s->members, s->member_count)
        if (m->facts != NULL && !m->listed->is_learner &&
            fact_count(m->facts, M_OFFSITE_BACKUP) < 0)
            texts_add(&s->pool, &names, m->name);
    if (names.count == 0)
        return NULL;
    return pool_printf(&s->pool, "off-host backups do not run on %s%s",
                       texts_join(&s->pool, &names, ", "),
                       host_or_pod(": run " SET_UP " there", ""));
}

static const char *location_problem(struct survey *s)
{
    const struct survey_member *first = NULL;

    FOR_EACH(m, s->members, s->member_count) {
        int64_t location = fact_count(m->facts, M_OFFSITE_LOCATION);

        if (location >= 0 && first == NULL)
            first = m;
        if (location >= 0 && location != fact_count(first->facts, M_OFFSITE_LOCATION))
            return pool_printf(&s->pool,
                               "%s and %s have different locations for off-host backups%s",
                               first->name, m->name, host_or_pod(": choose one with " SET_UP, ""));
    }
    return NULL;
}

static void add_problem(struct survey *s, const char *text, const char *advice)
{
    if (text != NULL)
        *POOL_PUSH(&s->pool, s->offsite.problems, s->offsite.problem_count) =
            (struct offsite_problem){text, advice};
}

void offsite_conclude(struct survey *s)
{
    struct survey_offsite *o = &s->offsite;
    int64_t future_ms = find_future_ms(s);

    *o = (struct survey_offsite){.backup_time = -1, .archive_time = -1};
    FOR_EACH(m, s->members, s->member_count)
        merge_member(o, m, future_ms);
    o->is_on = o->backup_time >= 0;
    o->is_unread = o->backup_time == 0 && o->rehearsal.timeline == 0 && o->failing_host != NULL;
    if (o->is_on) {
        add_problem(
            s, competitor_problem(s),
            "Former members or a restored copy may be running. Stop that cluster, or give it a location of its own; conclave backup lists the timelines.");
        add_problem(s, upload_problem(s), NULL);
        add_problem(s, rehearsal_problem(s), NULL);
        add_problem(s, location_problem(s), host_or_pod(ADVICE_SETTINGS, POD_SETTINGS));
        add_problem(s, coverage_problem(s), host_or_pod(ADVICE_SETTINGS, POD_SETTINGS));
    } else if (o->is_expected && in_pod()) {
        add_problem(
            s,
            "off-host backups have stopped: set the Helm value backup.enabled, or run " POD_BACKUP_OFF,
            "If that value is set, see " POD_ARCHIVE_LOGS ".");
    } else if (o->is_expected) {
        add_problem(s,
                    "off-host backups have stopped: resume them with " SET_UP
                    ", or run `conclave backup --off`",
                    "After a restore, the command names the ID for --continue. " ADVICE_SETTINGS);
    }
}
