/* Collects and verifies what the segments add to a plan's backup. */
#ifndef CONCLAVE_ARCHIVE_REPLAY_H
#define CONCLAVE_ARCHIVE_REPLAY_H

#include "archive/plan.h"
#include "archive/ttls.h"

struct replay {
    struct scratch events; /* as in a segment; the caller sets its directory */
    int64_t revision;      /* the last one */
    int64_t time_ms;       /* by when that was made */
    int64_t compact_revision;
    uint64_t lease_index;   /* of the segment with the last revision */
    int64_t lease_until_ms; /* Up to then, that revision has no later change of leases. */
    struct ttls ttls;
    bool is_rough; /* a later revision may be from before the plan's time too */
};

enum status replay_collect(struct reader *r, const struct plan *plan, struct replay *ret,
                           struct io_error *e);
void replay_fini(struct replay *p); /* also after a failure */
/* The content of a download, unless that has failed or should have been encrypted. */
enum status replay_view(const struct plan *plan, struct download *d, struct bytes *ret,
                        struct io_error *e);

#endif
