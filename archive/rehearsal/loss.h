/*
 * Notices that backups which this member has seen are gone. A rehearsal cannot notice that, because
 * it knows only what the location holds, and the earlier findings vanish with the backups.
 */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_LOSS_H
#define CONCLAVE_ARCHIVE_REHEARSAL_LOSS_H

#include "archive/site/site.h"

/* Zeroed for each location. */
struct loss {
    struct timeline_id timeline;
    struct backup known; /* the newest that was seen there, without its name; number 0: none */
    int64_t found_ms;    /* on the cluster's clock; 0: nothing is lost */
    char text[OFFSITE_ERROR_BYTES];
};

/* Takes over what the service knew before its restart, if the status file is about this location. */
void loss_recall(struct loss *l, const char *status_path, const char *location);
/* Compares the site's last listing with the earlier ones, and logs a loss. */
void loss_check(struct loss *l, struct site *s);

#endif
