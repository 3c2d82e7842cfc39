/* Notices that the key of a lock or of an election has been deleted, which frees it for others. */
#ifndef CONCLAVE_CTL_PLACE_WATCH_H
#define CONCLAVE_CTL_PLACE_WATCH_H

#include "ctl/session/ctl_session.h"

struct place_watch {
    struct ctl *c;
    const struct ctl_place *place;
    struct ctl_watch *watch;
    bool is_deleted, has_ended;
    uint64_t next_lookup_ns;
};

/* `w` and `place` stay where they are until place_watch_stop. */
void place_watch_start(struct place_watch *w, struct ctl *c, const struct ctl_place *place);
void place_watch_stop(struct place_watch *w);
/* Why the place is lost, or NULL. May run the loop for a second, or for `timeout_ns` if shorter. */
const char *place_watch_loss(struct place_watch *w, uint64_t timeout_ns);

#endif
