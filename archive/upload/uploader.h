/*
 * Uploads segments, lease logs and the head on one member, and stands by on the others.
 * uploader_role.h has the rules that choose that member.
 *
 * The uploader is whoever the head names. Any other member takes over when the head has lagged its
 * own revision or leases, or has been silent, for longer than its rank allows. Nothing depends on there being
 * only one: segments that overlap have the same events, and every head is a true statement.
 *
 * An uploader whose member was down can lack changes of leases, or their times. It says so in the head,
 * and the other members then upload the same entries from their own journals.
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_UPLOADER_H
#define CONCLAVE_ARCHIVE_UPLOAD_UPLOADER_H

#include "archive/upload/feed.h"
#include "archive/upload/uploader_role.h"
#include "archive/site/site.h"

/* Zeroed for each timeline. Times are of the monotonic clock, and 0 is "never". */
struct uploader {
    struct uploader_state state;
    struct feed *feed;       /* NULL on a member that stands by */
    struct processes source; /* those that have had the feed's revisions */
    uint64_t snapshot_index; /* of the last one that the member had received when the feed began */
    uint64_t wanted_index, wanted_ms; /* the head's last request that this member has dealt with */
    struct segment_object uploaded, published; /* the last one from here; and the last in a head */
    uint64_t published_leases;                 /* the index of the lease logs in that head */
    uint64_t stuck_ms; /* since when each step has failed after comparing the histories */
    bool has_compared; /* in this step, with a head that was just read */
};

static inline bool uploader_is_displaced(const struct uploader *u)
{
    return u->state.role == UPLOADER_DISPLACED;
}

/* After each observation, before the feed resumes. Returns 0, or -1 unless the member has shown that
 * it has the feed's history. */
int uploader_follow(struct uploader *u, struct site *s, struct io_error *e);
/* Keeps the timeline's head current. `is_final` uploads what there is at once. Returns 0 or -1. */
int uploader_step(struct uploader *u, struct site *s, bool is_final, struct io_error *e);
/* Finds out from the list of timelines whether the member is displaced. Returns 0 or -1. */
int uploader_check_timeline(struct uploader *u, struct site *s, struct io_error *e);
void uploader_fini(struct uploader *u);

#endif
