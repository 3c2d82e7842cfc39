/*
 * The record of when revisions were made: a sorted array of marks, each for the revisions of about
 * one second. It reads no clock and no file.
 *
 * A mark has two times. The wall time responds to clients. The uptime counts only while this member
 * runs, so an age that is computed from it is never too high, whatever the wall clocks do.
 */
#ifndef CONCLAVE_STORED_TIMES_TIME_RECORD_H
#define CONCLAVE_STORED_TIMES_TIME_RECORD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct buf;
struct wire_reader;

enum {
    TIME_MARK_BYTES = 40,
    TIME_MARKS_MAX = 2000000, /* 23 days with a write in every second */
    TIME_MARK_OPEN_MS = 1000, /* for so long a mark takes further revisions */
    TIME_PRECISE_MS = 2500,   /* that, and the delay of a busy member */
    TIME_STEP_MS = 2000,      /* A smaller change of the clock is noise. */
};
#define TIME_WIDTH_UNKNOWN UINT32_MAX

struct time_mark {
    int64_t first, last; /* revisions */
    int64_t end_ms;      /* They all existed at this wall time, */
    int64_t uptime_ms;   /* and at this uptime. */
    uint32_t width_ms;   /* None existed so long before. */
    uint32_t step_s;     /* The clock jumped ahead by this much while `last` was current. */
};

struct time_now {
    int64_t wall_ms, uptime_ms;
};

/* Begin with zeros. */
struct time_record {
    struct time_mark *marks; /* ascending and disjoint; there may be gaps */
    size_t count, capacity;
    size_t unchanged_count;   /* So many marks have not changed or moved since the view's update. */
    int64_t open_until_ms;    /* the uptime at which the last mark closes; 0: it is closed */
    int64_t thinned_revision; /* Marks up to here were dropped for lack of room. */
    /* Optional. Sees each new or changed mark, or NULL if marks were withdrawn or have moved. */
    void (*changed)(void *user, const struct time_mark *mark);
    void *user;
};

static inline bool time_mark_is_precise(const struct time_mark *m)
{
    return m->width_ms <= TIME_PRECISE_MS;
}

/* The bytes hold the uptime relative to `origin_ms`. Reading fails for an impossible mark. */
void time_mark_write(struct buf *b, const struct time_mark *m, int64_t origin_ms);
bool time_mark_read(struct wire_reader *r, int64_t origin_ms, struct time_mark *ret);

void time_record_fini(struct time_record *r);
/* The index of the first mark that has this revision or a later one; `count` if there is none. */
size_t time_record_find(const struct time_record *r, int64_t revision);

/* The keyspace has reached `revision`. Its new revisions were made within the last `width_ms`. */
void time_record_observe(struct time_record *r, int64_t revision, struct time_now now,
                         uint32_t width_ms);
/* Adds ascending, disjoint marks. Where both sides have a revision, `prefers_new` says which one
 * counts, unless only the other is precise. Returns whether the record has changed. */
bool time_record_merge(struct time_record *r, const struct time_mark *marks, size_t count,
                       bool prefers_new);
/* Forget the revisions below, or above, this one. */
void time_record_trim(struct time_record *r, int64_t revision);
void time_record_truncate(struct time_record *r, int64_t revision);

/* The clock was set, and nothing tells whether it was wrong before or is wrong now. */
void time_record_note_step(struct time_record *r, int64_t step_ms);
/* The clock that has run on from `since` has proved wrong: moves the marks that it dated. */
void time_record_correct(struct time_record *r, struct time_now since, int64_t step_ms);

/* The newest revision that existed at this uptime, or 0. */
int64_t time_record_revision_at_uptime(const struct time_record *r, int64_t uptime_ms);

#endif
