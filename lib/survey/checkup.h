/* The doctor's checks, and their findings. A check is a function and a row in a table. */
#ifndef CONCLAVE_SURVEY_CHECKUP_H
#define CONCLAVE_SURVEY_CHECKUP_H

#include "lib/survey/survey.h"

#define DOCTOR_MIB 1048576.0
/* Room for the log's next segments and for the engine's compactions. */
#define DOCTOR_FREE_BYTES_MIN (256 * DOCTOR_MIB)
enum { DOCTOR_FILES_MIN = 8192 };

/* The default limits. They are macros because doctor_flags.h spells them. */
#define CHECKUP_SYNC_MS_MAX 10
#define CHECKUP_BACKUP_AGE_H_MAX 36

#define ADVICE_OPEN                                                                                \
    "Require certificates on every port that other hosts reach, or enable authentication for the client ports (docs/security.md)."

enum grade { GRADE_SKIPPED, GRADE_OK, GRADE_WARNING, GRADE_FAILED };

struct checkup;
struct host_survey;
struct visit;

/* Rows with the same name make one line of the report. A check without a finding has no line. The
 * comment above a row is its text in docs/reference/doctor-checks.md, which `make docs` generates. */
struct check {
    const char *name;
    void (*run_each)(struct checkup *d, const struct survey_member *m); /* Either may be NULL. */
    void (*run)(struct checkup *d);                                     /* after run_each */
    const char *advice;
    const char *pod_advice; /* NULL: the same */
    bool needs_metrics;     /* Without a finding, it is reported as skipped. */
};

struct finding {
    const char *check;
    enum grade grade;
    double badness;      /* ranks the findings of one check and grade */
    const char *subject; /* a member's name; "": the cluster */
    const char *text;
    const char *advice; /* The row's, unless the check replaces it. */
};

/* Its memory is the survey's. */
struct checkup {
    struct survey *survey;
    struct survey_member *members; /* the survey's, or endpoints that stand in for them */
    size_t member_count;
    const struct visit *visit;      /* NULL for /conclave/status */
    const struct host_survey *host; /* Only `conclave doctor` has one. */
    double sync_s_max, backup_age_s_max, hot_rate;
    uint64_t sample_ns;
    const char *dir; /* for checks_of_machine */
    struct finding *findings;
    size_t finding_count;
    const struct check *check; /* the row that is running */
    const char *subject;
};

/* Tables end with an empty row. Only the last two block. */
extern const struct check checks_of_cluster[], checks_of_members[], checks_of_writes[],
    checks_of_machine[];

void checkup_run(struct checkup *d, const struct check *table);
/* The result is valid until the next call. */
struct finding *checkup_add(struct checkup *d, enum grade grade, double badness, const char *fmt,
                            ...) PRINTF_LIKE(4, 5);
/* Whether the running check has a finding. */
bool checkup_has_found(const struct checkup *d);

static inline enum grade grade_of(bool warns, bool fails)
{
    return fails ? GRADE_FAILED : warns ? GRADE_WARNING : GRADE_OK;
}

/* checkup_certificates.c */
void check_member_certificates(struct checkup *d, const struct survey_member *m);
void check_other_certificates(struct checkup *d);

#endif
