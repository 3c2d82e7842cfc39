/* The doctor's findings. Each check keeps its worst finding, so the report fits one screen. */
#ifndef CONCLAVE_SURVEY_REPORT_H
#define CONCLAVE_SURVEY_REPORT_H

#include <jansson.h>
#include <stdbool.h>
#include "lib/util/macros.h"

enum grade { GRADE_SKIPPED, GRADE_OK, GRADE_WARNING, GRADE_FAILED };

enum check {
    CHECK_THIS_HOST,
    CHECK_WAY_BACK,
    CHECK_QUORUM,
    CHECK_SPLIT,
    CHECK_MEMBERS,
    CHECK_REDUNDANCY,
    CHECK_LEARNERS,
    CHECK_ACCESS,
    CHECK_OPEN,
    CHECK_BACKUP,
    CHECK_CONFIG,
    CHECK_RESTART,
    CHECK_UNFINISHED,
    CHECK_PROXY,
    CHECK_RENEWAL,
    CHECK_ROTATION,
    CHECK_HOSTS,
    CHECK_ALARMS,
    CHECK_V2_ACCESS,
    CHECK_REPAIRS,
    CHECK_SYNC,
    CHECK_ROUND_TRIP,
    CHECK_CLOCK,
    CHECK_FILES,
    CHECK_QUOTA,
    CHECK_SPACE,
    CHECK_CERTIFICATES,
    CHECK_VERSIONS,
    CHECK_PREFIXES,
    CHECK_LOCAL_SYNC,
    CHECK_LOCAL_SPACE,
    CHECK_LOCAL_FILES,
    CHECK_COUNT,
};

struct report_line {
    enum grade grade;
    double badness;
    char *text;         /* NULL: the check did not run */
    const char *advice; /* NULL: the check's usual one */
    unsigned int problem_count;
    json_t *findings; /* all of them, for -w json */
    json_t *subjects; /* of each finding */
};

struct report {
    struct report_line lines[CHECK_COUNT];
    const char *subject; /* the member that the next findings concern; NULL: the cluster */
};

static inline enum grade grade_of(bool warns, bool fails)
{
    return fails ? GRADE_FAILED : warns ? GRADE_WARNING : GRADE_OK;
}

/* `badness` ranks the findings of one check and grade. */
void report_add(struct report *r, enum check check, enum grade grade, double badness,
                const char *fmt, ...) PRINTF_LIKE(5, 6);
/* The same by the names of -w json. Unknown names are ignored. */
void report_add_named(struct report *r, const char *check, const char *grade, const char *text);
/* Replaces the usual advice of a check. `advice` is borrowed. */
void report_advise(struct report *r, enum check check, const char *advice);
/* Returns the exit status: 0, 1 for warnings, 2 for failures, as monitoring plugins have it. */
int report_print(const struct report *r, bool as_json);
/* The `findings` of /conclave/status: all but the skipped ones, in the order of the checks. */
json_t *report_list_findings(const struct report *r);
void report_fini(struct report *r);

#endif
