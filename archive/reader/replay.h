/* Collects and verifies what the segments add to a plan's backup. */
#ifndef CONCLAVE_ARCHIVE_READER_REPLAY_H
#define CONCLAVE_ARCHIVE_READER_REPLAY_H

#include "archive/reader/plan.h"
#include "archive/reader/ttls.h"

struct replay {
    struct scratch events; /* as in a segment; the caller sets its directory */
    int64_t revision;      /* the last one */
    int64_t time_ms;       /* by when that was made */
    bool is_arrival;       /* That is only when the archive received it. */
    int64_t compact_revision;
    uint64_t lease_index;   /* of the segment with the last revision */
    int64_t lease_until_ms; /* Up to then, that revision has no later change of leases. */
    struct ttls ttls;
    int64_t earlier_revision, earlier_until_ms; /* up to which segments of 0.3.0 reach */
    bool is_rough;               /* a later revision may be from before the plan's time too */
    struct scratch later_events; /* from replay_read_on, */
    int64_t later_revision;      /* up to this one */
};

enum status replay_collect(struct reader *r, const struct plan *plan, struct replay *ret,
                           struct io_error *e);
/* Adds the events after the moment that show to which leases its TTLs belong. */
enum status replay_read_on(struct reader *reader, const struct plan *plan, struct replay *r,
                           struct io_error *e);
void replay_fini(struct replay *p); /* also after a failure */
/* The content of a download, unless that has failed or should have been encrypted. */
enum status replay_view(const struct plan *plan, struct download *d, struct bytes *ret,
                        struct io_error *e);

#endif
