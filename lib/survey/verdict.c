/* See verdict.h. */
#include "lib/survey/verdict.h"

#include <time.h>
#include "lib/survey/causes.h"
#include "lib/survey/condition.h"

const char *verdict_name(enum status_verdict verdict)
{
    return verdict == STATUS_HEALTHY    ? "healthy"
           : verdict == STATUS_DEGRADED ? "degraded"
                                        : "failed";
}

void problems_add_text(struct survey *s, enum status_verdict verdict, const char *text)
{
    texts_add(&s->pool, &s->problems, text);
    s->verdict = MAX(s->verdict, verdict);
}

bool source_had_no_time(const struct source *s)
{
    return s->contact.reach == REACH_NONE && !s->is_asked && !s->is_relayed &&
           !s->contact.is_unsent && !s->contact.is_unresolved;
}

/* A member that refuses this host's certificate, or has no /metrics at its URL, serves all the same. */
static void judge_member(struct survey *s, const struct survey_member *m, const char *unreachable)
{
    const struct source *failed = survey_failure_of(m);
    const char *why = failed != NULL ? failed->contact.why : "";

    if (!condition_of_member(m).is_up || m->has_full_disk)
        problems_add(s, STATUS_DEGRADED, "%s: %s%s", m->name, condition_describe(&s->pool, m),
                     m->runs_etcd ? ". Run `conclave adopt` there" : "");
    else if (failed != NULL && failed->contact.reach == REACH_SILENT)
        problems_add(s, STATUS_DEGRADED, "%s: timed out: %s", m->name, why);
    else if (failed != NULL && contact_is_unanswered(&failed->contact) &&
             !source_had_no_time(failed))
        problems_add(s, STATUS_DEGRADED, "%s: %s: %s", m->name, unreachable, why);
}

void problems_of_cluster(struct survey *s, const char *unreachable)
{
    if (s->member_count == 0)
        problems_add(s, STATUS_FAILED, "no member gives the member list");
    else if (!s->has_quorum && survey_majority_may_work(s))
        problems_add(
            s, STATUS_FAILED,
            "no quorum is in sight of this host, but the members that it misses may have one");
    else if (!s->has_quorum)
        problems_add(s, STATUS_FAILED,
                     "no quorum is in sight of this host: writes and linearizable reads fail");
    if (cause_of_cluster(s) == CAUSE_CLOCK)
        problems_add(s, STATUS_DEGRADED, "the clock of this host or of a member is wrong");
    FOR_EACH(c, s->conflicts, s->conflict_count)
        problems_add(s, c->is_split && !c->is_outvoted ? STATUS_FAILED : STATUS_DEGRADED, "%s%s",
                     c->is_uncertain ? "the cluster was rescued or is split: "
                     : c->is_split   ? "the cluster is split: "
                                     : "",
                     c->text);
    for (size_t i = 0; i < s->source_count && s->member_count == 0; i++)
        if (survey_is_other_failure(s, s->sources[i]))
            problems_add(s, STATUS_FAILED, "%s: %s", s->sources[i]->url,
                         s->sources[i]->contact.why);
    FOR_EACH(alarm, s->alarms.items, s->alarms.count)
        problems_add(s, STATUS_FAILED, "alarm %s: writes are refused", *alarm);
    FOR_EACH(m, s->members, s->member_count)
        judge_member(s, m, unreachable);
    FOR_EACH(problem, s->offsite.problems, s->offsite.problem_count)
        problems_add_text(s, STATUS_DEGRADED, problem->text);
}

void problems_of_certificates(struct survey *s)
{
    FOR_EACH(c, s->certificates, s->certificate_count)
        if (c->expires <= time(NULL))
            problems_add(s, STATUS_DEGRADED, "%s: the certificate has expired", c->name);
        else if (c->is_overdue)
            problems_add(s, STATUS_DEGRADED, "%s: the certificate's renewal is overdue", c->name);
}
