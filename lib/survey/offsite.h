/* What the members know of the off-host backups, and whether that is in order. */
#ifndef CONCLAVE_SURVEY_OFFSITE_H
#define CONCLAVE_SURVEY_OFFSITE_H

#include "lib/survey/survey.h"

/* Fills s->offsite from the members' metrics. */
void offsite_conclude(struct survey *s);
/* Why the copies are not being made, or NULL. A gap is no such reason, since nothing closes it. */
const char *offsite_problem(struct survey *s);

#endif
