/* The times of a timeline that a restore refuses: those that the cluster's clock has passed twice, and
 * those that the archive does not know exactly. All is judged by the names. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_TIMES_H
#define CONCLAVE_ARCHIVE_FORMAT_TIMES_H

#include "archive/format/layout.h"

/* If the clock had been ahead of this segment's time, up to when it repeats itself; otherwise 0. Call it
 * for each segment in order, with `*peak_ms` at 0 before the first. */
int64_t segment_repeats_until(const struct timeline *t, const struct segment_object *s,
                              int64_t *peak_ms);
/* From the first to the last time that the clock may have passed twice, without revisions; or zero. */
struct span repeated_times_of(const struct timeline *t);
/* Up to when the receipts show changes without exact times, or 0. */
int64_t undated_time_of(const struct timeline *t);

#endif
