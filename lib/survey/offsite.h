/* What the members know of the off-host backups, and whether that is in order. */
#ifndef CONCLAVE_SURVEY_OFFSITE_H
#define CONCLAVE_SURVEY_OFFSITE_H

#include "lib/survey/survey.h"
#include "lib/util/process/pod.h"

/* A local or off-host backup that is dated further ahead would hide that no more are made. The check
 * of the clocks reports smaller differences. */
enum { BACKUP_AHEAD_S_MAX = 3600 };

#define OFFSITE_NO_TRIAL                                                                           \
    host_or_pod(                                                                                   \
        "no successful trial restore is recorded: run `conclave backup --verify --identity FILE`", \
        "no successful trial restore is recorded: run `kubectl exec -i POD -c archive -- conclave backup --verify --identity - <FILE`")

/* Fills s->offsite from the members' metrics. */
void offsite_conclude(struct survey *s);
/* "revisions 1 to 9 of timeline 1" and "TIME to TIME", with times that --to accepts. NULL: unknown. */
const char *offsite_range_revisions(struct survey *s);
const char *offsite_range_times(struct survey *s);

#endif
