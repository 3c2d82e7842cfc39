/* Chooses the timeline, the backup and the last revision of a fetch, from the names alone. */
#ifndef CONCLAVE_ARCHIVE_READER_PLAN_H
#define CONCLAVE_ARCHIVE_READER_PLAN_H

#include "archive/reader/reader.h"
#include "lib/cli/moment.h"

struct plan {
    const struct timeline *timeline;
    const struct backup *backup;
    /* The last backup by the moment. That is `backup`, unless the location names an older one. */
    const struct backup *latest;
    int64_t revision;     /* with a time: at most this one */
    int64_t time_ms;      /* 0: none was asked for */
    uint64_t lease_index; /* Changes of leases that follow the revision count up to this entry. */
    /* For advice, after "--to REVISION": " --timeline ID" if other timelines may have that revision. */
    struct name timeline_flag;
    /* Also after a refusal: the timeline that has the moment, or should have it. NULL: none was chosen. */
    const struct timeline *tried;
};

/* Whether a timeline has a backup, and fits the location and `name`, which may be NULL. */
bool plan_is_candidate(const struct reader *r, const struct timeline *t, const char *name);

/* Fails if the cluster's clock has passed that time twice. The time 0 means none. */
enum status plan_refuse_repeated(const struct timeline *t, int64_t time_ms, const char *flag,
                                 struct io_error *e);

/* A zeroed moment is the newest. A revision may have a `lease_index`, or else that is 0.
 * `timeline` is an ID or its number, or NULL. */
enum status plan_make(const struct reader *r, const struct moment *to, uint64_t lease_index,
                      const char *timeline, struct plan *ret, struct io_error *e);

#endif
