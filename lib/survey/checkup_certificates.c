/*
 * Checks the ends of certificates. A certificate that renews itself may be short-lived, so it is
 * reported only when its renewal is overdue.
 */
#include "lib/survey/checkup.h"

#include <math.h>
#include <string.h>
#include <time.h>
#include "lib/survey/causes.h"

enum { MINUTE_S = 60, HOUR_S = 3600, DAY_S = 86400, DAYS_MIN = 30 };

static const char *span_text(struct arena *pool, double s)
{
    if (s >= HOUR_S)
        return s >= DAY_S ? pool_printf(pool, "%.1f days", s / DAY_S)
                          : pool_printf(pool, "%.1f h", s / HOUR_S);
    return s >= 2 * MINUTE_S ? pool_printf(pool, "%.0f min", s / MINUTE_S)
                             : pool_printf(pool, "%.0f s", s);
}

static void judge(struct checkup *d, const char *what, double left_s, bool is_managed,
                  bool is_overdue)
{
    double days = left_s / DAY_S;
    bool is_late = is_managed && (is_overdue || left_s <= 0);
    enum cause cause = cause_of_cluster(d->survey);
    struct finding *f;

    if (isnan(left_s))
        return;
    f = checkup_add(d, grade_of(is_managed ? is_overdue : days < DAYS_MIN, left_s <= 0), -days,
                    "%s %s %s%s", what, left_s <= 0 ? "has been expired for" : "expires in",
                    span_text(&d->survey->pool, fabs(left_s)),
                    !is_managed ? ""
                    : is_late   ? "; its renewal is overdue"
                                : "; it renews itself");
    /* With a wrong clock every host looks overdue, and none of them is to be removed for that. */
    if (cause == CAUSE_CLOCK || (is_late && cause == CAUSE_EXPIRED && !d->survey->has_quorum))
        f->advice = cause_advice(cause);
    else if (is_late)
        f->advice =
            "See `systemctl status conclave-trust` on that host. If the host is gone for good, run `conclave remove NAME` on a member.";
}

void check_member_certificates(struct checkup *d, const struct survey_member *m)
{
    bool is_managed = fact_is(m->facts, M_CERTIFICATE_MANAGED);

    if (m->facts == NULL)
        return;
    judge(d, pool_printf(&d->survey->pool, "%s: the one for clients", m->name),
          fact(m->facts, M_CLIENT_EXPIRY) - m->facts->answered_s, is_managed, false);
    judge(d, pool_printf(&d->survey->pool, "%s: the one for peers", m->name),
          fact(m->facts, M_PEER_EXPIRY) - m->facts->answered_s, is_managed, false);
}

static bool has_given_metrics(const struct checkup *d, const char *name)
{
    FOR_EACH(m, d->members, d->member_count)
        if (strcmp(m->name, name) == 0 && m->facts != NULL)
            return true;
    return false;
}

/* Those of proxies, of hosts' files and of the CA, and those that made a member's handshake fail. */
void check_other_certificates(struct checkup *d)
{
    FOR_EACH(c, d->survey->certificates, d->survey->certificate_count)
        if (c->source != FROM_MEMBER || !has_given_metrics(d, c->name))
            judge(d, c->name, (double)(c->expires - time(NULL)), c->is_managed, c->is_overdue);
}
