/*
 * Translates between times and revisions, with those marks of a record that the present clock can
 * believe. The others are hidden and not dropped, because the present clock may be the wrong one.
 */
#ifndef CONCLAVE_STORED_TIMES_TIME_VIEW_H
#define CONCLAVE_STORED_TIMES_TIME_VIEW_H

#include "stored/times/time_record.h"

struct time_view_args {
    struct time_record *record; /* It has one view, which is invalid from a change to an update. */
    struct time_now now;
    int64_t revision, compact_revision; /* of the keyspace */
    int64_t usable_revision;            /* Later marks are left out. */
};

/* Begin with zeros. */
struct time_view {
    struct time_view_args args;
    struct time_view_row *rows; /* ascending in revision and in time */
    size_t count;
    int64_t offset_ms; /* of the clock that chose the rows */
};

/* Reads the marks from the first changed one on; all of them if the clock was set. */
void time_view_update(struct time_view *v, const struct time_view_args *args);
void time_view_fini(struct time_view *v);

/* These return 0 for unknown. The time of a revision is never before it was made, and the earliest
 * one never after that. */
int64_t time_view_time_of(const struct time_view *v, int64_t revision);
int64_t time_view_earliest_of(const struct time_view *v, int64_t revision);
int64_t time_view_revision_at(const struct time_view *v, int64_t time_ms);
int64_t time_view_oldest_ms(const struct time_view *v);

#endif
