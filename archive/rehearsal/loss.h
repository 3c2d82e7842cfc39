/*
 * Notices that backups which this member has seen are gone although retention had to keep them. A
 * rehearsal cannot notice that, because it knows only what the location holds, and the earlier
 * findings vanish with the backups. What the member has seen is kept in a file of its own, which
 * changes only after a successful listing.
 */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_LOSS_H
#define CONCLAVE_ARCHIVE_REHEARSAL_LOSS_H

#include "archive/site/site.h"

struct loss {
    const char *path;
    json_t *seen;           /* the file's content; NULL: nothing */
    bool is_dirty;          /* The file lacks it, because writing has failed. */
    uint64_t others_due_ms; /* when the other timelines are listed next, on the monotonic clock */
};

/* Loads what the service knew before its restart. The path is borrowed. */
void loss_init(struct loss *l, const char *path);
void loss_fini(struct loss *l);
/* Compares the site's last listing with the earlier ones, and logs a loss. */
void loss_check(struct loss *l, struct site *s);
/* Also removes the file. */
void loss_forget(struct loss *l);

/* When a loss was last found since the member came to this location and timeline, or 0. The time is
 * of the cluster's clock. */
int64_t loss_ms(const struct loss *l, const struct site *s);
const char *loss_text(const struct loss *l);

#endif
