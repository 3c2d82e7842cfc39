/* The state of one rehearsal, and the steps that rehearse.c runs once the objects have been read. */
#ifndef CONCLAVE_ARCHIVE_REHEARSAL_REHEARSE_INTERNAL_H
#define CONCLAVE_ARCHIVE_REHEARSAL_REHEARSE_INTERNAL_H

#include "archive/reader/reader.h"
#include "archive/format/findings.h"

struct rehearsal {
    const struct arguments *args;
    uint64_t began_ms; /* the monotonic clock at found.time_ms */
    int64_t unjoined;  /* the number of the last backup that may be of another history, or 0 */
    int64_t loss_ms;   /* when the service found the loss that args->reason describes, or 0 */
    bool has_archive;
    bool is_private; /* It neither reads nor writes the stored findings. */
    struct reader reader;
    struct timeline *own;
    struct findings previous, found;
};

/* Both add to `found`. The first also drops the objects from `own` that it cannot rely on. */
void rehearsal_judge_chains(struct rehearsal *x);
void rehearsal_find_competitor(struct rehearsal *x);
/* Records for all later restores that the timeline is live, and who else was. Returns 0 or -1. */
int rehearsal_update_markers(const struct rehearsal *x, struct io_error *e);

#endif
