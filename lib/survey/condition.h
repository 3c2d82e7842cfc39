/* The five states in which users see a member, each with a reason. Only this file maps to them. */
#ifndef CONCLAVE_SURVEY_CONDITION_H
#define CONCLAVE_SURVEY_CONDITION_H

#include "lib/survey/survey.h"

struct condition_text {
    const char *name; /* "up", "catching up", "repairing", "no quorum" or "down" */
    char reason[160]; /* "": the member is up, and there is nothing to add. */
    bool is_up;
};
struct condition_text condition_of_member(const struct survey_member *m);

/* "down: it does not run (connection refused)" */
const char *condition_describe(struct arena *pool, const struct survey_member *m);

#endif
