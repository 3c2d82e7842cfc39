/*
 * Decides when this member rehearses: when its service starts, after its own uploads of a backup or
 * the CA, and when no member has done so for a while. The uploader waits least.
 */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_TURNS_H
#define CONCLAVE_ARCHIVE_REHEARSAL_TURNS_H

#include "archive/upload/schedule.h"
#include "lib/offsite/status.h"

/* Begin with zeros. */
struct turns {
    struct child child;
    int64_t refuted_ms;      /* the time of findings that it has refuted, but could not replace */
    uint64_t uploads;        /* the schedule's count when the last one began, */
    int64_t time_ms;         /* the cluster's time, */
    int64_t failed_trial_ms; /* and the failed trial restore that was known then */
};

/* Returns 0, or -1 while this member's last rehearsal has failed. */
int turns_step(struct turns *t, struct schedule *c, struct site *s, bool is_uploader,
               struct io_error *e);
/* Adds the findings to a status that has the rest. */
void turns_describe(const struct turns *t, const struct site *s, struct offsite_status *status);

#endif
