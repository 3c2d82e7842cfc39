/* What a rehearsal has found. It is kept in the location, so all members report the same, and any
 * of them can continue. README.md names the object.
 * Times are of the cluster's clock. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_FINDINGS_H
#define CONCLAVE_ARCHIVE_FORMAT_FINDINGS_H

#include "archive/format/layout.h"

enum { REHEARSAL_PERIODS = 32 }; /* between two of them */
enum {
    COMPETITOR_PERIODS = 4 * REHEARSAL_PERIODS
}; /* Every live cluster uploads something in this time. */

/* Zeroed if there has been none. Backups are given by their numbers. */
struct findings {
    int64_t number, time_ms;
    int64_t newest_backup;
    int64_t first_backup, last_revision, last_ms; /* the restorable range; 0: none */
    int64_t undated_ms;  /* Earlier moments in it may need a revision instead of a time. */
    int64_t is_broken;   /* The newest state cannot be restored. */
    int64_t mends;       /* A backup is needed, for this many times in a row. */
    int64_t read_backup; /* All objects from this backup on have been read, */
    int64_t read_revision, read_index; /* up to this segment and lease log. */
    int64_t damage_ms, competitor_ms;  /* when these were last found: */
    char damage[OFFSITE_ERROR_BYTES], competitor[sizeof(((struct timeline_id *)0)->text)];
    int64_t failed_trial_ms;   /* The newest state has been read again since that trial restore. */
    struct name bad_authority; /* the newest copy of the CA, if it has to be stored again */
    /* For each corrupt object, whether it stops a restore despite an overlapping one. Null is for one that has no
     * receipt and could not be read. */
    json_t *damaged;
    json_t *activity; /* for each other timeline, the time of its last upload */
};

/* Reads the newest ones that the timeline lists. Corrupt ones count as none. Returns 0 or -1, with
 * IO_NOT_FOUND if others have replaced them meanwhile. */
int findings_get(struct store *store, const struct timeline *t, struct findings *ret,
                 struct io_error *e);
/* The same, but reads those others then. */
int findings_load(struct store *store, const struct timeline *t, struct findings *ret,
                  struct io_error *e);
int findings_put(struct store *store, const struct timeline *t, const struct findings *f,
                 struct io_error *e);
void findings_fini(struct findings *f);

void findings_note_damage(struct findings *f, const char *text);

static inline bool findings_condemn(const struct findings *f, const char *name)
{
    return json_object_get(f->damaged, name) != NULL;
}

/* Makes the timeline look as if its corrupt backups, segments and lease logs were lost. */
void findings_apply(const struct findings *f, struct timeline *t);
/* Does so for the whole location, with the findings of all timelines. Returns 0 or -1. */
int findings_apply_stored(struct store *store, struct catalog *c, struct io_error *e);

#endif
