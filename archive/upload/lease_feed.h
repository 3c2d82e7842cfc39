/*
 * Reads the member's journal of grants and ends of leases, and holds them until they are uploaded. If
 * the journal does not reach back far enough, it records that break, and lists all leases after it.
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_LEASE_FEED_H
#define CONCLAVE_ARCHIVE_UPLOAD_LEASE_FEED_H

#include "archive/site/member.h"

struct lease_feed;

struct lease_feed_state {
    struct lease_cursor cursor; /* after the changes that were read */
    uint64_t read_index;        /* No change follows the cursor up to this entry. */
    uint64_t leader; /* the last other process that had led the member then; 0: unknown */
    struct lease_object
        object;           /* of the changes that await their upload; without a name and a WAL */
    struct bytes changes; /* those, for lease_log_make; valid until the loop runs */
    bool is_full;
    bool is_running;    /* not paused */
    bool is_up_to_date; /* No change that precedes the last observation is unread. */
};

/* Continues after `head`, and begins paused. The member is borrowed. */
struct lease_feed *lease_feed_new(struct member *member, const struct head *head);
void lease_feed_free(struct lease_feed *f);
struct lease_feed_state lease_feed_state(const struct lease_feed *f);

/* Reads all changes so far, and ends a pause. Runs the loop. Returns 0, or -1 and pauses. */
int lease_feed_sync(struct lease_feed *f, struct io_error *e);
/* Reads soon, in the background, unless the feed is paused or has no room. */
void lease_feed_poll(struct lease_feed *f);
/* For when the next response could be that of a member with another history. */
void lease_feed_pause(struct lease_feed *f);
/* The changes of an earlier state are uploaded. */
void lease_feed_release(struct lease_feed *f, const struct lease_feed_state *uploaded);

#endif
