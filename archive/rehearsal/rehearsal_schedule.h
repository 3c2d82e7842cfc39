/*
 * Decides when this member rehearses: when its service starts, after its own uploads of a backup or
 * the CA, and when no member has done so for a while. The uploader waits least.
 */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_REHEARSAL_SCHEDULE_H
#define CONCLAVE_ARCHIVE_REHEARSAL_REHEARSAL_SCHEDULE_H

#include "archive/rehearsal/loss.h"
#include "archive/upload/schedule.h"
#include "lib/offsite/status.h"

/* Begin with zeros, and with loss_init. */
struct rehearsal_schedule {
    struct child child;
    int64_t refuted_ms;      /* the time of findings that it has refuted, but could not replace */
    uint64_t uploads;        /* the schedule's count when the last one began, */
    int64_t time_ms;         /* the cluster's time, */
    int64_t failed_trial_ms; /* and the failed trial restore that was known then */
    struct loss loss;        /* Each rehearsal adds it to findings that have no later damage. */
    int64_t passed_loss_ms;  /* its time when the last one began */
};

/* Returns 0, or -1 while this member's last rehearsal has failed. */
int rehearsal_schedule_step(struct rehearsal_schedule *t, struct schedule *c, struct site *s,
                            bool is_uploader, struct io_error *e);
/* Adds the findings to a status that has the rest. */
void rehearsal_schedule_describe(const struct rehearsal_schedule *t, const struct site *s,
                                 struct offsite_status *status);

#endif
