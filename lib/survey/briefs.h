/*
 * The object of /conclave/status (docs/reference/status-api.md), concluded from what each member has sent over the
 * peer connections: its view, and the lines of its /metrics that the survey and the checkup read.
 */
#ifndef CONCLAVE_SURVEY_BRIEFS_H
#define CONCLAVE_SURVEY_BRIEFS_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct brief {
    uint64_t id;
    struct bytes view, metrics;
    const char *absence; /* why it has sent nothing; else NULL */
};

struct briefs {
    const struct brief *list;
    size_t count;
    uint64_t own_id;            /* the member that has asked */
    double asked_s, answered_s; /* Unix time */
};

/* NULL if no brief has a view. */
json_t *briefs_conclude(const struct briefs *briefs);

#endif
