/* Runs a table of checks. The checks are in checkup_*.c. */
#include "lib/survey/checkup.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include "lib/util/process/pod.h"

struct finding *checkup_add(struct checkup *d, enum grade grade, double badness, const char *fmt,
                            ...)
{
    struct finding *f = POOL_PUSH(&d->survey->pool, d->findings, d->finding_count);
    char text[1024];
    va_list args;

    va_start(args, fmt);
    vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    /* Names and errors come from the network and must not control the terminal. */
    for (char *p = text; *p != '\0'; p++)
        if (*p < ' ' || *p > '~')
            *p = '?';
    *f = (struct finding){.check = d->check->name,
                          .grade = grade,
                          .badness = badness,
                          .subject = d->subject,
                          .text = pool_printf(&d->survey->pool, "%s", text),
                          .advice = host_or_pod(d->check->advice, d->check->pod_advice)};
    return f;
}

bool checkup_has_found(const struct checkup *d)
{
    FOR_EACH(f, d->findings, d->finding_count)
        if (strcmp(f->check, d->check->name) == 0)
            return true;
    return false;
}

void checkup_run(struct checkup *d, const struct check *table)
{
    for (d->check = table; d->check->name != NULL; d->check++) {
        for (size_t i = 0; i < d->member_count && d->check->run_each != NULL; i++) {
            d->subject = d->members[i].name;
            d->check->run_each(d, &d->members[i]);
        }
        d->subject = "";
        if (d->check->run != NULL)
            d->check->run(d);
        if (d->check->needs_metrics && !checkup_has_found(d))
            checkup_add(d, GRADE_SKIPPED, 0, "no member reports any");
    }
}
